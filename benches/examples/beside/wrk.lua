-- wrk's requests. Arguments: create, get or list; the file for what was measured; a pod with %d in its name.
local pods = "/api/v1/namespaces/default/pods"
local first, number = nil, 0

function setup(thread) first = first or thread end

function init(arguments)
  workload, told, pod = arguments[1], arguments[2], arguments[3]
  if workload == "create" then wrk.headers["Content-Type"] = "application/json" end
end

function request()
  number = number + 1
  if workload == "create" then return wrk.format("POST", pods, nil, pod:format(number)) end
  return wrk.format("GET", workload == "get" and pods .. "/there-" .. number % 1000 or pods .. "?limit=500")
end

function done(summary, latency)
  for kind, count in pairs(summary.errors) do
    if count > 0 then
      io.stderr:write(count, " errors of the kind ", kind, "\n")
      os.exit(1)
    end
  end
  local file = assert(io.open(first:get("told"), "w"))
  file:write(('{"rate": %f, "p99_ms": %f}'):format(summary.requests / summary.duration * 1e6, latency:percentile(99) / 1e3))
  file:close()
end

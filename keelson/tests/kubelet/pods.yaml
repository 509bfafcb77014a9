# Pods by name: each is a spec, and may have `metadata` and `steps`.
#
# `run` is a container's script; WAIT in it waits for SIGTERM. The restart policy is Never unless it is said. A step that begins
# with `kubectl` is done, and of one with `ask` kubectl's answer is compared. Any other waits for facts that contain its pieces,
# which ` & ` parts, and then all facts are compared. Without steps a pod is waited for until it has succeeded.

# --- Life

plain:
  metadata: {finalizers: [a.io/seen]}
  restartPolicy: Always
  containers: [{name: z, run: WAIT}, {name: a, run: WAIT}]
  steps: [/Ready/status = "True", kubectl delete pod plain --wait=false, /phase = "Succeeded"]
web-like:
  metadata: {labels: {app: web}, finalizers: [a.io/seen]}
  restartPolicy: Always
  securityContext: {runAsNonRoot: true, runAsUser: 101, runAsGroup: 101, fsGroup: 101, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
  volumes: [{name: t, emptyDir: {}}, {name: m, configMap: {name: map, defaultMode: 288}}, {name: s, secret: {secretName: secret, defaultMode: 256}}]
  initContainers: [{name: copy, run: "cp -L /m/a /t/index.html", volumeMounts: [{name: t, mountPath: /t}, {name: m, mountPath: /m}]}]
  containers:
  - run: "httpd -p 8080 -h /t; stat -Lc '%n %a %u %g' /t /t/index.html /s/s /m/a; WAIT"
    ports: [{name: http, containerPort: 8080}]
    resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
    securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: t, mountPath: /t}, {name: m, mountPath: /m}, {name: s, mountPath: /s, readOnly: true}]
    readinessProbe: {httpGet: {port: http}, initialDelaySeconds: 3, periodSeconds: 2, timeoutSeconds: 9}
    livenessProbe: {tcpSocket: {port: http}, initialDelaySeconds: 3}
    lifecycle: {preStop: {sleep: {seconds: 1}}}
  steps: [c/ready = true, kubectl delete pod web-like --wait=false, c/state/terminated]
job-like:
  restartPolicy: OnFailure
  volumes: [{name: v, emptyDir: {}}]
  containers:
  - {name: a, run: "mkdir /v/a && { echo no > /dev/termination-log; exit 3; }; echo yes > /dev/termination-log", volumeMounts: [{name: v, mountPath: /v}]}
  - {name: b, run: "true"}
no-grace:
  metadata: {finalizers: [a.io/seen]}
  terminationGracePeriodSeconds: 0
  containers: [{run: WAIT, lifecycle: {preStop: {exec: {command: [sh, -c, "echo hook > /dev/termination-log"]}}}}]
  steps: [c/ready = true, kubectl delete pod no-grace --wait=false, c/state/terminated]
evicted-by-api:
  metadata: {finalizers: [a.io/seen]}
  containers: [{run: WAIT}]
  steps:
  - c/ready = true
  - 'kubectl patch pod evicted-by-api --subresource=status -p {"status":{"conditions":[{"type":"DisruptionTarget","status":"True","reason":"EvictionByEvictionAPI"}]}}'
  - kubectl delete pod evicted-by-api --wait=false
  - c/state/terminated
stubborn:
  metadata: {finalizers: [a.io/seen]}
  restartPolicy: Always
  terminationGracePeriodSeconds: 2
  containers: [{run: sleep 999}]
  steps: [/Ready/status = "True", kubectl delete pod stubborn --wait=false, /phase = "Failed"]
failing:
  containers:
  - {name: a, run: echo -n why > /dev/termination-log; exit 3}
  - {name: b, run: echo last words; exit 4, terminationMessagePolicy: FallbackToLogsOnError}
  - {name: c, run: echo -n fine > /tmp/m, terminationMessagePath: /tmp/m, securityContext: {runAsUser: 7}}
  steps: [/phase = "Failed"]
wordy:
  containers: [{run: seq 2000 > /dev/termination-log}]
half:
  containers: [{name: a, run: "true"}, {name: b, run: WAIT}]
  steps: [a/state/terminated & b/ready = true]
crashing:
  restartPolicy: OnFailure
  containers: [{run: exit 1}]
  steps: [back-off 20s]
second-time:
  restartPolicy: OnFailure
  volumes: [{name: v, emptyDir: {}}]
  containers: [{run: "! mkdir /v/once 2> /dev/null", volumeMounts: [{name: v, mountPath: /v}]}]
by-rule:
  volumes: [{name: v, emptyDir: {}}]
  containers:
  - run: mkdir /v/once 2> /dev/null && exit 42; exit 1
    volumeMounts: [{name: v, mountPath: /v}]
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
  steps: [/phase = "Failed"]
no-program:
  containers: [{command: [/none]}]
  steps: [/phase = "Failed"]
deadline:
  containers: [{run: WAIT}]
  steps: [/Ready/status = "True", 'kubectl patch pod deadline -p {"spec":{"activeDeadlineSeconds":1}}', /phase = "Failed" & terminated]
other-image:
  restartPolicy: Always
  containers: [{run: WAIT}]
  steps: [/Ready/status = "True", kubectl set image pod/other-image c=keelson.local/demo:2, restartCount = 1 & c/ready = true]
initializing:
  initContainers: [{name: one, run: "true"}, {name: two, run: &told "until test -e /tmp/end; do sleep 1; done; sleep 1"}, {name: three, run: "true"}]
  containers: [{run: "true"}]
  steps: [two/state/running, kubectl exec initializing -c two -- busybox touch /tmp/end, /phase = "Succeeded"]
init-failed:
  initContainers: [{name: one, run: exit 2}, {name: two, run: "true"}]
  containers: [{run: "true"}]
  steps: [/phase = "Failed"]
deleted-early:
  metadata: {finalizers: [a.io/seen]}
  initContainers: [{name: one, run: "trap 'exit 1' TERM; sleep 999 & wait"}, {name: two, run: "true"}]
  containers: [{run: "true"}]
  steps: [one/state/running, kubectl delete pod deleted-early --wait=false, /phase = "Failed"]
init-crashing:
  restartPolicy: Always
  initContainers: [{name: one, run: exit 2}]
  containers: [{run: "true"}]
  steps: [back-off 20s]
sidecar:
  initContainers:
  - {name: side, restartPolicy: Always, run: WAIT, readinessProbe: {exec: {command: [busybox, test, -e, /tmp/r]}, periodSeconds: 2, timeoutSeconds: 30}}
  containers: [{run: *told}]
  steps:
  - c/ready = true & Unhealthy
  - kubectl exec sidecar -c side -- busybox touch /tmp/r
  - /Ready/status = "True"
  - kubectl exec sidecar -c c -- busybox touch /tmp/end
  - /phase = "Succeeded"
sidecar-starting:
  initContainers: [{name: side, restartPolicy: Always, run: WAIT, startupProbe: {tcpSocket: {port: 1}, failureThreshold: 99}}]
  containers: [{run: WAIT}]
  steps: [Unhealthy]
debugged:
  containers: [{run: WAIT}]
  steps: [/Ready/status = "True", kubectl debug debugged -c d --profile=general --image=keelson.local/demo:1 -- busybox true, d/state/terminated]
gated:
  readinessGates: [{conditionType: a.io/one}, {conditionType: a.io/two}]
  containers: [{run: WAIT}]
  steps:
  - c/ready = true
  - 'kubectl patch pod gated --subresource=status -p {"status":{"conditions":[{"type":"a.io/one","status":"False"},{"type":"a.io/two","status":"True"}]}}'
  - but False
gate-closed-again:
  readinessGates: [{conditionType: a.io/b}]
  containers: [{run: WAIT}]
  steps:
  - c/ready = true
  - 'kubectl patch pod gate-closed-again --subresource=status -p {"status":{"conditions":[{"type":"a.io/b","status":"Unknown"}]}}'
  - but Unknown
settled:
  restartPolicy: OnFailure
  volumes: [{name: v, emptyDir: {}}]
  initContainers: [{name: i, run: "! mkdir /v/i 2> /dev/null", volumeMounts: [{name: v, mountPath: /v}]}]
  containers:
  - {name: a, run: "! mkdir /v/a 2> /dev/null", volumeMounts: [{name: v, mountPath: /v}]}
  - {name: b, run: mkdir /v/b 2> /dev/null && exit 1; WAIT, volumeMounts: [{name: v, mountPath: /v}]}
  steps: [a/state/terminated/exitCode = 0 & b/restartCount = 1 & b/ready = true]
never-done:
  restartPolicy: Always
  containers: [{run: "true"}]
  steps: [back-off 20s]
deleted-crashing:
  metadata: {finalizers: [a.io/seen]}
  restartPolicy: Always
  containers: [{run: exit 1}]
  steps: [back-off 20s, kubectl delete pod deleted-crashing --wait=false, /phase = "Failed"]
no-program-ever:
  restartPolicy: Always
  containers: [{command: [/none]}]
  steps: [back-off 20s]
to-no-image:
  restartPolicy: Always
  containers: [{run: WAIT, imagePullPolicy: Never}]
  steps: [c/ready = true, kubectl set image pod/to-no-image c=none:1, /reason = "ErrImageNeverPull"]
deadline-waiting:
  containers: [{image: "none:1", imagePullPolicy: Never}]
  steps: [/reason = "ErrImageNeverPull", 'kubectl patch pod deadline-waiting -p {"spec":{"activeDeadlineSeconds":1}}', /phase = "Failed"]
deadline-later:
  containers: [{run: WAIT}]
  steps:
  - c/ready = true
  - 'kubectl patch pod deadline-later -p {"spec":{"activeDeadlineSeconds":1}}'
  - /phase = "Failed"
deadline-in-init:
  initContainers: [{name: side, restartPolicy: Always, run: WAIT}, {name: i, run: "trap 'exit 1' TERM; sleep 999 & wait"}]
  containers: [{run: "true"}]
  steps: [i/state/running, 'kubectl patch pod deadline-in-init -p {"spec":{"activeDeadlineSeconds":1}}', /phase = "Failed"]
deadline-crashing:
  restartPolicy: OnFailure
  containers: [{run: exit 1}]
  steps: [back-off 20s, 'kubectl patch pod deadline-crashing -p {"spec":{"activeDeadlineSeconds":1}}', /phase = "Failed"]
init-failed-beside:
  initContainers: [{name: side, restartPolicy: Always, run: WAIT}, {name: i, run: sleep 2; exit 1}]
  containers: [{run: "true"}]
  steps: [/phase = "Failed"]
other-sidecar:
  initContainers: [{name: side, restartPolicy: Always, run: WAIT}]
  containers: [{run: WAIT}]
  steps: [c/ready = true, kubectl set image pod/other-sidecar side=keelson.local/demo:2, side/restartCount = 1 & side/ready = true]
other-init:
  initContainers: [{name: i, run: "true"}]
  containers: [{run: WAIT}]
  steps: [c/ready = true, kubectl set image pod/other-init i=keelson.local/demo:2, /observedGeneration = 2]
own-policy:
  restartPolicy: Always
  containers: [{name: a, run: exit 3, restartPolicy: Never}, {name: b, run: WAIT}]
  steps: [a/state/terminated & b/ready = true]
own-policy-of-init:
  restartPolicy: Always
  initContainers: [{name: i, run: exit 3, restartPolicy: Never}]
  containers: [{run: WAIT}]
  steps: [i/state/terminated]
debugged-badly:
  containers: [{run: WAIT}]
  steps:
  - c/ready = true
  - kubectl debug debugged-badly -c d --profile=general --image=none:1 --image-pull-policy=Never
  - kubectl debug debugged-badly -c e --profile=general --image=keelson.local/demo:1 --target=c -- sleep 999
  - d/state/waiting/message & e/state/running
debugged-to-the-end:
  containers: [{run: "until test -e /tmp/end; do sleep 1; done; sleep 1"}]
  terminationGracePeriodSeconds: 3
  steps:
  - c/ready = true
  - kubectl debug debugged-to-the-end -c d --profile=general --image=keelson.local/demo:1 -- sleep 999
  - d/state/running
  - kubectl exec debugged-to-the-end -c c -- busybox touch /tmp/end
  - /phase = "Succeeded"
signalled:
  containers: [{name: a, run: "sh -c 'kill -9 $$$$'; exit $?"}, {name: b, run: "printf 'a\\377b' > /dev/termination-log; exit 255"}, {name: c, run: "seq 100; exit 1", terminationMessagePolicy: FallbackToLogsOnError}]
  steps: [/phase = "Failed"]
sidecar-unwilling:
  initContainers: [{name: side, restartPolicy: Always, run: &unwilling "trap 'exit 1' TERM; sleep 999 & wait"}]
  containers: [{run: sleep 2}]
sidecar-deleted:
  metadata: {finalizers: [a.io/seen]}
  restartPolicy: Always
  initContainers: [{name: side, restartPolicy: Always, run: *unwilling}]
  containers: [{run: WAIT}]
  steps: [c/ready = true, kubectl delete pod sidecar-deleted --wait=false, side/state/terminated & PodReadyToStartContainers/status = "False"]
sidecar-crashing-at-end:
  initContainers: [{name: side, restartPolicy: Always, run: sleep 3; exit 1}]
  containers: [{run: *told}]
  steps: [back-off 20s, kubectl exec sidecar-crashing-at-end -c c -- busybox touch /tmp/end, /phase = "Succeeded"]
half-begun:
  containers: [{name: a, run: exit 1}, {name: b, image: "none:1", imagePullPolicy: Never}, {name: c, run: WAIT}]
  steps: [a/state/terminated & c/ready = true]
half-deleted:
  metadata: {finalizers: [a.io/seen]}
  containers: [{name: b, image: "none:1", imagePullPolicy: Never}, {name: c, run: WAIT}]
  steps: [c/ready = true, kubectl delete pod half-deleted --wait=false, c/state/terminated & b/state/terminated]
init-no-program:
  initContainers: [{name: i, command: [/none]}]
  containers: [{run: "true"}]
  steps: [/phase = "Failed"]
init-crashing-deleted:
  metadata: {finalizers: [a.io/seen]}
  restartPolicy: Always
  initContainers: [{name: i, run: exit 2}]
  containers: [{run: "true"}]
  steps: [back-off 20s, kubectl delete pod init-crashing-deleted --wait=false, /phase = "Failed"]
init-mended:
  restartPolicy: Always
  initContainers: [{name: i, image: "none:1", imagePullPolicy: Never, run: "true"}]
  containers: [{run: WAIT}]
  steps: [/reason = "ErrImageNeverPull", kubectl set image pod/init-mended i=keelson.local/demo:1, c/ready = true]
all-own-never:
  restartPolicy: Always
  containers: [{name: a, run: "true", restartPolicy: Never}, {name: b, run: "true", restartPolicy: OnFailure}]

# --- Hooks and probes

hooked:
  volumes: [{name: v, emptyDir: {}}]
  containers:
  - {name: a, run: WAIT, volumeMounts: [{name: v, mountPath: /v}], lifecycle: {postStart: {exec: {command: [sh, -c, sleep 3; touch /v/done]}}}}
  - {name: b, run: ls /v, volumeMounts: [{name: v, mountPath: /v}]}
  steps: [b/state/terminated]
hooking:
  containers: [{run: WAIT, lifecycle: {postStart: {sleep: {seconds: 25}}}}]
  steps: [Normal Started, c/ready = true]
hook-failed:
  containers: [{run: WAIT, lifecycle: {postStart: {exec: {command: [sh, -c, sleep 1; exit 1]}}, preStop: {exec: {command: [sh, -c, echo bye > /proc/1/fd/1; exit 1]}}}}]
  steps: [c/state/terminated]
hook-not-found:
  initContainers: [{name: side, restartPolicy: Always, run: httpd -p 80 -h /tmp; WAIT, startupProbe: {exec: {command: [sleep, "1"]}, periodSeconds: 1, timeoutSeconds: 30}}]
  containers: [{run: WAIT, lifecycle: {postStart: {httpGet: {port: 80, path: /none}}}}]
  steps: [c/ready = true]
dead:
  containers: [{run: WAIT, livenessProbe: {exec: {command: [sh, -c, echo ill; exit 1]}, initialDelaySeconds: 2, periodSeconds: 3, timeoutSeconds: 30, failureThreshold: 1}}]
  steps: [c/state/terminated]
probed:
  containers:
  - {name: refused, run: WAIT, readinessProbe: {httpGet: {port: 81, path: "/a?b=c"}, timeoutSeconds: 9}}
  - {name: slow, run: WAIT, readinessProbe: {exec: {command: [sleep, "9"]}, timeoutSeconds: 5}}
  - {name: unnamed, run: WAIT, livenessProbe: {tcpSocket: {port: none}, failureThreshold: 1}}
  steps: ["refused} Readiness & slow} Readiness & unnamed} Liveness"]
redirected:
  containers:
  - {name: a, run: mkdir /tmp/a /tmp/b; touch /tmp/a/index.html; httpd -p 80 -h /tmp; WAIT, readinessProbe: {httpGet: {port: 80, path: /a}, initialDelaySeconds: 5, timeoutSeconds: 9}}
  - {name: b, run: WAIT, readinessProbe: {httpGet: {port: 80, path: /b}, initialDelaySeconds: 5, timeoutSeconds: 9}}
  steps: [a/ready = true & Unhealthy]
sent-away:
  containers:
  - run: |
      mkdir /tmp/cgi-bin; printf '#!/bin/sh\nprintf "Status: 302 Found\\r\\nLocation: http://far/\\r\\n\\r\\nelsewhere"\n' > /tmp/cgi-bin/a; chmod +x /tmp/cgi-bin/a
      httpd -p 80 -h /tmp; WAIT
    readinessProbe: {httpGet: {port: 80, path: /cgi-bin/a}, initialDelaySeconds: 5, timeoutSeconds: 9}
  steps: [c/ready = true & ProbeWarning]
asked:
  containers:
  - run: |
      mkdir /tmp/cgi-bin; printf '#!/bin/sh\nenv | grep ^HTTP_ | sort > /proc/1/fd/1; echo\n' > /tmp/cgi-bin/a; chmod +x /tmp/cgi-bin/a
      httpd -p 80 -h /tmp; WAIT
    env: [{name: A, value: b}]
    startupProbe: {httpGet: {port: 80, path: /cgi-bin/a, httpHeaders: [{name: user-agent, value: mine}, {name: Accept, value: ""}]}, initialDelaySeconds: 5, timeoutSeconds: 9}
    readinessProbe: {exec: {command: [busybox, test, $(A), =, b]}, timeoutSeconds: 30}
  steps: [c/ready = true]
revived:
  restartPolicy: Always
  volumes: [{name: v, emptyDir: {}}]
  containers:
  - run: test -e /v/once && touch /tmp/well; touch /v/once; WAIT
    volumeMounts: [{name: v, mountPath: /v}]
    startupProbe: {exec: {command: [busybox, test, -e, /tmp/well]}, periodSeconds: 3, timeoutSeconds: 30}
  steps: [restartCount = 1 & c/ready = true]
hook-failing:
  restartPolicy: Always
  containers: [{run: WAIT, lifecycle: {postStart: {exec: {command: [sh, -c, sleep 1; exit 1]}}}}]
  steps: [back-off 20s]
ill-once:
  restartPolicy: OnFailure
  volumes: &scratch [{name: v, emptyDir: {}}]
  containers:
  - run: test -e /v/once && touch /tmp/well; touch /v/once; WAIT
    volumeMounts: &scratched [{name: v, mountPath: /v}]
    livenessProbe: &until-second {exec: {command: [busybox, test, -e, /tmp/well]}, initialDelaySeconds: 2, periodSeconds: 3, failureThreshold: 1, timeoutSeconds: 30}
  steps: [restartCount = 1 & c/ready = true]
ill-beside:
  containers: [{name: a, run: WAIT, livenessProbe: *until-second}, {name: b, run: WAIT}]
  steps: [a/state/terminated]
ill-sidecar:
  volumes: *scratch
  initContainers:
  - {name: side, restartPolicy: Always, run: test -e /v/once && touch /tmp/well; touch /v/once; WAIT, volumeMounts: *scratched, livenessProbe: *until-second}
  containers: [{run: WAIT}]
  steps: [side/restartCount = 1 & side/ready = true]
slow-sidecar:
  volumes: *scratch
  initContainers:
  - {name: side, restartPolicy: Always, run: test -e /v/once && touch /tmp/well; touch /v/once; WAIT, volumeMounts: *scratched, startupProbe: *until-second}
  containers: [{run: WAIT}]
  steps: [c/ready = true]
hook-failed-once:
  restartPolicy: OnFailure
  containers: [{run: WAIT, lifecycle: {postStart: {exec: {command: [sh, -c, sleep 1; exit 1]}}}}]
  steps: [c/state/terminated]
unheard-stop:
  metadata: {finalizers: [a.io/seen]}
  containers: [{run: WAIT, lifecycle: {preStop: {httpGet: {port: 81}}}}]
  steps: [c/ready = true, kubectl delete pod unheard-stop --wait=false, c/state/terminated]
hook-without-tls:
  metadata: {finalizers: [a.io/seen]}
  containers: [{run: httpd -p 80 -h /tmp; echo up; WAIT, lifecycle: {preStop: {httpGet: {port: 80, scheme: HTTPS}}}}]
  steps: ["log c: up", kubectl delete pod hook-without-tls --wait=false, c/state/terminated]
probed-otherwise:
  containers:
  - {name: grpc, run: WAIT, readinessProbe: {grpc: {port: 81}}}
  - {name: tls, run: httpd -p 80 -h /tmp; WAIT, readinessProbe: {httpGet: {port: 80, scheme: HTTPS}, initialDelaySeconds: 5, timeoutSeconds: 9}}
  steps: ["grpc} Readiness & tls} Readiness"]
hook-by-tcp:
  # The hook fails at once, so the signal may come before the trap is set, and be lost: then it ends by itself.
  containers: [{run: "trap 'exit 0' TERM; sleep 15 & wait", lifecycle: {postStart: {tcpSocket: {port: 1}}}}]
  steps: [c/state/terminated]
stop-by-tcp:
  metadata: {finalizers: [a.io/seen]}
  containers: [{run: WAIT, lifecycle: {postStart: {sleep: {seconds: 0}}, preStop: {tcpSocket: {port: 1}}}}]
  steps: [c/ready = true, kubectl delete pod stop-by-tcp --wait=false, c/state/terminated]
odd-path:
  containers: [{run: httpd -p 80 -h /tmp; WAIT, readinessProbe: {httpGet: {port: 80, path: "no slash%zz"}, initialDelaySeconds: 3, timeoutSeconds: 9}}]
  steps: [Unhealthy]
probe-says-much:
  containers: [{run: WAIT, readinessProbe: {exec: {command: [sh, -c, "echo err >&2; sleep 0.2; seq 600; exit 1"]}, timeoutSeconds: 9}}]
  steps: [Unhealthy]
unready-again:
  restartPolicy: Always
  containers: [{run: "touch /tmp/r; WAIT", readinessProbe: {exec: {command: [busybox, test, -e, /tmp/r]}, periodSeconds: 1, failureThreshold: 2, initialDelaySeconds: 2, timeoutSeconds: 9}}]
  steps: [c/ready = true, kubectl exec unready-again -- rm /tmp/r, c/ready = false, kubectl exec unready-again -- touch /tmp/r, c/ready = true]
probed-badly:
  containers:
  - {name: no-program, run: WAIT, readinessProbe: {exec: {command: [/none]}, timeoutSeconds: 9}}
  - {name: tcp, run: WAIT, ports: [{name: p, containerPort: 82}], readinessProbe: {tcpSocket: {port: p}, timeoutSeconds: 9}}
  steps: ["no-program} Readiness & tcp} Readiness"]

# --- Logs and commands

asked-early:
  initContainers: [{name: i, run: WAIT}]
  containers: [{run: WAIT}]
  steps: [i/state/running, ask logs asked-early -c c, ask logs asked-early -c i --previous, ask exec asked-early -c c -- true]
asked-without-image:
  containers: [{image: none, imagePullPolicy: Never}]
  steps: [c/state/waiting/message, ask logs asked-without-image]
asked-too-late:
  activeDeadlineSeconds: 10
  containers: [{image: none, imagePullPolicy: Never}]
  steps: [/phase = "Failed", ask logs asked-too-late]
asked-elsewhere:
  nodeSelector: {a: b}
  containers: [{run: "true"}]
  steps: [/phase = "Failed", ask logs asked-elsewhere]
asked-much:
  containers: [{run: "seq 5; printf half; WAIT"}, {name: over, run: "echo over"}]
  steps:
  - "log c: 5 & over/state/terminated"
  - ask logs asked-much -c c --tail=2
  - ask logs asked-much -c c --tail=0
  - ask logs asked-much -c c --limit-bytes=3
  - ask logs asked-much -c c --tail=1 --timestamps
  - ask logs asked-much -c c --since-time=2999-01-01T00:00:00Z
  - ask logs asked-much -c over --follow
  - ask exec asked-much -c over -- true
  - ask exec asked-much -c c -- false
  - ask exec asked-much -c c -- /none

# --- What keeps a pod from running

no-image:
  metadata: {finalizers: [a.io/seen]}
  containers: [{name: a, image: "none:1", imagePullPolicy: Never}, {name: b, image: "Not/Valid:1"}]
  steps: [b/state/waiting/message, kubectl delete pod no-image --wait=false, /phase = "Failed"]
bad-image-name:
  containers: [{name: a, image: "UPPER/x:1"}, {name: b, image: "a b"}, {name: c, image: "x@sha256:12"}]
  steps: [a/state/waiting/message & b/state/waiting/message & c/state/waiting/message]
no-registry:
  containers: [{image: "127.0.0.1:1/none:1"}]
  steps: [/reason = "ImagePullBackOff"]
no-settings:
  containers:
  - {name: a, envFrom: [{configMapRef: {name: none}}]}
  - {name: b, env: [{name: A, valueFrom: {secretKeyRef: {name: secret, key: none}}}]}
  - {name: c, securityContext: {runAsNonRoot: true}}
  steps: [c/state/waiting/message]
no-volume:
  volumes: [{name: v, secret: {secretName: none}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-key:
  volumes: [{name: v, configMap: {name: map, items: [{key: none, path: p}]}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-folder:
  volumes: [{name: v, hostPath: {path: /none, type: Directory}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
unused-volume:
  volumes: [{name: v, secret: {secretName: none}}]
  containers: [{run: "true"}]
elsewhere:
  nodeSelector: {a: b}
  containers: [{run: "true"}]
  steps: [/phase = "Failed"]
no-linux:
  metadata: {labels: {kubernetes.io/os: windows}}
  containers: [{run: "true"}]
  steps: [/phase = "Failed"]
no-device:
  containers: [{run: "true", resources: {requests: {ephemeral-storage: 1E}}}]
  steps: [/phase = "Failed"]
unsafe:
  securityContext: {sysctls: [{name: net.core.somaxconn, value: "1"}]}
  containers: [{run: "true"}]
  steps: [/phase = "Failed"]
init-no-image:
  initContainers: [{name: i, image: "none:1", imagePullPolicy: Never}]
  containers: [{run: "true"}]
  steps: [/reason = "ErrImageNeverPull"]
sub-path-out:
  volumes: [{name: v, emptyDir: {}}]
  initContainers: [{name: i, run: busybox ln -s /etc /v/out, volumeMounts: [{name: v, mountPath: /v}]}]
  containers: [{run: "true", volumeMounts: [{name: v, mountPath: /v, subPath: out}]}]
  steps: [CreateContainerConfigError]
late-map:
  volumes: [{name: v, configMap: {name: late}}]
  containers: [{run: cat /v/a, volumeMounts: *scratched}]
  steps: [FailedMount, kubectl create configmap late --from-literal=a=b, /phase = "Succeeded"]
late-variable:
  containers: [{run: echo $a, envFrom: [{secretRef: {name: late}}]}]
  steps: [CreateContainerConfigError, kubectl create secret generic late --from-literal=a=b, /phase = "Succeeded"]
no-pull-secret:
  imagePullSecrets: [{name: none}, {name: neither}]
  containers: [{run: "true"}]
no-claim:
  volumes: [{name: v, persistentVolumeClaim: {claimName: none}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
unbound:
  volumes: [{name: v, ephemeral: {volumeClaimTemplate: {spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [not bound]
no-host-file:
  volumes: [{name: v, hostPath: {path: /none/at/all, type: FileOrCreate}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-driver:
  volumes: [{name: v, csi: {driver: none.example}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-medium:
  volumes: [{name: v, emptyDir: {medium: HugePages-1Gi}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
two-missing:
  volumes: [{name: a, secret: {secretName: none}}, {name: b, configMap: {name: none}}]
  containers: [{volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]}]
  steps: ['volume "a" & volume "b"']
no-host-folder:
  volumes: [{name: v, hostPath: {path: /dev/null, type: BlockDevice}}, {name: w, hostPath: {path: /etc/passwd/x, type: DirectoryOrCreate}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}, {name: w, mountPath: /w}]}]
  steps: ['volume "v" & volume "w"']
no-secret-key:
  volumes:
  - {name: a, secret: {secretName: secret, items: [{key: none, path: x}]}}
  - {name: b, projected: {sources: [{secret: {name: secret, items: [{key: none, path: x}]}}]}}
  - {name: d, projected: {sources: [{secret: {name: none}}, {configMap: {name: none}}]}}
  containers: [{volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}, {name: d, mountPath: /d}]}]
  steps: ['volume "a" & volume "b" & volume "d"']
other-medium:
  volumes: [{name: v, emptyDir: {medium: Other}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-resource-claim:
  resourceClaims: [{name: a, resourceClaimName: none}]
  containers: [{run: "true", resources: {claims: [{name: a}]}}]
  steps: [Warning]
no-socket:
  volumes: [{name: v, hostPath: {path: /etc/passwd, type: Socket}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-map:
  volumes: [{name: v, projected: {sources: [{configMap: {name: none}}]}}]
  containers: [{volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [FailedMount]
no-variable:
  volumes: [{name: v, emptyDir: {}}]
  containers:
  - {name: a, volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(NONE)}]}
  - {name: b, env: [{name: A, valueFrom: {configMapKeyRef: {name: map, key: none}}}]}
  - {name: c, env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: e, key: A}}}]}
  steps: [c/state/waiting/message]
no-line:
  volumes: [{name: v, emptyDir: {}}]
  initContainers: [{name: i, run: "echo \"B='1'\" > /v/e", volumeMounts: [{name: v, mountPath: /v}]}]
  containers: [{env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: e, key: A}}}]}]
  steps: [c/state/waiting/message]
no-folder-to-work-in:
  containers: [{workingDir: /etc/passwd, run: pwd}, {name: d, workingDir: /a/b, run: pwd}]
  steps: [/phase = "Failed"]
no-secret-variable:
  containers:
  - {name: a, env: [{name: A, valueFrom: {secretKeyRef: {name: secret, key: none}}}]}
  - {name: b, envFrom: [{secretRef: {name: none}}]}
  - {name: c, env: [{name: A, valueFrom: {resourceFieldRef: {containerName: none, resource: limits.cpu}}}]}
  steps: [a/state/waiting/message & b/state/waiting/message & c/state/waiting/message]
sub-path-odd:
  volumes: [{name: v, emptyDir: {}}, {name: m, configMap: {name: map}}]
  containers:
  - {name: a, env: [{name: A, value: ../x}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(A)}]}
  - {name: b, env: [{name: A, value: /x}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(A)}]}
  - {name: c, run: ls -ld /v | cut -c1-10, volumeMounts: [{name: m, mountPath: /v, subPath: none}]}
  - {name: d, env: [{name: A, value: ""}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(A)}]}
  steps: [a/state/waiting/message & b/state/waiting/message & c/state/terminated & d/state/waiting/message]
no-seccomp-file:
  containers: [{run: "true", securityContext: {seccompProfile: {type: Localhost, localhostProfile: none.json}}}]
  steps: [c/state/waiting/message]
bad-sysctl-value:
  securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: x}]}
  containers: [{run: "true"}]
  steps: [FailedCreatePodSandBox]
no-pages:
  containers: [{run: "true", resources: {limits: {hugepages-2Mi: 1Ti, memory: 64Mi}}}]
  steps: [/phase = "Failed"]
no-place:
  containers: [{run: "true", workingDir: /bin/sh/x}]
  steps: [/phase = "Failed"]
long-name:
  hostname: a-name-that-is-fine-by-itself
  subdomain: and-a-subdomain-too
  setHostnameAsFQDN: true
  containers: [{run: "true"}]
  steps: [Warning]
host-sysctl:
  securityContext: {sysctls: [{name: net.ipv4.ip_local_port_range, value: nonsense}]}
  containers: [{run: "true"}]
  steps: [Warning]
strict:
  securityContext: {supplementalGroupsPolicy: Strict}
  containers: [{run: id}]
  steps: [/phase = "Failed"]
own-users:
  hostUsers: false
  containers: [{run: id}]
  steps: [Warning]
deep-read-only:
  volumes: *scratch
  containers: [{run: id, volumeMounts: [{name: v, mountPath: /v, readOnly: true, recursiveReadOnly: Enabled}]}]
  steps: [Warning]
root-refused:
  containers: [{run: id, securityContext: {runAsNonRoot: true, runAsUser: 0}}]
  steps: [Warning]

# --- Within a container

variables:
  metadata: {labels: {a: b}}
  volumes: [{name: v, emptyDir: {}}]
  initContainers: [{name: i, run: "printf '# a\\nA=\\0471\\047\\nB=\\047two\\047\\n' > /v/e", volumeMounts: [{name: v, mountPath: /v}]}]
  containers:
  - run: env | sort; echo '$(LATER) $$(LATER) $(NONE)'
    workingDir: /new
    resources: {limits: {cpu: 1250m, memory: 64Mi}, requests: {cpu: 10m}}
    envFrom: [{configMapRef: {name: map}, prefix: M_}, {secretRef: {name: secret}}, {secretRef: {name: none, optional: true}}]
    env:
    - {name: EARLIER, value: $(LATER) $(M_a) $(KUBERNETES_SERVICE_PORT)}
    - {name: LATER, valueFrom: {fieldRef: {fieldPath: "metadata.labels['a']"}}}
    - {name: IPS, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}
    - {name: CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
    - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1M}}}
    - {name: FILE, valueFrom: {fileKeyRef: {volumeName: v, path: e, key: A}}}
    - {name: NO_FILE, valueFrom: {fileKeyRef: {volumeName: v, path: e, key: C, optional: true}}}
names:
  hostname: front
  subdomain: site
  hostAliases: [{ip: 192.0.2.7, hostnames: [friend, pal]}]
  dnsPolicy: None
  dnsConfig: {nameservers: [192.0.2.53], searches: [a.example], options: [{name: rotate}]}
  containers: [{run: hostname; hostname -f; cat /etc/hosts /etc/resolv.conf}]
renamed:
  hostnameOverride: other.example
  subdomain: site
  containers: [{run: hostname; tail -n 1 /etc/hosts}]
files: &files
  metadata: {labels: {a: b, c: d}}
  volumes:
  - {name: d, emptyDir: {}}
  - {name: m, emptyDir: {medium: Memory}}
  - {name: c, configMap: {name: map, defaultMode: 256}}
  - {name: s, secret: {secretName: secret, items: [{key: s, path: in/deep, mode: 320}]}}
  - {name: o, secret: {secretName: none, optional: true}}
  - {name: l, downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}]}}
  - {name: p, projected: {sources: [{serviceAccountToken: {path: t}}, {configMap: {name: map}}]}}
  containers:
  - run: find /v -mindepth 1 | sort | xargs stat -c '%N %a %u:%g'; cat /v/l/l; echo; grep '^tmpfs /v/' /proc/mounts | cut -d ' ' -f 2,4 | sort | grep -o '^[^,]*\|size=[^,]*'
    resources: {limits: {memory: 64Mi}}
    env: [{name: A, value: a}]
    volumeMounts:
    - {name: d, mountPath: /v/d}
    - {name: d, mountPath: /v/sub, subPathExpr: $(A)/b, readOnly: true, recursiveReadOnly: Disabled}
    - {name: m, mountPath: /v/m}
    - {name: c, mountPath: /v/c}
    - {name: c, mountPath: v/one, subPath: a}
    - {name: s, mountPath: /v/s}
    - {name: o, mountPath: /v/o}
    - {name: l, mountPath: /v/l}
    - {name: p, mountPath: /v/p}
files-of-group: {<<: *files, securityContext: {runAsUser: 7, fsGroup: 8}}
files-of-user: {<<: *files, securityContext: {runAsUser: 7}}
relabelled:
  volumes: [{name: v, downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}]}}]
  containers: [{run: "for i in `seq 30`; do grep a /v/l && exit; sleep 1; done", volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [c/ready = true, kubectl label pod relabelled a=b, /phase = "Succeeded"]
rights:
  securityContext: {supplementalGroups: [5], sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]}
  containers:
  - {name: a, run: &rights "id; grep -E 'CapEff|CapBnd|NoNew|Seccomp:' /proc/1/status; touch /etc/hosts /a 2>&1; cat /proc/sys/kernel/shm_rmid_forced /proc/1/oom_score_adj"}
  - name: b
    run: *rights
    securityContext: {runAsGroup: 3, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, seccompProfile: {type: RuntimeDefault}, capabilities: {drop: [ALL], add: [CHOWN]}}
  - {name: c, run: *rights, securityContext: {runAsUser: 65534}}
on-host:
  hostNetwork: true
  containers: [{run: head -n 1 /etc/hosts}]
shared-processes:
  shareProcessNamespace: true
  containers: [{run: "test $$$$ != 1 && cat /proc/1/comm"}]
terminal:
  containers: [{run: "test -t 0 && echo $TERM", tty: true, stdin: true}]
bare:
  enableServiceLinks: false
  automountServiceAccountToken: false
  dnsPolicy: Default
  containers: [{run: "env | sort; ls /var/run/secrets 2>&1; umask"}]
odd-message:
  containers:
  - {name: a, terminationMessagePath: /tmp/deep/m, run: "printf 'a\\377b\\n\\n' > /tmp/deep/m"}
  - {name: b, terminationMessagePolicy: FallbackToLogsOnError, run: "echo fine"}
open-input:
  containers: [{stdin: true, run: "read -t 1 a; echo $?"}, {name: d, run: "read a; echo $?"}]
many-searches:
  dnsPolicy: ClusterFirst
  dnsConfig: {nameservers: [1.1.1.1, 2.2.2.2, 3.3.3.3], options: [{name: ndots, value: "2"}, {name: edns0}]}
  containers: [{run: grep -c nameserver /etc/resolv.conf; grep options /etc/resolv.conf | tr ' ' '\n' | sort}]
bad-capability:
  containers: [{run: "grep CapBnd /proc/self/status", securityContext: {capabilities: {add: [NONE, net_admin], drop: [CAP_CHOWN, KILL]}}}]
  steps: [c/state/terminated]
no-links:
  enableServiceLinks: false
  automountServiceAccountToken: false
  containers: [{run: "env | grep -c ^KUBERNETES; ls /var/run/secrets 2>&1"}]
  steps: [c/state/terminated]
odd-variables:
  containers:
  - run: env | grep -a '^[A-Z]=\|^1\|^p' | sort
    envFrom: [{prefix: p., configMapRef: {name: map}}, {configMapRef: {name: none, optional: true}}]
    env:
    - {name: A, value: "$$(B) $(B) $(p.a) $() $(KUBERNETES_SERVICE_PORT) $$$(p.a)"}
    - {name: B, value: b}
    - {name: B, value: "$(B)$(B)"}
    - {name: "1 x", value: y}
    - {name: C, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Ki}}}
    - {name: D, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}
    - {name: E, valueFrom: {resourceFieldRef: {resource: limits.hugepages-2Mi}}}
    - {name: F, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['a']"}}}
    - {name: G, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
    - {name: H, valueFrom: {resourceFieldRef: {resource: requests.ephemeral-storage}}}
read-only-root:
  containers: [{run: "touch /a 2>&1; echo x >> /etc/hosts; echo $?; echo x >> /etc/resolv.conf; echo $?; echo x > /dev/termination-log; echo $?; df /dev/shm | tail -1", securityContext: {readOnlyRootFilesystem: true}}]
no-subdomain:
  hostname: h
  setHostnameAsFQDN: true
  hostAliases: [{ip: "::1", hostnames: []}, {ip: 1.2.3.4, hostnames: [a, b]}]
  containers: [{run: "hostname; cat /etc/hosts /etc/hostname"}]
dns-none:
  dnsPolicy: None
  dnsConfig: {nameservers: [1.1.1.1], searches: [a.b., ., _c.d], options: [{name: timeout, value: ""}]}
  containers: [{run: "cat /etc/resolv.conf"}]
safe-sysctls:
  securityContext: {sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}, {name: net/ipv4/tcp_keepalive_time, value: "77"}, {name: net.ipv4.ip_local_port_range, value: "2000 3000"}]}
  containers: [{run: "cd /proc/sys/net/ipv4; cat ip_unprivileged_port_start tcp_keepalive_time ip_local_port_range"}]
sidecar-score:
  initContainers: [{name: s, restartPolicy: Always, run: "cat /proc/self/oom_score_adj > /v/s; WAIT", resources: {requests: {memory: 1Mi}}, volumeMounts: [{name: v, mountPath: /v}]}]
  volumes: [{name: v, emptyDir: {}}]
  containers: [{run: "until test -s /v/s; do sleep 0.1; done; test $(cat /v/s) = $(cat /proc/self/oom_score_adj) && echo same", resources: {requests: {memory: 512Mi}}, volumeMounts: [{name: v, mountPath: /v}]}]
arguments:
  containers:
  - command: [sh, -c, 'echo "$@"; printf open', $(A)]
    args: [$(A), $$(A), $(B), "$(", "a $(A)$(A)", ""]
    env: [{name: A, value: a}, {name: A, value: $(A)b}, {name: "odd name.1", value: x}, {name: E}]
full-name:
  subdomain: site
  setHostnameAsFQDN: true
  dnsConfig: {searches: [a.example], options: [{name: ndots, value: "2"}]}
  containers: [{run: hostname; echo $HOSTNAME; cut -d ' ' -f 1-4 /etc/resolv.conf; grep -c a.example /etc/resolv.conf}]
host-names:
  hostNetwork: true
  hostPID: true
  hostIPC: true
  dnsPolicy: ClusterFirstWithHostNet
  hostAliases: [{ip: 192.0.2.7, hostnames: [friend]}]
  containers: [{run: tail -n 2 /etc/hosts; head -n 1 /etc/resolv.conf | cut -d ' ' -f 1-4}]
told-of-itself:
  metadata: {annotations: {a: "b\n\"c\""}}
  volumes:
  - name: v
    downwardAPI:
      items:
      - {path: a, fieldRef: {fieldPath: "metadata.annotations['a']"}}
      - {path: cpu, resourceFieldRef: {containerName: c, resource: requests.cpu, divisor: 1m}}
      - {path: disk, resourceFieldRef: {containerName: c, resource: requests.ephemeral-storage}}
      - {path: memory, resourceFieldRef: {containerName: c, resource: limits.memory, divisor: 1Mi}}
      - {path: name, fieldRef: {fieldPath: metadata.name}}
  containers:
  - run: cd /v; grep . *; touch a 2>&1; true
    resources: {limits: {cpu: 250m, memory: 65000k}}
    volumeMounts: [{name: v, mountPath: /v}]
own-hosts:
  volumes: [{name: v, configMap: {name: map}}, {name: s, emptyDir: {medium: Memory, sizeLimit: 3Mi}}]
  containers:
  - run: cat /etc/hosts; echo; grep ' /dev/shm' /proc/mounts | grep -o 'size=[^, ]*'
    volumeMounts: [{name: v, mountPath: /etc/hosts, subPath: a}, {name: s, mountPath: /dev/shm}]
grouped-part:
  securityContext: {fsGroup: 8, runAsUser: 7, fsGroupChangePolicy: OnRootMismatch}
  volumes: *scratch
  containers: [{run: "touch /v/a; stat -c '%N %a %u:%g' /v /v/a /dev/termination-log /etc/hosts /etc/resolv.conf /var/run/secrets/*/*/..data/*", volumeMounts: [{name: v, mountPath: /v, subPath: a/b}]}]
mounts:
  volumes: [{name: v, emptyDir: {}}, {name: h, hostPath: {path: /usr/share}}, {name: s, secret: {secretName: secret}}, {name: m, emptyDir: {medium: Memory}}]
  containers:
  - run: "cut -d ' ' -f 5,6,7 /proc/self/mountinfo | grep -E '^/(v|m |s |etc|dev/ter)' | sed -E 's/,[^ ]*|:[0-9]*$//g' | sort"
    volumeMounts:
    - {name: v, mountPath: /v}
    - {name: h, mountPath: /v/h, readOnly: true}
    - {name: m, mountPath: /m, mountPropagation: HostToContainer}
    - {name: s, mountPath: /s}
relative-mount:
  volumes: [{name: v, configMap: {name: map}}]
  containers: [{run: cat /rel/a, volumeMounts: [{name: v, mountPath: rel}]}]
nested-mounts:
  volumes: [{name: v, emptyDir: {}}, {name: m, configMap: {name: map}}]
  containers: [{run: cat /v/in/a; echo; ls /v, volumeMounts: [{name: m, mountPath: /v/in}, {name: v, mountPath: /v}]}]
token-of-audience:
  volumes: [{name: v, projected: {defaultMode: 256, sources: [{serviceAccountToken: {path: a/t, audience: x, expirationSeconds: 600}}, {downwardAPI: {items: [{path: n, fieldRef: {fieldPath: "metadata.labels['none']"}}]}}]}}]
  containers: [{run: "stat -Lc '%n %a %u %g %s' /v/n; stat -Lc '%n %a %u' /v/a/t /v/a", volumeMounts: [{name: v, mountPath: /v}]}]
quoted:
  metadata: {annotations: {a: "line\nwith \"quote\" \\ tab\t é \u0001 \u00a0 \u2028"}}
  volumes: [{name: v, downwardAPI: {items: [{path: a, fieldRef: {fieldPath: metadata.annotations}}, {path: l, fieldRef: {fieldPath: metadata.labels}}]}}]
  containers: [{run: "grep -v config /v/a; wc -c < /v/l", volumeMounts: [{name: v, mountPath: /v}]}]
annotated:
  volumes: [{name: v, downwardAPI: {items: [{path: a, fieldRef: {fieldPath: metadata.annotations}}]}}]
  containers: [{run: "cut -d= -f1 /v/a", volumeMounts: [{name: v, mountPath: /v}]}]
same-path-twice:
  volumes: [{name: v, projected: {sources: [{configMap: {name: map}}, {secret: {name: secret, items: [{key: s, path: a}]}}]}}]
  containers: [{run: "cat /v/a", volumeMounts: [{name: v, mountPath: /v}]}]
over-resolv:
  volumes: [{name: m, configMap: {name: map}}]
  containers: [{run: "cat /etc/resolv.conf /etc/hostname; echo", volumeMounts: [{name: m, mountPath: /etc/resolv.conf, subPath: a}, {name: m, mountPath: /etc/hostname, subPath: b.c}]}]
over-termination-log:
  volumes: [{name: v, emptyDir: {}}]
  containers: [{terminationMessagePath: /v/m, run: "echo hi > /v/m; ls -l /v | wc -l", volumeMounts: [{name: v, mountPath: /v}]}]
sub-paths-many:
  securityContext: {fsGroup: 5, runAsUser: 6}
  volumes: [{name: v, emptyDir: {}}, {name: s, secret: {secretName: secret}}]
  containers:
  - run: "stat -c '%n %a %u %g' /a /b /s /v/x /v/x/sub-paths-many; touch /b/f; touch /a/f 2>&1; ls /v/x/*"
    env: [{name: P, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
    volumeMounts: [{name: v, mountPath: /v}, {name: v, mountPath: /a, subPath: x/, readOnly: true}, {name: v, mountPath: /b, subPathExpr: x/$(P)}, {name: s, mountPath: /s, subPath: s}]
map-changed:
  volumes: [{name: m, configMap: {name: changing, optional: true}}]
  containers: [{run: "ls -A /m | cut -c1-4; until test -e /m/k; do sleep 0.2; done; cat /m/k; echo; ls -A /m | cut -c1-4", volumeMounts: [{name: m, mountPath: /m}]}]
  steps: [c/ready = true, kubectl create configmap changing --from-literal=k=v, kubectl annotate pod map-changed a=b, /phase = "Succeeded"]
shared-memory:
  volumes: [{name: v, emptyDir: {medium: Memory}}]
  containers: [{run: "df /dev/shm | tail -1; stat -c %a /dev/shm", resources: {limits: {memory: 48Mi}}, volumeMounts: [{name: v, mountPath: /dev/shm}]}]
propagated:
  volumes: [{name: v, emptyDir: {}}, {name: m, emptyDir: {medium: Memory}}]
  containers:
  - {name: a, run: "mkdir /v/in; mount -t tmpfs none /v/in; touch /v/in/f; sleep 4; umount /v/in", securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}, {name: m, mountPath: /m, mountPropagation: Bidirectional}]}
  - {name: b, run: "until ls /v/in/f; do sleep 0.2; done 2>/dev/null", volumeMounts: [{name: v, mountPath: /v, mountPropagation: HostToContainer, readOnly: true}]}
odd-files:
  volumes:
  - {name: a, configMap: {name: map, optional: true, defaultMode: 0, items: [{key: none, path: n}, {key: a, path: x/y/z}]}}
  - {name: b, configMap: {name: map}}
  - {name: p, projected: {defaultMode: 288, sources: [{secret: {name: none, optional: true}}, {configMap: {name: map, items: [{key: a, path: s}]}}, {secret: {name: secret}}]}}
  containers:
  - run: find /v -mindepth 1 | sort | xargs stat -c '%N %a %F'; cat /v/p/s
    volumeMounts: [{name: a, mountPath: /v/a}, {name: b, mountPath: /v/none, subPath: none}, {name: p, mountPath: /v/p/}]
overridden:
  containers:
  - run: echo $HOSTNAME $KUBERNETES_SERVICE_HOST $a $s $HOME $N $U $S
    envFrom: [{configMapRef: {name: map}}, {secretRef: {name: secret}}]
    env:
    - {name: HOSTNAME, value: mine}
    - {name: KUBERNETES_SERVICE_HOST, value: mine}
    - {name: a, value: $(a)$(a)}
    - {name: N, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['none']"}}}
    - {name: U, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
    - {name: S, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}

# --- Shares of the machine

whole:
  resources: {limits: {cpu: 500m, memory: 64Mi}, requests: {cpu: 10m}}
  containers:
  - run: echo $A; cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes cpu.max cpu/cpu.cfs_quota_us 2> /dev/null | cut -d ' ' -f 1
    env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]
whole-with-parts:
  resources: {requests: {cpu: 200m, memory: 200Mi}, limits: {cpu: "1", memory: 300Mi}}
  initContainers: [{name: i, run: "true"}, {name: s, restartPolicy: Always, run: WAIT, resources: {requests: {cpu: 20m, memory: 10Mi}}}]
  containers: [{name: a, run: sleep 1, resources: {limits: {cpu: 100m, memory: 50Mi}}}, {name: b, run: sleep 1}]
resized:
  restartPolicy: Always
  containers:
  - run: WAIT
    resources: {limits: {cpu: 500m, memory: 64Mi}, requests: {cpu: 10m}}
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
  steps:
  - c/ready = true
  - 'kubectl patch pod resized --subresource=resize -p {"spec":{"containers":[{"name":"c","resources":{"limits":{"cpu":"600m"}}}]}}'
  - limits/cpu = "600m" & ResizeCompleted
  - 'kubectl patch pod resized --subresource=resize -p {"spec":{"containers":[{"name":"c","resources":{"limits":{"memory":"96Mi"}}}]}}'
  - restartCount = 1 & c/ready = true
# Now and then kubelet removes an evicted pod's container before it has read the exit, and tells of a lost one. These two are
# recorded from runs in which it didn't. They write in the background: a shell runs its trap only when its command has ended.
overflowing:
  volumes: [{name: v, emptyDir: {sizeLimit: 1Mi}}]
  containers: [{run: "trap 'exit 1' TERM; seq 999999 > /v/a & sleep 999 & wait", volumeMounts: [{name: v, mountPath: /v}]}]
  steps: [Evicted & c/state/terminated]
writing:
  containers: [{run: "trap 'exit 1' TERM; seq 999999 > /a & sleep 999 & wait", resources: {limits: {ephemeral-storage: 1Mi}}}]
  steps: [Evicted & c/state/terminated]
resized-too-small:
  containers: [{run: "a=$(seq 1500000); echo full; WAIT", resources: {limits: {memory: 128Mi}, requests: {memory: 1Mi}}}]
  steps:
  - "log c: full"
  - 'kubectl patch pod resized-too-small --subresource=resize -p {"spec":{"containers":[{"name":"c","resources":{"limits":{"memory":"6Mi"}}}]}}'
  - PodResizeInProgress/reason
resized-when-over:
  containers: [{name: a, run: "true", resources: {requests: {cpu: 10m}}}, {name: b, run: WAIT}]
  steps:
  - a/state/terminated & b/ready = true
  - 'kubectl patch pod resized-when-over --subresource=resize -p {"spec":{"containers":[{"name":"a","resources":{"requests":{"cpu":"20m"}}}]}}'
  - /observedGeneration = 2

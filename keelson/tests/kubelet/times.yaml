# Pods whose steps are timed, written as those of pods.yaml. `Pulling ×2` waits for an event's second time.
#
# A step is timed from the last `kubectl` before it, or else from the pod's creation. Kubelet looks at a pod that waits only every
# 10 to 15 s, and so overstays a back-off by chance: there, `soonest` has the seconds that neither may be below.

back-off:
  soonest: [0, 10, 30]
  restartPolicy: Always
  containers: [{run: exit 1}]
  steps: [Started ×2, Started ×3, Started ×4]
back-off-of-pull:
  soonest: [10]
  containers: [{image: "127.0.0.1:1/none:1"}]
  steps: [Pulling ×2]
deadline:
  activeDeadlineSeconds: 8
  containers: [{run: WAIT}]
  steps: [c/state/terminated]

grace: &kept
  metadata: {finalizers: [a.io/seen]}
  terminationGracePeriodSeconds: 8
  containers: [{run: sleep 999}]
  steps: [c/ready = true, kubectl delete pod grace --wait=false, c/state/terminated]
grace-of-deletion:
  <<: *kept
  terminationGracePeriodSeconds: 99
  steps: [c/ready = true, kubectl delete pod grace-of-deletion --wait=false --grace-period=6, c/state/terminated]
grace-with-hook:
  <<: *kept
  containers: [{run: sleep 999, lifecycle: {preStop: {sleep: {seconds: 5}}}}]
  steps: [c/ready = true, kubectl delete pod grace-with-hook --wait=false, c/state/terminated]
grace-overrun:
  <<: *kept
  containers: [{run: sleep 999, lifecycle: {preStop: {exec: {command: [sleep, "99"]}}}}]
  steps: [c/ready = true, kubectl delete pod grace-overrun --wait=false, c/state/terminated]
grace-with-sidecar:
  <<: *kept
  terminationGracePeriodSeconds: 30
  initContainers: [{name: side, restartPolicy: Always, run: &slow "trap 'sleep 5; exit' TERM; sleep 999 & wait"}]
  containers: [{run: *slow}]
  steps: [c/ready = true, kubectl delete pod grace-with-sidecar --wait=false, side/state/terminated]

hook-after-start:
  containers: [{run: WAIT, lifecycle: {postStart: {sleep: {seconds: 7}}}}]
  steps: [c/ready = true]
hook-at-end:
  <<: *kept
  containers: [{run: WAIT, lifecycle: {preStop: {sleep: {seconds: 5}}}}]
  steps: [c/ready = true, kubectl delete pod hook-at-end --wait=false, c/state/terminated]

liveness:
  containers: [{run: WAIT, livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 6}}]
  steps: [Unhealthy, c/state/terminated]
liveness-delayed:
  containers: [{run: WAIT, livenessProbe: {tcpSocket: {port: 1}, initialDelaySeconds: 9, periodSeconds: 7, failureThreshold: 1}}]
  steps: [c/state/terminated]
liveness-slow:
  containers: [{run: WAIT, livenessProbe: {exec: {command: [sleep, "99"]}, periodSeconds: 6, timeoutSeconds: 4}}]
  steps: [Killing]
liveness-with-grace:
  restartPolicy: Always
  terminationGracePeriodSeconds: 99
  containers: [{run: sleep 999, livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 5, failureThreshold: 1, terminationGracePeriodSeconds: 7}}]
  steps: [restartCount = 1]
readiness:
  containers: [{run: WAIT, readinessProbe: &well {exec: {command: [busybox, "true"]}, timeoutSeconds: 30}}]
  steps: [c/ready = true]
readiness-delayed:
  containers: [{run: WAIT, readinessProbe: {<<: *well, initialDelaySeconds: 4}}]
  steps: [c/ready = true]
readiness-lost:
  containers: [{run: WAIT, readinessProbe: {exec: {command: [sh, -c, mkdir /tmp/once]}, periodSeconds: 4, timeoutSeconds: 30}}]
  steps: [c/ready = true, c/ready = false]
startup:
  containers: [{run: WAIT, startupProbe: *well, readinessProbe: *well}]
  steps: [c/ready = true]
startup-failed:
  containers: [{run: WAIT, startupProbe: {tcpSocket: {port: 1}, periodSeconds: 6}}]
  steps: [c/state/terminated]

# Known differences. `pods` must match a pod's name, and `facts` a part of the report's line. docs/compatibility.md lists them for users.
- pods: admit-unknown-handler|admit-user-namespace|host-network-waits|names-too-long|volume-host-path-missing
  facts: ^\+ .*waiting\.message
  reason: A container that waits for its sandbox or a volume says why. The kubelet says it only in an event.
- pods: init-retried|restart-backoff|sandbox-killed
  facts: ^- .*lastState=\{\}|^\+ .*lastState\.terminated
  reason: The kubelet forgets the earlier run of a container that has finished, when it removes that run.
- pods: delete-while-waiting
  facts: conditions\[(Containers)?Ready\]\.(reason|message)
  reason: The kubelet fails this pod without updating its conditions.
- pods: hook-post-start-runs
  facts: ^. (log|status\.(phase|podIP|containerStatuses|conditions\[PodReadyToStartContainers\]))
  reason: The kubelet reports nothing while a postStart hook runs. Seaworthy shows the container as running and unready, and serves its log.
- pods: logs-options
  facts: tailLines=4 00
  reason: The kubelet counts each 16 KiB of a long line as a line.
- pods: probe-stalled-runtime
  facts: ^\+ event Warning Unhealthy .* errored
  reason: The kubelet waits two minutes for a stalled runtime, and then counts a failure. Seaworthy gives up sooner, and counts nothing.
- pods: resize-infeasible
  facts: ^\+ event Warning ResizeInfeasible|^- .*lastProbeTime
  reason: The event is new in 1.35. Seaworthy does not record when it last tried a resize.
- pods: sandbox-killed-never
  facts: status\.phase|reason=Pod(Completed|Failed)
  reason: A pod that loses its sandbox and cannot restart has not done its work, even if its containers exit with 0 when they are stopped.

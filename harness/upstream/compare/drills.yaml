# The cases of `cargo compare drills`. Each has a Service, one workload, and three nodes of 4 CPUs: two in zone a, one in zone b.
# A node loss affects the node of the first pod.
#
#   budget       maxUnavailable of a PodDisruptionBudget
#   placement    `apart` requires a node for each pod; `together` prefers the first node
#   volumes      the zone of each pod's ReadWriteOnce volume
#   toleration   tolerationSeconds for an unreachable node
#   floor        the ready pods that a StatefulSet's budget or an autoscaler asks for
#   target       the Service's targetPort; the pods declare `http`
#   selector     the Service's selector, instead of the pods' labels
#   unreachable  true if the start of the case does not wait for endpoints
#   job          true to add a Job with the same labels
#   webhook      the failurePolicy of a webhook for new pods. No program serves it, so it suits only a single replica
#   policy       the podManagementPolicy
#   version      a label of the pods that the Service also selects
#   written      the replicas in the chart, beside an autoscaler whose minimum is `replicas`
#   upgraded     the options that `helm upgrade` changes
drain:
  single-replica: {replicas: 1}
  one-node: {replicas: 2, placement: together}
  budget: {replicas: 3, placement: together, budget: 1}
  strict-budget: {replicas: 2, budget: 0}
  anti-affinity: {replicas: 3, placement: apart, budget: 1}
  full-nodes: {replicas: 6, cpu: 2, budget: 1}
  volumes-in-two-zones: {kind: StatefulSet, replicas: 2, volumes: [a, b], budget: 1}
  volumes-in-one-zone: {kind: StatefulSet, replicas: 2, volumes: [b, b], budget: 1}
  undeclared-port: {replicas: 2, budget: 1, target: https, unreachable: true}
  misspelt-selector: {replicas: 2, budget: 1, selector: {app: wep}, unreachable: true}
  job-in-budget: {replicas: 2, budget: 1, target: http, job: true}
  own-webhook: {replicas: 1, webhook: Fail}
  ignored-webhook: {replicas: 1, webhook: Ignore}
node-loss:
  single-replica: {replicas: 1}
  one-node: {replicas: 2, placement: together, budget: 0, toleration: 30}
  spare-node: {replicas: 2, placement: apart}
  anti-affinity: {replicas: 3, placement: apart}
  full-nodes: {replicas: 5, cpu: 2}
  statefulset: {kind: StatefulSet, replicas: 2, volumes: [a, b]}
  zonal-volume: {replicas: 1, volumes: [b], toleration: 30}
  attached-volume: {replicas: 1, volumes: [a], toleration: 30}
  majority: {kind: StatefulSet, replicas: 3, volumes: [b, b, a], budget: 1, floor: 2}
bad-rollout:
  ordered: {kind: StatefulSet, replicas: 3}
  parallel: {kind: StatefulSet, replicas: 3, policy: Parallel}
upgrade:
  image: {replicas: 3, upgraded: {image: next}}
  selected-version: {replicas: 3, version: a, upgraded: {image: next, version: b}}
  written-replicas: {replicas: 4, written: 1, floor: 4, upgraded: {}}
  removed-replicas: {replicas: 4, written: 4, floor: 4, upgraded: {written: null}}
  autoscaled: {replicas: 4, written: null, floor: 4, upgraded: {}}

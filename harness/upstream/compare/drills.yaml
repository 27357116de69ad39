# The cases of `cargo compare drills`. Each has a Service, one workload, and three nodes of 4 CPUs: two in zone a, one in zone b.
# A node loss strikes the node of the first pod.
#
#   budget       maxUnavailable of a PodDisruptionBudget
#   placement    `apart` requires a node for each pod; `together` prefers the first node
#   volumes      the zone of each pod's ReadWriteOnce volume
#   toleration   tolerationSeconds for an unreachable node
drain:
  single-replica: {replicas: 1}
  one-node: {replicas: 2, placement: together}
  budget: {replicas: 3, placement: together, budget: 1}
  strict-budget: {replicas: 2, budget: 0}
  anti-affinity: {replicas: 3, placement: apart, budget: 1}
  full-nodes: {replicas: 6, cpu: 2, budget: 1}
  volumes-in-two-zones: {kind: StatefulSet, replicas: 2, volumes: [a, b], budget: 1}
  volumes-in-one-zone: {kind: StatefulSet, replicas: 2, volumes: [b, b], budget: 1}
node-loss:
  single-replica: {replicas: 1}
  one-node: {replicas: 2, placement: together, budget: 0, toleration: 30}
  spare-node: {replicas: 2, placement: apart}
  anti-affinity: {replicas: 3, placement: apart}
  full-nodes: {replicas: 5, cpu: 2}
  statefulset: {kind: StatefulSet, replicas: 2, volumes: [a, b]}
  zonal-volume: {replicas: 1, volumes: [b], toleration: 30}
  attached-volume: {replicas: 1, volumes: [a], toleration: 30}

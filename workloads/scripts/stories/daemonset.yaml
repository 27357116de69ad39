taints come and go:
  report: kubernetes/kubernetes 132459 42398
  nodes: 2
  steps:
  - create DaemonSet/agent:
  - patch Node/n1: {taints: [{key: busy, effect: NoSchedule}]}
  - patch Node/n1: {taints: null}
  - patch Node/n2: {taints: [{key: busy, effect: NoExecute}]}
  - patch Node/n2: {taints: null, unschedulable: true}

a surge drops a toleration:
  report: kubernetes/kubernetes 118823
  nodes: 3
  steps:
  - patch Node/n1: {taints: [{key: busy, effect: NoSchedule}]}
  - create DaemonSet/agent:
      pod: {tolerations: [{key: busy, operator: Exists}]}
      updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  - patch DaemonSet/agent: {pod: {tolerations: null}}

a node is lost before an update:
  report: kubernetes/kubernetes 73011
  nodes: 3
  steps:
  - create DaemonSet/agent: {pod: {tolerations: [{operator: Exists}]}}
  - - turn Node/n1: lost
    - sleep: 65
  - patch DaemonSet/agent: {image: v2}

a surge meets its own host port:
  steps:
  - create DaemonSet/agent:
      pod: {hostNetwork: true}
      container: {ports: [{containerPort: 9100}]}
      updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  - patch DaemonSet/agent: {image: v2}
  - patch DaemonSet/agent: {updateStrategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}}

nodes gain and lose its label and a pod fails:
  nodes: 2
  steps:
  - create DaemonSet/agent:
      pod: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: gpu, operator: Exists}]}]}}}}
  - patch Node/*: {metadata: {labels: {gpu: a}}}
  - patch Node/n1: {metadata: {labels: {gpu: null}}}
  - turn Pod/agent-*: exit-137

a chart upgrade only spells the template differently:
  steps:
  - create DaemonSet/agent: {container: {env: [{name: PROXY}]}}
  - patch DaemonSet/agent: {pod: {volumes: [], imagePullSecrets: []}, container: {resources: {limits: {}}}}
  - patch DaemonSet/agent: {pod: {hostPID: false}, container: {env: [{name: PROXY, value: ""}]}}

an update without surge meets a tainted node:
  nodes: 2
  steps:
  - patch Node/n1: {taints: [{key: busy, effect: NoSchedule}]}
  - create DaemonSet/agent: {pod: {tolerations: [{key: busy, operator: Exists}]}}
  - patch DaemonSet/agent: {pod: {tolerations: null}}

its pod and that of a StatefulSet are ready while they terminate:
  steps:
  - - create DaemonSet/agent: {pod: {terminationGracePeriodSeconds: 600}}
    - create StatefulSet/db: {pod: {terminationGracePeriodSeconds: 600}}
  - delete Pod/*:

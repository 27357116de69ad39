terminating pods count and finished ones only as objects:
  report: kubernetes/kubernetes 98656 51150
  steps:
  - create ResourceQuota/team: {hard: {pods: "2", count/pods: "5"}}
  - - create Pod/slow: {pod: {terminationGracePeriodSeconds: 600}}
    - create Pod/done: {pod: {restartPolicy: Never}}
  - - delete Pod/slow:
    - create Pod/third:
  - turn Pod/done: exit-0
  - create Pod/third:

a pod is older than the quota and gets a deadline:
  report: kubernetes/kubernetes 24352
  steps:
  - create Pod/old:
  - create ResourceQuota/team: {hard: {memory: 1Gi}}
  - - patch Pod/old: {activeDeadlineSeconds: 5000}
    - create Pod/new:
  - create LimitRange/sizes: {limits: [{type: Container, default: {memory: 256Mi}}]}
  - create Pod/new: {pod: {initContainers: [{name: proxy, image: v1, restartPolicy: Always}]}}

scopes, claims and custom objects are counted:
  steps:
  - - create PriorityClass/high: {value: 100}
    - create ResourceQuota/things: {hard: {count/pools.example.com: "1", requests.storage: 1500Mi, services.nodeports: "1"}}
    - create ResourceQuota/urgent:
        hard: {pods: "1"}
        scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [$story-high]}]}
  - - create Pool/a:
    - create Pool/b:
    - create PersistentVolumeClaim/a: {storageClassName: ""}
    - create PersistentVolumeClaim/b: {storageClassName: ""}
    - create Pod/a: {priorityClassName: $story-high}
    - create Pod/b: {priorityClassName: $story-high}
    - create Pod/c:
  - - delete Pool/a:
    - delete PersistentVolumeClaim/a:

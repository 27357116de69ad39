a named port differs between pods and some lack it:
  report: kubernetes/ingress-nginx 9141
  steps:
  - - create Pod/a: {container: {ports: [{name: http, containerPort: 8080}]}}
    - create Pod/b: {pod: {initContainers: [{name: proxy, image: v1, restartPolicy: Always, ports: [{name: http, containerPort: 9090}]}]}}
    - create Pod/c:
  - create Service/web: {ports: [{port: 80, targetPort: http, appProtocol: http}]}

the node of a pod is deleted:
  report: kubernetes/kubernetes 107927
  nodes: 2
  steps:
  - - create Pod/a: {nodeName: $story-n1}
    - create Pod/b: {nodeName: $story-n2}
  - create Service/web:
  - - delete Node/n1:
    - turn Pod/b: unready
    - sleep: 80

pods are unready, terminating and finished:
  steps:
  - - create Pod/a: {pod: {terminationGracePeriodSeconds: 600}}
    - create Pod/b: {image: unready}
    - create Pod/c: {pod: {restartPolicy: Never}}
  - - create Service/web:
    - create Service/all: {selector: {app: web}, publishNotReadyAddresses: true}
  - - delete Pod/a:
    - turn Pod/c: exit-0

traffic prefers the same zone or node:
  nodes: 2
  steps:
  - create DaemonSet/web:
  - create Service/web: {trafficDistribution: PreferClose}
  - patch Service/web: {trafficDistribution: PreferSameNode}
  - patch Service/web: {trafficDistribution: null}

an operator writes the endpoints of its leader:
  steps:
  - - create Service/db: {selector: null, ports: [{name: sql, port: 5432}]}
    - create Endpoints/db:
        metadata: {labels: {role: primary}, annotations: {leader: a}}
        subsets: [{addresses: [{ip: 192.0.2.1, hostname: a}], notReadyAddresses: [{ip: 192.0.2.2}], ports: [{name: sql, port: 5432}]}]
  - patch Endpoints/db: {metadata: {annotations: {leader: b}}, subsets: [{addresses: [{ip: 192.0.2.2}], ports: [{name: sql, port: 5432}]}]}
  - delete Service/db:

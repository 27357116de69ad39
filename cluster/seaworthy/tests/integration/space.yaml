# Objects whose deletion involves more than removing a key, each with its collection.
- [/api/v1/namespaces, {metadata: {name: doomed}}]
- [/api/v1/namespaces/doomed/resourcequotas, {metadata: {name: q}, spec: {hard: {pods: "9", services: "9"}}}]
- - /api/v1/namespaces/default/pods
  - {metadata: {name: graceful}, spec: &pod {terminationGracePeriodSeconds: 2, containers: [{name: c, image: web}]}}
- [/api/v1/namespaces/default/pods, {metadata: {name: evicted, labels: {app: guarded}}, spec: *pod}]
- - /apis/policy/v1/namespaces/default/poddisruptionbudgets
  - {metadata: {name: b}, spec: {minAvailable: 0, selector: {matchLabels: {app: guarded}}}}
- - /apis/apps/v1/namespaces/default/deployments
  - metadata: {name: foreground}
    spec: &web {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: *pod}}
- [/apis/apps/v1/namespaces/doomed/deployments, {metadata: {name: web}, spec: *web}]
- - /apis/apps/v1/namespaces/default/replicasets
  - metadata: {name: orphaning}
    spec: {selector: {matchLabels: {app: orphan}}, template: {metadata: {labels: {app: orphan}}, spec: *pod}}
- - /apis/batch/v1/namespaces/default/jobs
  - {metadata: {name: tracking}, spec: {template: {spec: {<<: *pod, restartPolicy: Never}}}}
- - /api/v1/namespaces/doomed/persistentvolumeclaims
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
- - /api/v1/namespaces/doomed/pods
  - {metadata: {name: mounting}, spec: {<<: *pod, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}
- - /api/v1/namespaces/default/services
  - {metadata: {name: held, finalizers: [example.com/a, example.com/b]}, spec: {selector: {app: web}, ports: [{port: 80}]}}
- - /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  - metadata: {name: boats.example.com}
    spec:
      group: example.com
      scope: Cluster
      names: {kind: Boat, plural: boats}
      versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
- [/apis/example.com/v1/boats, {apiVersion: example.com/v1, kind: Boat, metadata: {name: b}}]

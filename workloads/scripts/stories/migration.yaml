a Deployment comes with its pods and history, and is rolled back:
  steps:
  - create Deployment/web:
      replicas: 2
      container: {env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}], ports: [{containerPort: 80}], readinessProbe: {httpGet: {port: 80}}}
      pod: {volumes: [{name: settings, configMap: {name: settings}}, {name: scratch, emptyDir: {}}]}
  - patch Deployment/web: {image: v2}
  - - backup: [Pod, ReplicaSet, Deployment]
    - delete Deployment/web:
  - restore: [Pod]
  - restore: [ReplicaSet]
  - restore: [Deployment]
  - patch Deployment/web: {image: v1}

a StatefulSet comes with its pods and history, and is rolled back:
  steps:
  - create StatefulSet/db:
      replicas: 2
      container: {env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}], ports: [{containerPort: 80}], readinessProbe: {httpGet: {port: 80}}}
      pod: {volumes: [{name: settings, configMap: {name: settings}}, {name: scratch, emptyDir: {}}]}
  - patch StatefulSet/db: {image: v2}
  - - backup: [Pod, ControllerRevision, StatefulSet]
    - delete StatefulSet/db:
  - restore: [Pod]
  - restore: [ControllerRevision]
  - restore: [StatefulSet]
  - patch StatefulSet/db: {image: v1}

a DaemonSet comes with its pods and history, and is rolled back:
  steps:
  - create DaemonSet/agent:
      revisionHistoryLimit: 5
      container: {env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}], ports: [{containerPort: 80}], readinessProbe: {httpGet: {port: 80}}}
      pod: {volumes: [{name: settings, configMap: {name: settings}}, {name: scratch, emptyDir: {}}]}
  - patch DaemonSet/agent: {image: v2}
  - - backup: [Pod, ControllerRevision, DaemonSet]
    - delete DaemonSet/agent:
  - restore: [Pod]
  - restore: [ControllerRevision]
  - restore: [DaemonSet]
  - patch DaemonSet/agent: {image: v1}

pods come without the revisions of their sets:
  report: velero-io/velero 1949
  steps:
  - - create StatefulSet/db:
    - create DaemonSet/agent:
  - - backup: [Pod, DaemonSet, StatefulSet]
    - delete StatefulSet/db:
    - delete DaemonSet/agent:
  - restore: [Pod]
  - restore: [DaemonSet, StatefulSet]

the original manifests are applied over a restored backup:
  steps:
  - - create Deployment/web: &chart
        pod: {hostNetwork: false, tolerations: [], volumes: [{name: scratch, emptyDir: {medium: ""}}]}
        container: {env: [{name: PROXY, value: ""}], volumeMounts: [{name: scratch, mountPath: /scratch, readOnly: false, subPath: ""}]}
    - create StatefulSet/db: *chart
  - - backup: [Pod, ReplicaSet, ControllerRevision, Deployment, StatefulSet]
    - delete Deployment/web:
    - delete StatefulSet/db:
  - restore: [Pod]
  - restore: [ReplicaSet, ControllerRevision]
  - restore: [Deployment, StatefulSet]
  - - patch Deployment/web: *chart
    - patch StatefulSet/db: *chart

a revision is in the form of older versions of Kubernetes:
  steps:
  - - create ControllerRevision/db-5b7c9d6f48:
        metadata: {labels: {app: db, controller.kubernetes.io/hash: 5b7c9d6f48}}
        revision: 4
        data:
          spec:
            template:
              $patch: replace
              metadata: {creationTimestamp: null, labels: {app: db}}
              spec:
                containers:
                - {name: main, image: v1, imagePullPolicy: Always, resources: {}, terminationMessagePath: /dev/termination-log, terminationMessagePolicy: File}
                dnsPolicy: ClusterFirst
                nodeSelector: {story: $story}
                restartPolicy: Always
                schedulerName: default-scheduler
                securityContext: {}
                terminationGracePeriodSeconds: 30
    - create Pod/db-0: {hostname: db-0, subdomain: db, metadata: {labels: {app: db, controller-revision-hash: db-5b7c9d6f48, statefulset.kubernetes.io/pod-name: db-0, apps.kubernetes.io/pod-index: "0"}}}
  - create StatefulSet/db:

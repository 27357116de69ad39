# The inputs from which scripts are generated. Objects are written in the short form that scripts use.

# A script has one or two subjects.
#   objects: it creates one of each list, in this order. The name is `web` unless one is given.
#   pods:    one of these is merged into each object that has a pod spec.
#   with:    merged into each object of a kind.
#   fields:  these fields and verbs are used more often than others.
#   wait:    seconds to wait after each step, for a controller that polls.
#   only:    the only target on which it can run.
#   nodes:   it has two nodes, and often acts on them.
subjects:
- objects: [[Deployment]]
  fields: [image, replicas, paused, strategy]
- objects: [[StatefulSet]]
  fields: [image, replicas, updateStrategy]
- objects: [[DaemonSet]]
  fields: [image, updateStrategy, nodeSelector, tolerations]
  nodes: true
- objects: [[Job]]
  fields: [parallelism, completions, suspend, podFailurePolicy, turn]
- objects: [[CronJob]]
  fields: [concurrencyPolicy, suspend, schedule]
- objects: [[Pod, Pod/web-0, ReplicaSet], &controllers [Deployment, ReplicaSet, ReplicationController, StatefulSet, DaemonSet, Job]]
  fields: [labels, replicas, image]
- objects: [[Service], &workloads [Pod, Pod, Deployment, ReplicaSet, StatefulSet, DaemonSet, Job], [Pod/db, Service/db, Endpoints]]
  pods: [{}, {container: {ports: [{name: http, containerPort: 8080}]}}, {pod: {hostname: a, subdomain: web}}]
  fields: [ServiceSpec.selector, ports, targetPort, publishNotReadyAddresses]
- objects: [[PodDisruptionBudget], *controllers, [Pod/db, Pod/db, PodDisruptionBudget/db]]
  fields: [evict, replicas, minAvailable, maxUnavailable]
- objects: [[ResourceQuota], [LimitRange, ResourceQuota/db, Service, PersistentVolumeClaim, PriorityClass], *workloads, [Pod/db]]
  pods: [{}, {container: {resources: {limits: {cpu: "1", memory: 1Gi}}}}]
  fields: [hard, resources, initContainers, PodSpec.activeDeadlineSeconds]
- objects: [[StorageClass/disk], [PersistentVolume], [PersistentVolumeClaim], [Pod, Pod, Deployment, Job], [Pod/db, PersistentVolumeClaim/db, PersistentVolume/db]]
  pods: [{pod: {volumes: [{name: data, persistentVolumeClaim: {claimName: web}}]}, container: {volumeMounts: [{name: data, mountPath: /data}]}}]
  fields: [volumes, claimRef, volumeName, VolumeResourceRequirements.requests]
  nodes: true
- objects: [[PersistentVolume, StorageClass/disk], [StatefulSet]]
  with:
    StatefulSet:
      volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], storageClassName: $story-disk, resources: {requests: {storage: 1Gi}}}}]
  fields: [replicas, whenDeleted, whenScaled]
- objects: [[Deployment], [ExternalMetricValue], [HorizontalPodAutoscaler]]
  fields: [replicas, minReplicas, maxReplicas]
  wait: 17
- objects: [[PriorityClass], *workloads, [Pod/db, ReplicaSet/db], [Pod/third, PodDisruptionBudget]]
  pods:
  - {container: {resources: {requests: {cpu: "2"}}}}
  - {container: {resources: {requests: {cpu: "3"}}}}
  - {container: {resources: {requests: {cpu: "3"}}}, pod: {priorityClassName: $story-web}}
  fields: [resources, priorityClassName, nodeName]
- objects: [*workloads, [Pod/db, ReplicaSet/db], [Pod/third]]
  pods:
  - {}
  - {container: {ports: [{containerPort: 8080, hostPort: 8080}]}}
  - pod: {affinity: {podAntiAffinity: &term {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: &web {matchLabels: {app: web}}}]}}}
  - pod: {affinity: {podAffinity: *term}}
  - &spread {pod: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web}]}}
  - *spread
  fields: [affinity, nodeSelector, schedulingGates, replicas]
  nodes: true
- objects: [*workloads, [Pod/db, Pod/db, Service]]
  pods: [{}, {}, {pod: {nodeSelector: {tier: a}}}, {pod: {tolerations: [{key: a, operator: Exists}]}}]
  fields: [taints, tolerations, tolerationSeconds, nodeName]
  nodes: true
- objects: [[ConfigMap], [Secret, Pool, ServiceAccount, Service], *workloads]
  pods:
  - {}
  - pod: {volumes: [{name: data, configMap: {name: web}}, {name: keys, secret: {secretName: web, optional: true}}]}
    container: {volumeMounts: [{name: data, mountPath: /data}, {name: keys, mountPath: /keys}]}
  fields: [volumes, env, data, own]
- objects: [[Pod], [Pod/db, Job, StatefulSet], [Service, ConfigMap, NetworkPolicy]]
  fields: [image, initContainers, containers, restartPolicy, livenessProbe, readinessProbe, startupProbe, lifecycle, PodSpec.activeDeadlineSeconds]
  only: simulator

# examples: a new object starts from one of these.
# makes:    the objects that controllers create for it.
# labels:   the labels that controllers set on those objects, by kind (`every_label_that_kubernetes_sets_is_edited`).
# weight:   how often steps act on it; by default 14 for kinds with pods, and 6 for others.
# wait:     seconds that controllers may take to react when it or one of those objects ends.
kinds:
  Pod: {weight: 9, examples: [{}, {pod: {restartPolicy: Never}}, {pod: {restartPolicy: OnFailure}}]}
  Deployment:
    examples: [{replicas: 2}, {replicas: 2, strategy: {type: Recreate}}, {replicas: 3, strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 1}}}]
    makes: ["Pod/$name-*:1", Pod/$name-*, "ReplicaSet/$name-*:1"]
    labels: {Pod: [pod-template-hash], ReplicaSet: [pod-template-hash]}
  ReplicaSet: &replicas {examples: [{replicas: 2}], makes: ["Pod/$name-*:1", Pod/$name-*]}
  ReplicationController: *replicas
  StatefulSet:
    examples: [{replicas: 2}, {replicas: 3}, {replicas: 2, podManagementPolicy: Parallel}]
    makes: [Pod/$name-0, Pod/$name-1, "ControllerRevision/$name-*:1", "PersistentVolumeClaim/data-$name-*"]
    labels:
      Pod: [controller-revision-hash, statefulset.kubernetes.io/pod-name, apps.kubernetes.io/pod-index]
      ControllerRevision: [controller.kubernetes.io/hash]
  DaemonSet:
    examples: [{}, {updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}}]
    makes: ["Pod/$name-*:1", Pod/$name-*, "ControllerRevision/$name-*:1"]
    labels: {Pod: [controller-revision-hash, pod-template-generation], ControllerRevision: [controller-revision-hash]}
  Job:
    examples:
    - {parallelism: 2, backoffLimit: 1}
    - {completions: 3, parallelism: 2, backoffLimit: 2}
    - {completions: 2, backoffLimit: 2, pod: {restartPolicy: OnFailure}}
    - {completions: 3, parallelism: 2, completionMode: Indexed, backoffLimit: 2}
    - {completions: 3, parallelism: 2, completionMode: Indexed, backoffLimitPerIndex: 1}
    makes: ["Pod/$name-*:1", Pod/$name-*]
    labels:
      Pod: &job [batch.kubernetes.io/controller-uid, batch.kubernetes.io/job-name, batch.kubernetes.io/job-completion-index, controller-uid, job-name]
    wait: 22
  CronJob:
    examples: [{status: {lastScheduleTime: "2020-01-01T00:00:00Z"}, jobTemplate: {spec: {backoffLimit: 0}}}]
    makes: ["Job/$name-*:1", "Pod/$name-*:1"]
    labels: {Job: *job, Pod: *job}
  Service:
    examples: [{}, {ports: [{name: a, port: 80, targetPort: http}]}, {clusterIP: None}, {selector: null}, {type: ExternalName, externalName: a.example.com}]
    makes: [Endpoints/$name, EndpointSlice/$name-*]
    labels:
      Endpoints: [endpoints.kubernetes.io/managed-by, service.kubernetes.io/headless]
      EndpointSlice: [endpointslice.kubernetes.io/managed-by, endpoints.kubernetes.io/managed-by, kubernetes.io/service-name, service.kubernetes.io/headless]
  Endpoints: {examples: [{subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]}]}
  PodDisruptionBudget: {examples: [{minAvailable: 1}, {minAvailable: 50%}, {maxUnavailable: 1}]}
  ResourceQuota: {examples: [{hard: {pods: "3"}}, {hard: {pods: "9", services: "1", requests.storage: 2Gi}}]}
  LimitRange: {weight: 3, examples: [{limits: [{type: Container, default: {cpu: "1", memory: 1Gi}}]}]}
  PriorityClass: {weight: 1, examples: [{value: 100}]}
  StorageClass: {weight: 1, examples: [{allowVolumeExpansion: true}, {provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}]}
  PersistentVolume: {wait: 16}
  PersistentVolumeClaim: {wait: 16}
  HorizontalPodAutoscaler: {weight: 14, examples: [{maxReplicas: 4, behavior: {scaleDown: {stabilizationWindowSeconds: 0}}}]}
  ExternalMetricValue: {weight: 14, examples: [{value: "30"}]}
  Secret: {examples: [{data: {a: MQ==}}]}
  NetworkPolicy: {examples: [{podSelector: {matchLabels: {app: web}}}]}
  ConfigMap: {examples: [{data: {a: "1"}}]}

# Node agents need a probe for the mode `unready`, and the name of their CSI driver.
simulator:
  pods: {container: {readinessProbe: {exec: {command: [ready]}, failureThreshold: 1}}}
  StorageClass: {provisioner: disks.example.com}
  PersistentVolume: {csi: {driver: disks.example.com}}

# Sequences of actions on one object, each a verb and its possible values. Other steps can come between them.
# Besides the verbs of scripts there are `edit` (change a field), `revert` (undo the last edit), `own` (add an owner), `delete-owner`,
# `relabel` (set or remove a label that a controller set) and `release` (patch all objects that the pattern may have matched).
# Scripts that look for races prefer the sequences with `races`.
sequences:
- {weight: 20, actions: [[edit]]}
- {weight: 5, actions: [[edit], [revert]]}
- {weight: 1, actions: [[own]]}
- {weight: 6, kinds: [Pod, ReplicaSet, ControllerRevision, Job, Endpoints, EndpointSlice], actions: [[relabel, null, other]]}
- {weight: 1, races: true, actions: [[own], [delete-owner, null, {propagationPolicy: Foreground}, {propagationPolicy: Orphan}], [own]]}
- {weight: 1, races: true, only: simulator, actions: [[clear], [delete, {gracePeriodSeconds: 0}], [create]]}
- {weight: 1, actions: [[patch, {metadata: {ownerReferences: null}}]], kinds: [Pod, ReplicaSet, ControllerRevision, EndpointSlice]}
- weight: 4
  kinds: [Pod, ReplicaSet, ControllerRevision]
  actions:
  - [patch, {metadata: {labels: {app: null}}}, {metadata: {labels: {app: db}}}, {metadata: {labels: {tier: a}}}]
  - [patch, {metadata: {labels: {app: web, tier: null}}}]
- {weight: 3, races: true, actions: [&delete [delete, null, null, {propagationPolicy: Foreground}, {propagationPolicy: Orphan}], [create]]}
- {weight: 1, actions: [[clear, null, {propagationPolicy: Foreground}, {propagationPolicy: Orphan}], [create]]}
- weight: 3
  actions:
  - [patch, {metadata: {finalizers: [example.com/hold]}}]
  - *delete
  - [release, {metadata: {$deleteFromPrimitiveList/finalizers: [example.com/hold]}}]
  - [create]
- {weight: 3, kinds: [Deployment, ReplicaSet, ReplicationController, StatefulSet], actions: [[scale, 0, 1, 3], [scale, 1, 2, 4]]}
- {weight: 5, kinds: [Pod], actions: [[evict], [create]]}
- {weight: 10, kinds: [Pod], actions: [&exit [turn, exit-0, exit-0, exit-1, exit-2]]}
- {weight: 6, kinds: [Pod], actions: [[turn, unready, unready, crashing], [turn, ready]]}
- {weight: 5, kinds: [Pod], actions: [[delete, {gracePeriodSeconds: 600}], [delete, {gracePeriodSeconds: 0}, {gracePeriodSeconds: 1}], [create]]}
- {weight: 3, kinds: [Pod], actions: [[delete, {gracePeriodSeconds: 600}], *exit, [create]]}
- {weight: 3, races: true, kinds: [Pod], actions: [[delete, {gracePeriodSeconds: 0}], [create]]}
- {weight: 1, kinds: [Pod], actions: [[patch, {metadata: {annotations: {controller.kubernetes.io/pod-deletion-cost: "-1"}}}]]}
- weight: 1
  kinds: [Deployment, StatefulSet, Service, ConfigMap, Pool]
  actions: [[patch, {metadata: {finalizers: [example.com/hold]}}], *delete, [replace, {metadata: {finalizers: null}}], [create]]
- {weight: 40, kinds: [ExternalMetricValue], actions: [[patch, {value: "0"}, {value: "21"}, {value: "25"}, {value: "90"}]]}
- weight: 5
  kinds: [Pod]
  only: simulator
  actions: [[resize, {container: {resources: {requests: {cpu: "1"}}}}, {container: {resources: {requests: {cpu: "3"}, limits: {cpu: "3"}}}}]]
- {weight: 4, kinds: [CronJob], actions: [[status, {lastScheduleTime: "2020-01-01T00:00:00Z"}]]}
- {weight: 8, kinds: [Node], actions: [[turn, lost], [turn, ready]]}
- {weight: 6, kinds: [Node], actions: [[patch, {metadata: {labels: {tier: a}}}], [patch, {metadata: {labels: {tier: null}}}]]}
- weight: 3
  kinds: [Node]
  only: kubernetes
  actions:
  - [status, {conditions: [{type: MemoryPressure, status: "True"}]}, {allocatable: {cpu: "2"}}]
  - [status, {conditions: [{type: MemoryPressure, status: "False"}], allocatable: {cpu: "4"}}]

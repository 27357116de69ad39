# Values of fields, by `Type.field` or by `field` in any type. A repeated value is more likely.
# Booleans, enumerations, numbers, lists and objects need no pool: the schema is enough. Other fields are set only if they have one.
# `Seconds` applies to all fields whose names end so.
both:
  skip: [
    apiVersion, kind, status, managedFields, generation, deletionGracePeriodSeconds, ownerReferences,
    # These affect only real containers.
    dnsConfig, dnsPolicy, hostIPC, hostPID, hostUsers, securityContext, setHostnameAsFQDN, shareProcessNamespace, stdin, stdinOnce, tty,
    terminationMessagePolicy, enableServiceLinks, stopSignal, scheme, mountPropagation,
    # The server would refuse most values, for reasons that validation alone does not see.
    priority, PodSpec.preemptionPolicy, ephemeralContainers, nodePort, healthCheckNodePort, ipFamilies, ipFamilyPolicy, manualSelector,
    # These would cut an object off from all others.
    JobSpec.selector, csi, azureDisk, glusterfs, flocker, storageos, fc, hostPath, scaleTargetRef, metrics, targetRef,
  ]
  values:
    labels: &labels [{app: web}, {app: db}, {app: web, tier: a}, {app: db, tier: a}]
    annotations: [{note: a}, {note: b}]
    matchLabels: &selectors [{app: web}, {app: web}, {app: db}, {tier: a}]
    LabelSelector.matchExpressions:
    - [{key: app, operator: In, values: [web, db]}]
    - [{key: app, operator: NotIn, values: [db]}]
    - [{key: tier, operator: DoesNotExist}]
    replicas: [0, 1, 2, 3, 3, 4]

    image: [v1, v2, v2, v3, v3, unready, missing, crashing]
    PodSpec.terminationGracePeriodSeconds: [0, 30, 600, 600]
    Container.resources: &resources
    - {requests: {cpu: "1"}}
    - {requests: {cpu: "2"}}
    - {requests: {cpu: "3"}}
    - {requests: {cpu: "5"}}
    - {requests: {memory: 3Gi}, limits: {memory: 5Gi}}
    - {limits: {cpu: "2", memory: 1Gi}}
    PodSpec.resources: *resources
    Container.ports:
    - [{name: http, containerPort: 8080}]
    - [{name: http, containerPort: 9090}]
    - [{name: http, containerPort: 8080, hostPort: 8080}]
    - [{containerPort: 8080, hostPort: 8080, protocol: UDP}]
    initContainers:
    - [{name: side, image: v1, restartPolicy: Always, resources: {requests: {cpu: "1"}}, ports: [{name: http, containerPort: 7070, hostPort: 8080}]}]
    - [{name: init, image: v1, resources: {requests: {cpu: "3"}}}]
    volumes:
    - &claim [{name: data, persistentVolumeClaim: {claimName: web}}]
    - &ephemeral
      - name: data
        ephemeral: {volumeClaimTemplate: {spec: &request {accessModes: [ReadWriteOnce], storageClassName: $story-disk, resources: {requests: {storage: 1Gi}}}}}
    - &config [{name: data, configMap: {name: web}}]
    hostname: [a, b]
    subdomain: [web, db]
    serviceAccountName: [web]
    PodSchedulingGate.name: [example.com/gate]

    nodeName: [$story-n1, $story-n1, $story-n2]
    nodeSelector: [{story: $story, tier: a}, {story: $story, topology.kubernetes.io/zone: z2}, {story: $story}]
    priorityClassName: [$story-web]
    PriorityClass.value: [-1, 100]
    topologyKey: [kubernetes.io/hostname, topology.kubernetes.io/zone, tier]
    labelSelector: [{matchLabels: {app: web}}, {matchLabels: {app: web}}, {matchLabels: {app: db}}, {}]
    matchLabelKeys: [[pod-template-hash], [tier]]
    mismatchLabelKeys: [[tier]]
    NodeSelectorTerm.matchExpressions:
    - [{key: topology.kubernetes.io/zone, operator: In, values: [z2]}]
    - [{key: topology.kubernetes.io/zone, operator: NotIn, values: [z2]}]
    - [{key: tier, operator: Exists}]
    - [{key: tier, operator: DoesNotExist}]
    Taint.key: [a, a, b]
    Toleration.key: [a, a, b, node.kubernetes.io/unschedulable, node.kubernetes.io/unreachable]
    Taint.effect: [NoSchedule, NoExecute]
    Taint.value: [x]
    Toleration.value: [x]

    whenDeleted: [Delete, Delete, Retain]
    whenScaled: [Delete, Delete, Retain]
    volumeClaimTemplates: [[{metadata: {name: data}, spec: *request}]]
    succeededIndexes: ["0", "1", 0-1]
    PodFailurePolicyOnExitCodesRequirement.values: [[1], [2], [1, 143]]
    onPodConditions: [[{type: DisruptionTarget}]]
    timeZone: [UTC, Asia/Tokyo]
    selectPolicy: [Max, Min, Disabled]
    HPAScalingPolicy.type: [Pods, Percent]

    ServiceSpec.selector: *selectors
    ServiceSpec.type: [ClusterIP, NodePort]
    ServicePort.name: [a, b]
    EndpointPort.name: [a, b]
    port: [80, 81]
    targetPort: [http, http, 8080]
    appProtocol: [http]
    clusterIP: [None]
    trafficDistribution: [PreferClose, PreferSameNode]
    EndpointAddress.ip: [192.0.2.1, 192.0.2.2]

    accessModes: [[ReadWriteOnce], [ReadWriteOncePod], [ReadWriteMany], [ReadWriteOnce, ReadWriteMany]]
    capacity: &sizes [{storage: 1Gi}, {storage: 2Gi}, {storage: 3Gi}]
    VolumeResourceRequirements.requests: *sizes
    volumeName: [$story-web, $story-db]
    claimRef: [{namespace: $story, name: web}, {namespace: $story, name: db}]
    persistentVolumeReclaimPolicy: [Retain, Delete]

    hard:
    - {pods: "1"}
    - {pods: "3", count/pods: "4"}
    - {requests.cpu: "3"}
    - {pods: "9", limits.memory: 6Gi}
    - {services: "1", services.nodeports: "1", count/replicasets.apps: "1"}
    - {persistentvolumeclaims: "2", requests.storage: 2Gi}
    ScopedResourceSelectorRequirement.values: [[$story-web]]
    LimitRangeItem.type: [Container, Pod]
    default: &amounts [{cpu: "1"}, {cpu: "2"}, {memory: 1Gi}]
    defaultRequest: *amounts
    max: *amounts
    min: *amounts
    Secret.data: [{a: MQ==}, {a: Mg==}]
    ConfigMap.data: [{a: "1"}, {a: "2"}, {b: "1"}]

kubernetes:
  skip: [
    # These reach the scripts that share the cluster.
    globalDefault, namespaceSelector, nodeAffinityPolicy,
    # Kubernetes 1.34 drops this one.
    RollingUpdateStatefulSetStrategy.maxUnavailable,
    # The stand-in for the kubelet ignores these.
    livenessProbe, readinessProbe, startupProbe, lifecycle, imagePullPolicy, envFrom, hostNetwork,
  ]
  values:
    # A timer expires at once or never, so that the result does not depend on the speed of the machine.
    Seconds: [0, 3600]
    progressDeadlineSeconds: [7200]
    # The pod of an absent node is collected after about a minute.
    nodeName: [$story-n1]

simulator:
  skip: []
  values:
    Seconds: [0, 1, 10, 60, 600]
    schedule: ["*/5 * * * *", "*/10 * * * *", "@yearly"]
    ServiceSpec.type: [ClusterIP, NodePort, LoadBalancer]
    Container.name: [second]
    initContainers:
    - [{name: init, image: exit-0}]
    - [{name: init, image: exit-1}]
    - [{name: side, image: v1, restartPolicy: Always, resources: {requests: {cpu: "1"}}}]
    - [{name: side, image: v2, restartPolicy: Always}, {name: init, image: exit-0, resources: {requests: {cpu: "3"}}}]
    volumes: [*claim, *ephemeral, *config, [{name: data, emptyDir: {}}]]
    volumeMounts: [[{name: data, mountPath: /data}]]
    env: [[{name: A, valueFrom: {configMapKeyRef: {name: web, key: a}}}], [{name: A, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]]
    ConfigMapEnvSource.name: [web]
    ExecAction.command: [["true"], ["true"], ["false"], [sleep, "5"]]
    conditionType: [example.com/gate]
    resizePolicy: [[{resourceName: cpu, restartPolicy: RestartContainer}]]
    Container.restartPolicy: [Never, OnFailure, Always]
    restartPolicyRules: [[{action: Restart, exitCodes: {operator: In, values: [2]}}]]

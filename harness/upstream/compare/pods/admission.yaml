# Pods that the node admits or refuses.
admit-scheduling-fields:
  objects: {/apis/scheduling.k8s.io/v1/priorityclasses: {value: 7, preemptionPolicy: Never}}
  spec:
    os: {name: linux}
    priorityClassName: admit-scheduling-fields
    schedulerName: other
    nodeSelector: {kubernetes.io/hostname: node}
    tolerations: [{operator: Exists}]
    topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
admit-node-selector:
  spec: {nodeSelector: {zone: other}}
admit-affinity:
  spec:
    affinity:
      nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: Exists}]}]}}
admit-os:
  spec: {os: {name: windows}}
admit-os-label:
  metadata: {labels: {kubernetes.io/os: windows}}
admit-cpu:
  main: {resources: {requests: {cpu: 9000}}}
admit-storage:
  main: {resources: {requests: {ephemeral-storage: 1Pi}}}
admit-huge-pages:
  main: {resources: {limits: {memory: 64Mi, hugepages-2Mi: 1Ti}}}
admit-unknown-resource:
  main: {resources: {limits: {example.test/thing: 1}}}
admit-unsafe-sysctl:
  spec: {securityContext: {sysctls: [{name: net.core.somaxconn, value: "100"}]}}
admit-strict-groups:
  main: {image: images.test/app:1, run: id}
  spec: {securityContext: {supplementalGroupsPolicy: Strict}}
admit-apparmor:
  main: {securityContext: {appArmorProfile: {type: RuntimeDefault}}}
admit-apparmor-unconfined:
  spec: {securityContext: {appArmorProfile: {type: Unconfined}}}
admit-runtime-class:
  objects: {/apis/node.k8s.io/v1/runtimeclasses: {handler: runc, overhead: {podFixed: {memory: 10Mi}}}}
  spec: {runtimeClassName: admit-runtime-class}
admit-unknown-handler:
  objects: {/apis/node.k8s.io/v1/runtimeclasses: {handler: nope}}
  spec: {runtimeClassName: admit-unknown-handler}
  steps: [until: FailedCreatePodSandBox]
admit-user-namespace:
  main: {securityContext: {procMount: Unmasked}}
  spec: {hostUsers: false}
  steps: [until: event Warning|phase=Succeeded]

a target at zero is left alone:
  report: kubernetes/kubernetes 110278
  steps:
  - - create Deployment/web: {replicas: 0}
    - create ExternalMetricValue/a: {value: "30"}
  - - create HorizontalPodAutoscaler/web: {minReplicas: 2}
    - sleep: 17
  - - patch Deployment/web: {replicas: 3}
    - sleep: 17

a missing metric allows growth and forbids shrinking:
  report: kubernetes/kubernetes 99394 61007
  steps:
  - - create Deployment/web: {replicas: 2}
    - create ExternalMetricValue/a: {value: "40"}
  - - create HorizontalPodAutoscaler/web:
        behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
        metrics:
        - {type: External, external: {metric: {name: queue}, target: {type: AverageValue, averageValue: "10"}}}
        - {type: External, external: {metric: {name: absent}, target: {type: Value, value: "10"}}}
    - sleep: 33
  - - patch ExternalMetricValue/a: {value: "1"}
    - sleep: 17

no load leads to the minimum:
  report: kubernetes/kubernetes 49028 49256
  steps:
  - - create Deployment/web: {replicas: 5}
    - create ExternalMetricValue/a: {value: "0"}
  - - create HorizontalPodAutoscaler/web: {minReplicas: 2, behavior: {scaleDown: {stabilizationWindowSeconds: 0}}}
    - sleep: 33

bounds hold although scaling down is disabled:
  report: kubernetes/kubernetes 110034
  steps:
  - - create Deployment/web: {replicas: 5}
    - create ExternalMetricValue/a: {value: "10"}
  - - create HorizontalPodAutoscaler/web: {maxReplicas: 3, behavior: {scaleDown: {selectPolicy: Disabled}}}
    - sleep: 33

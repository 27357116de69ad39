apiVersion: audit.k8s.io/v1
kind: Policy
metadata:
  name: every-field
omitManagedFields: true
rules:
  - level: None
    users: [bob]
    verbs: [list]
    resources:
      - group: "" # core
        resources: [endpoints, services]
  - level: None
    userGroups: ["system:authenticated"]
    nonResourceURLs: ["/api*", /version]
  - level: Metadata
    resources:
      - resources: [secrets, serviceaccounts/token]
      - group: admissionregistration.k8s.io
  - level: RequestResponse
    omitStages: &quiet [RequestReceived]
    omitManagedFields: false
    resources:
      - resources: [configmaps]
        resourceNames: [managed]
  - level: Request
    omitStages: *quiet
    resources:
      - resources: ["pods/*"]
      - group: apps
        resources: ["*/scale"]
  - level: Metadata
    omitStages: *quiet
    namespaces: [""]
  - level: RequestResponse
    omitStages: *quiet

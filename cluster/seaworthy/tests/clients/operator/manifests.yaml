# The objects that the Site operator needs. install.sh fills in the port and CA bundle of its webhooks.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.operator.example.com}
spec:
  group: operator.example.com
  scope: Namespaced
  names: {kind: Site, plural: sites}
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.ready}
      additionalPrinterColumns:
        - {name: Ready, type: integer, jsonPath: .status.ready}
        - {name: Operator, type: string, jsonPath: .status.operator}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [image]
              properties: {image: {type: string}, replicas: {type: integer, default: 1}}
            status:
              type: object
              properties: {ready: {type: integer}, operator: {type: string}}
---
apiVersion: v1
kind: Namespace
metadata: {name: operator}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: sites, namespace: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: sites}
rules:
  - {apiGroups: [operator.example.com], resources: [sites], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [operator.example.com], resources: [sites/status, sites/finalizers], verbs: [update, patch]}
  - {apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, create, patch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: sites}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sites}
subjects: [{kind: ServiceAccount, name: sites, namespace: operator}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: sites}
webhooks:
  - name: default.operator.example.com
    clientConfig: {url: "https://127.0.0.1:PORT/default", caBundle: AUTHORITY}
    rules: [{operations: [CREATE, UPDATE], apiGroups: [operator.example.com], apiVersions: [v1], resources: [sites]}]
    sideEffects: None
    admissionReviewVersions: [v1]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: sites}
webhooks:
  - name: validate.operator.example.com
    clientConfig: {url: "https://127.0.0.1:PORT/validate", caBundle: AUTHORITY}
    rules: [{operations: [CREATE, UPDATE], apiGroups: [operator.example.com], apiVersions: [v1], resources: [sites]}]
    sideEffects: None
    admissionReviewVersions: [v1]

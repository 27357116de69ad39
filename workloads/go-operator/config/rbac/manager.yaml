apiVersion: v1
kind: Namespace
metadata:
  name: database-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: manager
  namespace: database-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: database-manager
rules:
  - {apiGroups: [sea.example], resources: [databases], verbs: [get, list, watch, update]}
  - {apiGroups: [sea.example], resources: [databases/status, databases/finalizers], verbs: [update]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list, watch, create, patch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [list, watch, create]}
  - {apiGroups: [""], resources: [configmaps, services], verbs: [get, list, watch, create, patch]}
  - {apiGroups: [""], resources: [secrets], verbs: [list, watch, create]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [deletecollection]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [get, create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: database-manager
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: database-manager}
subjects:
  - {kind: ServiceAccount, name: manager, namespace: database-system}

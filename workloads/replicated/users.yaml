# The users' steps during a trial. They create, scale and delete several objects.
- at: 1s
  create: {apiVersion: v1, kind: ConfigMap, metadata: {name: a, labels: {app: replicated}}, data: {replicas: "2"}}
- at: 2s
  create: {apiVersion: v1, kind: ConfigMap, metadata: {name: b, labels: {app: replicated}}, data: {replicas: "1"}}
- at: 12s
  patch: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {replicas: "3"}}
- at: 14s
  patch: {apiVersion: v1, kind: ConfigMap, metadata: {name: b}, data: {replicas: "2"}}
- at: 25s
  delete: {apiVersion: v1, kind: ConfigMap, metadata: {name: b}}
- at: 27s
  create: {apiVersion: v1, kind: ConfigMap, metadata: {name: c, labels: {app: replicated}}, data: {replicas: "1"}}
- at: 40s
  patch: {apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {replicas: "4"}}
- at: 45s
  delete: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}
- at: 50s
  create: {apiVersion: v1, kind: ConfigMap, metadata: {name: d, labels: {app: replicated}}, data: {replicas: "1"}}

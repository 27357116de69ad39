# Reusing a name lets a stale list show the previous Database.
- create: {apiVersion: sea.example/v1, kind: Database, metadata: {name: orders}, spec: {replicas: 1}}
- delete: {apiVersion: sea.example/v1, kind: Database, metadata: {name: orders}}
- create: {apiVersion: sea.example/v1, kind: Database, metadata: {name: orders}, spec: {replicas: 1}}
- patch: {apiVersion: sea.example/v1, kind: Database, metadata: {name: orders}, spec: {logLevel: debug}}
# The operator can see these two changes as one.
- patch: {apiVersion: sea.example/v1, kind: Database, metadata: {name: orders}, spec: {replicas: 2}}
- patch: {apiVersion: sea.example/v1, kind: Database, metadata: {name: orders}, spec: {replicas: 3}}

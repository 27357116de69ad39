apiVersion: sea.example/v1
kind: Database
metadata:
  name: orders
spec:
  replicas: 1
  logLevel: info

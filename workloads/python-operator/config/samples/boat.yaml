apiVersion: sea.example/v1
kind: Boat
metadata:
  name: dinghy
spec:
  replicas: 1

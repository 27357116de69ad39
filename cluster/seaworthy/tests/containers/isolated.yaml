apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: blue}
---
apiVersion: v1
kind: Pod
metadata: {name: users}
spec:
  hostUsers: false
  terminationGracePeriodSeconds: 1
  volumes:
  - {name: scratch, emptyDir: {}}
  - {name: settings, configMap: {name: settings, defaultMode: 0400}}
  containers:
  - name: main
    image: busybox:1
    command: [sleep, "1000"]
    volumeMounts: [{name: scratch, mountPath: /scratch}, {name: settings, mountPath: /settings}]
---
apiVersion: v1
kind: Pod
metadata: {name: image}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: tools, image: {reference: "alpine/socat:1"}}]
  containers:
  - name: main
    image: busybox:1
    command: [sleep, "1000"]
    volumeMounts: [{name: tools, mountPath: /tools}]

# A pod that can run its node's programs where busybox is not enough: `chroot /node curl`.
apiVersion: v1
kind: Pod
metadata: {name: client, labels: {app: client}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 0
  volumes: [{name: node, hostPath: {path: /}}]
  containers:
    - name: client
      image: busybox:1
      command: [sleep, "100000"]
      volumeMounts: [{name: node, mountPath: /node, readOnly: true}]

# Calls the Service continuously with the node's curl. Uppercase words are placeholders.
apiVersion: v1
kind: Pod
metadata: {name: caller}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 0
  volumes: [{name: node, hostPath: {path: /}}]
  containers:
    - name: caller
      image: busybox:1
      command: [chroot, /node, /bin/sh, SCRIPT, "http://SERVICE/"]
      volumeMounts: [{name: node, mountPath: /node, readOnly: true}]

apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: nfs}
provisioner: nfs.seaworthy.dev
parameters: {server: files, share: EXPORT}
mountOptions: [nfsvers=4.1]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {storageClassName: nfs, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000}
  containers:
    - name: main
      image: busybox:1
      command: [sleep, "1000"]
      volumeMounts: [{name: claimed, mountPath: /claimed}, {name: export, mountPath: /export}]
  volumes:
    - {name: claimed, persistentVolumeClaim: {claimName: shared}}
    - {name: export, nfs: {server: files, path: EXPORT, readOnly: true}}

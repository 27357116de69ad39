apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: disks.example.com}
spec:
  podInfoOnMount: true
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent, Ephemeral]
  tokenRequests: [{audience: disks}]
  nodeAllocatableUpdatePeriodSeconds: 10
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disks}
provisioner: disks.example.com
allowVolumeExpansion: true
---
apiVersion: v1
kind: Secret
metadata: {name: disks}
stringData: {password: open}
---
# Each pod keeps adding its UID to a file, in which the lines of two pods that run at once would alternate.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, fsGroup: 2000}
      tolerations: [{key: test, operator: Exists}]
      nodeSelector: {disks.example.com/rack: one}
      containers:
        - name: main
          image: busybox:1
          command: [sh, -c, "while echo $POD >>/data/writers; do sleep 0.2; done"]
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
          volumeMounts: [{name: data, mountPath: /data}, {name: inline, mountPath: /inline}]
      volumes:
        - name: inline
          csi: {driver: disks.example.com, volumeAttributes: {greeting: hello}, nodePublishSecretRef: {name: disks}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: disks, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}

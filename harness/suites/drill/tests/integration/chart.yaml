# Features of real charts that hollow containers do not have by themselves.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: data}
spec:
  replicas: 2
  minReadySeconds: 20
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: gp3, accessModes: [ReadWriteOncePod], resources: {requests: {storage: 1Gi}}}
    - metadata: {name: raw}
      spec: {volumeMode: Block, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      serviceAccountName: db
      securityContext:
        runAsNonRoot: true
        fsGroup: 1001
        sysctls: [{name: net.core.somaxconn, value: "4096"}]
        seccompProfile: {type: Localhost, localhostProfile: db.json}
        appArmorProfile: {type: Localhost, localhostProfile: db}
      initContainers:
        - {name: chown, image: busybox, command: ["false"], securityContext: {runAsUser: 0, runAsNonRoot: false}}
        - {name: proxy, image: envoy, restartPolicy: Always, startupProbe: {grpc: {port: 15021}}}
      containers:
        - name: db
          image: db
          imagePullPolicy: Never
          envFrom: [{secretRef: {name: absent}}]
          resources: {limits: {memory: 1Gi, hugepages-2Mi: 64Mi, nvidia.com/gpu: 1}}
          livenessProbe: {httpGet: {scheme: HTTPS, port: undeclared}}
          readinessProbe: {exec: {command: [pg_isready, -q]}, initialDelaySeconds: 100}
          lifecycle: {postStart: {httpGet: {port: 1}}, preStop: {exec: {command: [sh, -c, sleep 15]}}}
          volumeDevices: [{name: raw, devicePath: /dev/raw}]
          volumeMounts:
            - {name: data, mountPath: /data, subPathExpr: $(POD)}
            - {name: scratch, mountPath: /scratch}
            - {name: keys, mountPath: /keys}
      volumes:
        - {name: keys, csi: {driver: secrets-store.csi.k8s.io}}
        - name: scratch
          ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: exporter}
spec:
  selector: {matchLabels: {app: exporter}}
  template:
    metadata: {labels: {app: exporter}}
    spec:
      hostNetwork: true
      hostPID: true
      priorityClassName: system-node-critical
      volumes: [{name: root, hostPath: {path: /, type: Directory}}]
      containers:
        - name: exporter
          image: exporter
          ports: [{containerPort: 9100}]
          securityContext: {privileged: true}
          volumeMounts: [{name: root, mountPath: /host, mountPropagation: Bidirectional}]

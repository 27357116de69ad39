---
# Source: shop/crds/backup.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: backups.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Backup, plural: backups}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]

---
# Source: shop/templates/web.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}
---
# Source: shop/templates/web.yaml
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  config.yaml: |
    ---
    password: hunter2

---
# Source: shop/templates/db.yaml
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}
---
# Source: shop/templates/web.yaml
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http}]}
---
# Source: shop/templates/web.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  annotations:
  labels: &labels
    app: web
spec:
  selector:
    matchLabels: *labels
  template:
    metadata:
      annotations: {checksum/config: hunter2}
      labels:
        <<: *labels
        release: shop
    spec:
      serviceAccountName: web
      priorityClassName: high
      runtimeClassName: sandbox
      containers:
      - name: web
        image: example.com/web:1
        command: [web, hunter2]
        args: [--password=hunter2]
        ports: [{name: http, containerPort: 8080}]
        resources: {requests: {cpu: 0.5, memory: 256Mi}}
        env:
        - {name: TOKEN, value: hunter2}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
        - {name: CONFIG, valueFrom: {configMapKeyRef: {name: web, key: config.yaml}}}
        envFrom: [{configMapRef: {name: flags}}]
        readinessProbe:
          httpGet: {port: http, path: "/?token=hunter2", httpHeaders: [{name: Authorization, value: hunter2}]}
        lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
      volumes:
      - {name: tls, secret: {secretName: tls, items: [{key: tls.crt, path: crt}]}}
      - {name: vault, csi: {driver: vault.example.com, volumeAttributes: {token: hunter2}}}
---
# Source: shop/templates/web.yaml
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {minReplicas: 2, maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
---
# Source: shop/templates/db.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: example.com/db:1
        readinessProbe: {exec: {command: [ping, -p, hunter2]}}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
# Source: shop/templates/extras.yaml
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.shop.example.com}
spec: {group: shop.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {name: web, namespace: shop}}
---
# Source: shop/templates/extras.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: shop}
webhooks:
- name: pods.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: web, namespace: shop}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
---
# Source: shop/templates/extras.yaml
# Disabled in the values.
---
# Source: shop/templates/extras.yaml
apiVersion: example.com/v1
kind: Backup
metadata: {name: nightly}
---
# Source: shop/templates/db.yaml
apiVersion: v1
kind: Secret
metadata:
  name: db
  annotations: {helm.sh/hook: pre-install}
stringData: {password: hunter2}

---
# Source: shop/templates/extras.yaml
apiVersion: v1
kind: Pod
metadata:
  name: test-connection
  annotations: {helm.sh/hook: test}
spec: {restartPolicy: Never, containers: [{name: wget, image: busybox}]}

---
# Source: shop/templates/extras.yaml
apiVersion: batch/v1
kind: Job
metadata:
  generateName: migrate-
  annotations: {helm.sh/hook: pre-upgrade}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: migrate, image: example.com/db:1}]}}}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.example.com
spec:
  group: example.com
  names:
    kind: Backup
    plural: backups
  scope: Namespaced
  versions:
  - name: v1
    schema:
      openAPIV3Schema:
        type: object
    served: true
    storage: true
---
apiVersion: v1
data:
  A: "1"
kind: ConfigMap
metadata:
  name: flags-89g4tffbfk
  namespace: shop
---
apiVersion: v1
data:
  config.yaml: |
    ---
    password: hunter2
kind: ConfigMap
metadata:
  name: web
  namespace: shop
---
apiVersion: v1
kind: Secret
metadata:
  annotations:
    helm.sh/hook: pre-install
  name: db
  namespace: shop
stringData:
  password: hunter2
---
apiVersion: v1
kind: Service
metadata:
  name: db
  namespace: shop
spec:
  clusterIP: None
  ports:
  - port: 5432
  selector:
    app: db
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: shop
spec:
  ports:
  - port: 80
    targetPort: http
  selector:
    app: web
  type: NodePort
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app: web
  name: web
  namespace: shop
spec:
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      annotations:
        checksum/config: hunter2
      labels:
        app: web
        release: shop
    spec:
      containers:
      - args:
        - --password=hunter2
        command:
        - web
        - hunter2
        env:
        - name: TOKEN
          value: hunter2
        - name: PASSWORD
          valueFrom:
            secretKeyRef:
              key: password
              name: db
        - name: COLOUR
          valueFrom:
            configMapKeyRef:
              key: colour
              name: web
        envFrom:
        - configMapRef:
            name: flags-89g4tffbfk
        image: example.com/web:1
        lifecycle:
          preStop:
            exec:
              command:
              - sleep
              - "5"
        name: web
        ports:
        - containerPort: 8080
          name: http
        readinessProbe:
          httpGet:
            httpHeaders:
            - name: Authorization
              value: hunter2
            path: /?token=hunter2
            port: http
        resources:
          requests:
            cpu: 0.5
            memory: 256Mi
      priorityClassName: high
      runtimeClassName: sandbox
      serviceAccountName: web
      volumes:
      - name: tls
        secret:
          items:
          - key: tls.crt
            path: crt
          secretName: tls
      - csi:
          driver: vault.example.com
          volumeAttributes:
            token: hunter2
        name: vault
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
  namespace: shop
spec:
  selector:
    matchLabels:
      app: db
  serviceName: db
  template:
    metadata:
      labels:
        app: db
    spec:
      containers:
      - image: example.com/db:1
        name: db
        readinessProbe:
          exec:
            command:
            - ping
            - -p
            - hunter2
        volumeMounts:
        - mountPath: /data
          name: data
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
      storageClassName: fast
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
  namespace: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: web
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1.shop.example.com
spec:
  group: shop.example.com
  groupPriorityMinimum: 1
  service:
    name: web
    namespace: shop
  version: v1
  versionPriority: 1
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: web
  namespace: shop
spec:
  maxReplicas: 5
  minReplicas: 2
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: web
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    helm.sh/hook: pre-upgrade
  name: migrate
  namespace: shop
spec:
  template:
    spec:
      containers:
      - image: example.com/db:1
        name: migrate
      restartPolicy: Never
---
apiVersion: example.com/v1
kind: Backup
metadata:
  name: nightly
  namespace: shop
---
apiVersion: v1
kind: Pod
metadata:
  annotations:
    helm.sh/hook: test
  name: test-connection
  namespace: shop
spec:
  containers:
  - image: busybox
    name: wget
  restartPolicy: Never
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: shop
webhooks:
- admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: web
      namespace: shop
  name: pods.example.com
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    operations:
    - CREATE
    resources:
    - pods
  sideEffects: None

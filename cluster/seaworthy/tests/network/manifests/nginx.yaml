# A typical zero-downtime Deployment: a pod receives traffic only when it is ready, and keeps serving until its
# termination has propagated. nginx keeps client connections open.
apiVersion: v1
kind: ConfigMap
metadata: {name: nginx}
data:
  default.conf: |
    server {
      listen 80;
      location / {
        return 200 "$hostname\n";
      }
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector: {matchLabels: {app: web}}
  template:
    # Drains choose pods by this label. NAMESPACE is replaced by that of the test.
    metadata: {labels: {app: web, site: NAMESPACE}}
    spec:
      terminationGracePeriodSeconds: 15
      # Nodes that the test has added.
      tolerations: [{key: test, value: NAMESPACE}]
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: web}}
      volumes: [{name: settings, configMap: {name: nginx}}]
      containers:
        - name: nginx
          image: nginx:1
          ports: [{name: http, containerPort: 80}]
          readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
          lifecycle:
            preStop: {exec: {command: [sh, -c, "sleep 3; nginx -s quit; sleep 1"]}}
          volumeMounts: [{name: settings, mountPath: /etc/nginx/conf.d}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  minAvailable: 2
  selector: {matchLabels: {app: web}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - host: NAMESPACE.example.org
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]

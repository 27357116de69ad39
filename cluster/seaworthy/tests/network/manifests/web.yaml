# A Service with a pod on each node. Each pod responds with its name, and at /cgi-bin/asked-by with the client's
# address.
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: http, port: 80}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  start: |
    mkdir -p /www/cgi-bin
    hostname >/www/index.html
    printf '#!/bin/sh\nprintf "Content-Type: text/plain\\r\\n\\r\\n"; echo "$REMOTE_ADDR"\n' >/www/cgi-bin/asked-by
    chmod +x /www/cgi-bin/asked-by
    exec httpd -f -p 80 -h /www
---
apiVersion: v1
kind: Pod
metadata: {name: web-1, labels: {app: web, number: "1"}}
spec:
  nodeName: n1
  terminationGracePeriodSeconds: 0
  volumes: [{name: web, configMap: {name: web}}]
  containers:
    - name: web
      image: busybox:1
      command: [sh, /web/start]
      ports: [{name: http, containerPort: 80}]
      readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
      volumeMounts: [{name: web, mountPath: /web}]
---
apiVersion: v1
kind: Pod
metadata: {name: web-2, labels: {app: web, number: "2"}}
spec:
  nodeName: n2
  terminationGracePeriodSeconds: 0
  volumes: [{name: web, configMap: {name: web}}]
  containers:
    - name: web
      image: busybox:1
      command: [sh, /web/start]
      ports: [{name: http, containerPort: 80}]
      readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
      volumeMounts: [{name: web, mountPath: /web}]
---
apiVersion: v1
kind: Pod
metadata: {name: web-3, labels: {app: web, number: "3"}}
spec:
  nodeName: n3
  terminationGracePeriodSeconds: 0
  volumes: [{name: web, configMap: {name: web}}]
  containers:
    - name: web
      image: busybox:1
      command: [sh, /web/start]
      ports: [{name: http, containerPort: 80}]
      readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
      volumeMounts: [{name: web, mountPath: /web}]

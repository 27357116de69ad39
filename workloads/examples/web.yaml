# A web application behind a reverse proxy in the same pod. Only the proxy is reachable from outside; the application
# listens on the pod's loopback interface.
apiVersion: v1
kind: ConfigMap
metadata:
  name: web
data:
  nginx.conf: |
    events {}
    http {
      access_log /dev/stdout;
      server {
        listen 8080;
        location / {
          proxy_pass http://127.0.0.1:9000/cgi-bin/;
          proxy_set_header X-Forwarded-For $remote_addr;
        }
        location = /healthz {
          return 200 "ok\n";
        }
      }
    }
  hello: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n'
    echo "Hello from $POD_NAME, version $VERSION; asked by $HTTP_X_FORWARDED_FOR"
---
apiVersion: v1
kind: Pod
metadata:
  name: web
  labels:
    app: web
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: proxy
      configMap:
        name: web
        items:
          - key: nginx.conf
            path: nginx.conf
    - name: application
      configMap:
        name: web
        defaultMode: 0755
        items:
          - key: hello
            path: cgi-bin/hello
    - name: scratch
      emptyDir:
        medium: Memory
  containers:
    - name: proxy
      image: nginx:1
      command: [nginx, -c, /etc/proxy/nginx.conf, -g, "daemon off; error_log /dev/stderr; pid /tmp/nginx.pid;"]
      ports:
        - name: http
          containerPort: 8080
      readinessProbe:
        httpGet:
          path: /hello
          port: http
        periodSeconds: 1
      livenessProbe:
        httpGet:
          path: /healthz
          port: http
      lifecycle:
        preStop:
          exec:
            command: [nginx, -c, /etc/proxy/nginx.conf, -g, "pid /tmp/nginx.pid;", -s, quit]
      volumeMounts:
        - name: proxy
          mountPath: /etc/proxy
        - name: scratch
          mountPath: /tmp
    - name: application
      image: busybox:1
      command: [httpd, -f, -p, "127.0.0.1:9000", -h, /www]
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: VERSION
          value: "1"
      resources:
        requests:
          cpu: 50m
          memory: 16Mi
        limits:
          memory: 64Mi
      volumeMounts:
        - name: application
          mountPath: /www

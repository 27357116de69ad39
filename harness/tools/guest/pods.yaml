# Pods for node.sh: one that stays within its limits, and one that exceeds its memory limit.
apiVersion: v1
kind: Pod
metadata:
  name: web
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: web
      image: busybox:1
      command: [httpd, -f, -p, "8080"]
      readinessProbe:
        tcpSocket: { port: 8080 }
      resources:
        limits: { cpu: 500m, memory: 64Mi }
---
apiVersion: v1
kind: Pod
metadata:
  name: hungry
spec:
  restartPolicy: Never
  containers:
    - name: hungry
      image: busybox:1
      command: [sh, -c, "head -c 100m /dev/zero | tail -c 90m"]
      resources:
        limits: { memory: 32Mi }

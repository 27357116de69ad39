# A scraper that sends its data to a collector over a Unix socket in a shared volume. The collector is a sidecar: it
# starts before the scraper and stops after it.
apiVersion: v1
kind: Pod
metadata:
  name: scraper
  labels:
    app: scraper
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: socket
      emptyDir:
        medium: Memory
    - name: records
      emptyDir: {}
  initContainers:
    - name: collector
      image: alpine/socat:1
      restartPolicy: Always
      args: [-u, "UNIX-LISTEN:/run/collector/socket,fork,unlink-early", "OPEN:/records/all,creat,append"]
      startupProbe:
        exec:
          command: [test, -S, /run/collector/socket]
        periodSeconds: 1
        failureThreshold: 30
      volumeMounts:
        - name: socket
          mountPath: /run/collector
        - name: records
          mountPath: /records
  containers:
    - name: scraper
      image: alpine/socat:1
      command: [sh, -c]
      args:
        - |
          while true; do
            wget -q -O - "$TARGET" | sed "s/^/$(date +%s) /" | socat -u - UNIX-CONNECT:/run/collector/socket
            sleep 1
          done
      env:
        - name: TARGET
          value: http://example.com/metrics
      volumeMounts:
        - name: socket
          mountPath: /run/collector

# Probes and hooks. Timeouts are long unless they are the subject, because the machine may be busy.
probe-http-request:
  main:
    stay: |
      nc -ll -p 80 -e sh -c 'while read -r line && [ ${#line} -gt 1 ]; do echo "$line"; done >/tmp/new; mv /tmp/new /tmp/request; printf "HTTP/1.0 200 OK\r\n\r\n"' &
      until [ -f /tmp/request ]; do sleep 1; done; sed 's,/1\.3.,,' /tmp/request | sort
    ports: [{name: web, containerPort: 80}]
    readinessProbe:
      <<: &often {initialDelaySeconds: 3, periodSeconds: 3, timeoutSeconds: 20, failureThreshold: 1}
      httpGet: {port: web, path: "a b?c=d", httpHeaders: [{name: x-own, value: a}]}
  steps: [until: ready=True, until: log.*up]
probe-http-status:
  main: {stay: httpd -h /tmp, livenessProbe: {<<: *often, httpGet: {port: 80, path: /nope}}}
probe-tcp:
  main: {stay: httpd, startupProbe: {<<: *often, tcpSocket: {port: 80}}, readinessProbe: {<<: *often, tcpSocket: {port: 81}}}
  steps: &unhealthy [until: Unhealthy, sleep: 6]
probe-grpc:
  main: {stay: "", readinessProbe: {<<: *often, timeoutSeconds: 1, grpc: {port: 81}}}
  steps: *unhealthy
probe-unknown-port:
  main: {stay: "", livenessProbe: {<<: *often, httpGet: {port: nope}}, readinessProbe: {<<: *often, tcpSocket: {port: nope}}}
  steps: *unhealthy
probe-no-program:
  main: {stay: "", livenessProbe: {<<: *often, exec: {command: [/nope]}}}
  steps: *unhealthy
probe-startup-no-program:
  main: {stay: "", startupProbe: {<<: *often, exec: {command: [/etc]}}}
  steps: *unhealthy
probe-variables:
  main: {stay: "", env: [{name: A, value: b}], readinessProbe: {<<: *often, successThreshold: 2, exec: {command: [test, $(A), "=", b]}}}
  steps: [until: ready=True|Unhealthy]
probe-timeout:
  main: {stay: "", livenessProbe: {<<: *often, timeoutSeconds: 1, exec: {command: [sleep, "99"]}}}
probe-own-grace:
  main: {run: mkdir /dev/shm/ran || httpd; exec sleep 9999, startupProbe: {<<: *often, terminationGracePeriodSeconds: 1, tcpSocket: {port: 80}}}
  spec: {restartPolicy: Always, terminationGracePeriodSeconds: 9999}
  steps: [until: ready=True]
probe-restarts-on-failure:
  main: {stay: mkdir /dev/shm/ran || httpd, livenessProbe: {<<: *often, tcpSocket: {port: 80}}}
  spec: {restartPolicy: OnFailure}
  steps: [until: restartCount=1|phase=Succeeded]
probe-stalled-runtime:
  alone: true
  main: {stay: "", livenessProbe: {<<: *often, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 2, exec: {command: ["true"]}}}
  steps: [until: ready=True, signal: {containerd: SIGSTOP}, sleep: 17, signal: {containerd: SIGCONT}, sleep: 5]
hook-post-start:
  main: {run: "until [ -f /tmp/a ]; do sleep 1; done; sleep 5", lifecycle: {postStart: {exec: {command: [touch, /tmp/a]}}}}
hook-post-start-fails:
  main: {stay: "", lifecycle: {postStart: {exec: {command: [sh, -c, sleep 2; false]}}}}
hook-post-start-runs:
  main: {stay: "", lifecycle: {postStart: {sleep: {seconds: 25}}}}
  steps: [until: event Normal Started]
hook-pre-stop:
  main: {stay: "", lifecycle: {preStop: {exec: {command: [sh, -c, echo hook >>/dev/termination-log]}}}}
  steps: &delete [until: log.*up, delete: pods, until: deleted]
hook-pre-stop-once:
  main: {stay: "", lifecycle: {preStop: {exec: {command: [sh, -c, echo hook >>/dev/termination-log; sleep 12]}}}}
  spec: {terminationGracePeriodSeconds: 60}
  steps: [until: log.*up, delete: pods, until: Killing, sleep: 3, delete: "pods?gracePeriodSeconds=40", until: deleted]
hook-pre-stop-fails:
  main: {stay: "", lifecycle: {preStop: {httpGet: {port: 81}}}}
  steps: *delete
hook-https-fallback:
  main:
    stay: nc -ll -p 80 -e sh -c 'printf "HTTP/1.0 200 OK\r\n\r\n"; sleep 1' &
    lifecycle: {preStop: {httpGet: {port: 80, scheme: HTTPS}}}
  steps: *delete

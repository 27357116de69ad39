# Volumes, and the files that containers find in them.
volume-empty:
  main: &list
    run: cd /v; stat -Lc '%n %a %u:%g %F' . * */*; grep -s . * */*; touch new; grep -c ' /v tmpfs' /proc/mounts; true
    volumeMounts: &mount [{name: v, mountPath: /v}]
  spec: {volumes: &empty [{name: v, emptyDir: {}}], securityContext: {fsGroup: 5, fsGroupChangePolicy: OnRootMismatch}}
volume-memory:
  main: {run: df -k /v, volumeMounts: *mount}
  spec: {volumes: [{name: v, emptyDir: {medium: Memory, sizeLimit: 3Mi}}]}
volume-config-map:
  objects: {configmaps: {data: {a: one, b: two, c: three}}}
  main: *list
  spec: {volumes: [{name: v, configMap: {name: volume-config-map, defaultMode: 0600, items: [{key: a, path: d/a, mode: 0755}, {key: b, path: b}]}}]}
volume-secret:
  objects: {secrets: {stringData: {a: one}}}
  main: *list
  spec: {volumes: [{name: v, secret: {secretName: volume-secret, defaultMode: 0400}}], securityContext: {runAsUser: 4, fsGroup: 5}}
volume-downward:
  metadata: {labels: {b: c, a: ""}}
  main: *list
  spec:
    volumes:
      - name: v
        downwardAPI:
          items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}, {path: cpu, resourceFieldRef: {containerName: main, resource: requests.cpu}}]
volume-projected:
  main: {run: "stat -Lc '%n %a %u:%g' /v/* /var/run/secrets/*/*/*", volumeMounts: *mount}
  spec:
    securityContext: {runAsUser: 4}
    volumes:
      - name: v
        projected: {sources: [{serviceAccountToken: {path: token, audience: a, expirationSeconds: 600}}, {secret: {name: nope, optional: true}}]}
volume-no-token:
  main: {run: ls /var/run/secrets}
  spec: {automountServiceAccountToken: false, volumes: [{name: unused, secret: {secretName: nope}}]}
volume-sub-path:
  main:
    run: touch /a/x /b/y /v/z; find /v | sort | xargs stat -c '%n %a'
    env: [{name: B, value: b}]
    volumeMounts:
      - {name: v, mountPath: /v, readOnly: true, recursiveReadOnly: IfPossible}
      - {name: v, mountPath: /a, subPath: a/a}
      - {name: v, mountPath: /b, subPathExpr: $(B), mountPropagation: HostToContainer}
  spec: {volumes: *empty}
volume-recursive-read-only:
  main: {volumeMounts: [{name: v, mountPath: /v, readOnly: true, recursiveReadOnly: Enabled}]}
  spec: {volumes: *empty}
  steps: [until: CreateContainerConfigError|phase=Succeeded]
volume-host-path:
  main: *list
  spec: {volumes: [{name: v, hostPath: {path: /run/compare/new, type: DirectoryOrCreate}}]}
volume-host-path-missing:
  main: *list
  spec: {volumes: [{name: v, hostPath: {path: /run/compare/nope, type: File}}]}
  steps: [until: FailedMount]
volume-updated:
  objects: {configmaps: {data: {a: old}}}
  main: {run: cat /v/a; until grep new /v/a; do sleep 2; done, volumeMounts: *mount}
  spec: {volumes: [{name: v, configMap: {name: volume-updated}}]}
  steps: [until: ready=True, sleep: 2, patch: {configmaps: {data: {a: new}}}, until: phase=Succeeded]
volume-secret-deleted:
  objects: {secrets: {stringData: {a: one}}}
  main: {stay: "", volumeMounts: *mount, readinessProbe: {exec: {command: [cat, /v/a]}, timeoutSeconds: 20}}
  spec: {volumes: [{name: v, secret: {secretName: volume-secret-deleted}}]}
  steps: [until: ready=True, delete: secrets, until: FailedMount, sleep: 10]

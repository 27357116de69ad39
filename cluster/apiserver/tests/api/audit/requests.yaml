# Each request is sent with its `id` as Audit-ID. The token is that of ann, an administrator, unless `token` names another.
- {id: namespace, call: POST /api/v1/namespaces, body: {metadata: {name: t}}}
- id: namespace-labels
  call: PATCH /api/v1/namespaces/t
  type: application/merge-patch+json
  body: {metadata: {labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/audit: restricted}}}
- {id: none-by-path, call: GET /apis/apps/v1}
- {id: none-by-user, call: GET /api/v1/services, token: bob}
- {id: anonymous, call: GET /livez, token: ""}
- {id: anonymous-forbidden, call: GET /apis, token: ""}
- {id: unauthenticated, call: GET /api/v1/namespaces/t/secrets/s, token: wrong}
- {id: unauthenticated-write, call: POST /api/v1/namespaces/t/configmaps, token: wrong, body: {}}
- {id: forbidden, call: POST /api/v1/namespaces/t/configmaps, token: bob, body: {metadata: {name: c}}}
- {id: forbidden-watch, call: "GET /api/v1/secrets?watch=1", token: bob}
- {id: secret, call: POST /api/v1/namespaces/t/secrets, body: {metadata: {name: s}, stringData: {a: hidden}}}
- {id: secret-escaped, call: GET /api/v1/namespaces/t/%73ecrets/s}
- {id: secret-generated, call: POST /api/v1/namespaces/t/secrets, body: {metadata: {generateName: s-}}}
- {id: secret-watch, call: "GET /api/v1/namespaces/t/secrets?watch=1&timeoutSeconds=1&fieldSelector=metadata.name%3Ds"}
- {id: secret-delete, call: DELETE /api/v1/namespaces/t/secrets/s}
- id: create
  call: POST /api/v1/namespaces/t/configmaps
  headers: {x-forwarded-for: "192.0.2.1, nonsense, 192.0.2.2", x-real-ip: 192.0.2.3}
  body: {metadata: {name: c}, data: {a: b}, unknown: 1}
- {id: exists, call: POST /api/v1/namespaces/t/configmaps, body: {metadata: {name: c}}}
- {id: yaml, call: PUT /api/v1/namespaces/t/configmaps/c, type: application/yaml, body: "metadata:\n  name: c\ndata: {a: c}\n"}
- {id: conflict, call: PUT /api/v1/namespaces/t/configmaps/c, body: {metadata: {name: c, resourceVersion: "1"}}}
- id: protobuf
  call: POST /api/v1/namespaces/t/configmaps
  type: application/vnd.kubernetes.protobuf
  body: "k8s\0\n\x0f\n\x02v1\x12\tConfigMap\x12\x0d\n\x03\n\x01p\x12\x06\n\x01a\x12\x01b"
- {id: json-patch, call: PATCH /api/v1/namespaces/t/configmaps/c, type: application/json-patch+json, body: [{op: remove, path: /data}]}
- id: apply
  call: PATCH /api/v1/namespaces/t/configmaps/managed?fieldManager=m
  type: application/apply-patch+yaml
  body: {apiVersion: v1, kind: ConfigMap, data: {a: b}, metadata: {name: managed}}
- {id: get-yaml, call: GET /api/v1/namespaces/t/configmaps/c, headers: {accept: application/yaml}}
- {id: list, call: GET /api/v1/namespaces/t/configmaps}
- {id: legacy-watch, call: "GET /api/v1/watch/namespaces/t/configmaps/c?timeoutSeconds=1"}
- {id: missing, call: GET /apis/apps/v1/namespaces/t/deployments/d/scale}
- {id: unknown-kind, call: GET /apis/example.com/v2/namespaces/t/widgets/w, token: bob}
- {id: delete, call: DELETE /api/v1/namespaces/t/configmaps/c, body: {propagationPolicy: Background}}
- {id: delete-collection, call: "DELETE /api/v1/namespaces/t/configmaps?labelSelector=a"}
- id: impersonation
  call: POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews
  headers: {impersonate-user: eve, impersonate-group: dev, impersonate-uid: "7", impersonate-extra-scope: x}
  body: {spec: {nonResourceAttributes: {path: /, verb: get}}}
- {id: impersonation-forbidden, call: GET /api/v1/nodes, token: bob, headers: {impersonate-user: ann}}
- {id: account, call: POST /api/v1/namespaces/t/serviceaccounts, body: {metadata: {name: sa}}}
- {id: token, call: POST /api/v1/namespaces/t/serviceaccounts/sa/token, body: {spec: {}}}
- {id: pod, call: POST /api/v1/namespaces/t/pods, body: {metadata: {name: p}, spec: {serviceAccountName: sa, containers: [{name: c, image: i}]}}}
- id: pod-refused
  call: POST /api/v1/namespaces/t/pods
  body: {metadata: {name: q}, spec: {serviceAccountName: sa, hostPID: true, containers: [{name: c, image: i}]}}
- {id: exec, call: "POST /api/v1/namespaces/t/pods/q/exec?command=ls&stdout=1"}
- {id: eviction, call: POST /api/v1/namespaces/t/pods/p/eviction, body: {apiVersion: policy/v1, kind: Eviction, metadata: {name: p}}}
- {id: account-elsewhere, call: POST /api/v1/namespaces/default/serviceaccounts, body: {metadata: {name: sa}}}
- id: pod-privileged
  call: POST /api/v1/namespaces/default/pods
  body: {metadata: {name: p}, spec: {serviceAccountName: sa, containers: [{name: c, image: i}]}}
- id: policy
  call: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  body:
    metadata: {name: p}
    spec:
      matchConstraints:
        resourceRules: &rules [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
      validations: [{expression: "true"}, {expression: "false", message: never}, {expression: "1 > 2"}]
      auditAnnotations: [{key: name, valueExpression: string(object.metadata.name)}, {key: nothing, valueExpression: "null"}]
- id: binding
  call: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings
  body: {metadata: {name: b}, spec: {policyName: p, validationActions: [Warn, Audit]}}
- id: mutating
  call: POST /apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations
  body:
    metadata: {name: m}
    webhooks:
      - &hook {name: broken.example.com, clientConfig: {url: WEBHOOK/broken, caBundle: AUTHORITY}, rules: *rules, failurePolicy: Ignore, sideEffects: None, admissionReviewVersions: [v1]}
      - {<<: *hook, name: idle.example.com, rules: []}
      - {<<: *hook, name: allow.example.com, clientConfig: {url: WEBHOOK/allow, caBundle: AUTHORITY}, reinvocationPolicy: IfNeeded}
      - {<<: *hook, name: patch.example.com, clientConfig: {url: WEBHOOK/patch, caBundle: AUTHORITY}}
- id: validating
  call: POST /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations
  body:
    metadata: {name: v}
    webhooks:
      - {<<: *hook, name: idle.example.com, rules: []}
      - {<<: *hook, name: check.example.com, clientConfig: {url: WEBHOOK/allow, caBundle: AUTHORITY}}
      - *hook
- {id: admitted, call: POST /api/v1/namespaces/t/configmaps, body: {metadata: {name: c}}}

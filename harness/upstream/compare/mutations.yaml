# Cases of MutatingAdmissionPolicy, for record_mutations.py.
#
# `policies` are the specs of policies, whose order Kubernetes leaves open. `apply` and `patch` stand for the two kinds
# of mutation, and `binding` is added to the spec of the binding.
# The request creates a Deployment, or else an object of `kind`.
# With `update`, the object is stored before the policies exist, and the request is that merge patch.

a label is added:
  policies:
  - apply: 'Object{metadata: Object.metadata{labels: {"tier": "web"}}}'
a sidecar is merged by name and gets defaults:
  policies:
  - apply: >-
      Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [
        Object.spec.template.spec.containers{name: "proxy", image: "proxy:1"}]}}}}
every container is changed:
  policies:
  - apply: >-
      Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{
        containers: object.spec.template.spec.containers.map(c,
          Object.spec.template.spec.containers{name: c.name, imagePullPolicy: "Never"})}}}}
a number is computed:
  policies:
  - apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 100}}'
an atomic list cannot be applied:
  policies:
  - apply: >-
      Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{tolerations: [
        Object.spec.template.spec.tolerations{operator: "Exists"}]}}}}
an atomic map cannot be applied:
  policies:
  - apply: >-
      Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{nodeSelector: {"a": "b"}}}}}
an unknown field cannot be applied:
  policies:
  - apply: 'Object{spec: Object.spec{replica: 3}}'
a wrong type cannot be applied:
  policies:
  - apply: 'Object{spec: Object.spec{replicas: "three"}}'
a type name must match its place:
  policies:
  - apply: 'Object{spec: Object.status{replicas: 3}}'
an optional field is left out:
  policies:
  - apply: 'Object{spec: Object.spec{?minReadySeconds: object.spec.?minReadySeconds, ?replicas: optional.of(4)}}'
the result is validated:
  policies:
  - apply: 'Object{spec: Object.spec{replicas: -1}}'

a patch adds, replaces and removes:
  policies:
  - patch: >-
      [JSONPatch{op: "add", path: "/spec/minReadySeconds", value: 5}, JSONPatch{op: "replace", path: "/spec/replicas", value: 7},
       JSONPatch{op: "remove", path: "/spec/template/spec/containers/1"}]
a patch copies and moves:
  policies:
  - patch: >-
      [JSONPatch{op: "copy", from: "/spec/replicas", path: "/spec/minReadySeconds"},
       JSONPatch{op: "move", from: "/spec/template/spec/containers/0", path: "/spec/template/spec/containers/-"}]
a key is escaped:
  policies:
  - patch: '[JSONPatch{op: "add", path: "/metadata/labels/" + jsonpatch.escapeKey("example.com/a"), value: "b"}]'
a patch appends an object:
  policies:
  - patch: >-
      [JSONPatch{op: "add", path: "/spec/template/spec/containers/-",
                 value: Object.spec.template.spec.containers{name: "proxy", image: "proxy:1"}}]
a patch sets an atomic list:
  policies:
  - patch: '[JSONPatch{op: "add", path: "/spec/template/spec/tolerations", value: [{"operator": "Exists"}]}]'
a failed test skips the patch:
  policies:
  - patch: >-
      [JSONPatch{op: "replace", path: "/spec/replicas", value: 7}, JSONPatch{op: "test", path: "/spec/replicas", value: 9}]
an empty patch changes nothing:
  policies:
  - patch: '[JSONPatch{op: "remove", path: "/spec"}].filter(it, false)'
a missing path fails:
  policies:
  - patch: '[JSONPatch{op: "add", path: "/metadata/annotations/a", value: "b"}]'
an unknown operation fails:
  policies:
  - patch: '[JSONPatch{op: "append", path: "/spec/replicas", value: 1}]'
a patch with an unknown field fails:
  policies:
  - patch: '[JSONPatch{op: "add", path: "/spec/replica", value: 1}]'
a patch with a wrong type fails:
  policies:
  - patch: '[JSONPatch{op: "add", path: "/spec/replicas", value: "one"}]'

an error fails the request:
  policies:
  - apply: 'Object{spec: Object.spec{replicas: object.spec.minReadySeconds}}'
an error is ignored:
  policies:
  - failurePolicy: Ignore
    mutations:
    - apply: 'Object{spec: Object.spec{replicas: object.spec.minReadySeconds}}'
    - apply: 'Object{spec: Object.spec{revisionHistoryLimit: 1}}'
a mutation sees the one before:
  policies:
  - mutations:
    - apply: 'Object{spec: Object.spec{replicas: 10}}'
    - apply: 'Object{spec: Object.spec{minReadySeconds: object.spec.replicas * 2}}'
variables, the request and the namespace are read:
  policies:
  - variables:
    - {name: where, expression: 'namespaceObject.metadata.name'}
    - {name: note, expression: 'variables.where + "-" + request.operation + "-" + string(oldObject == null)'}
    apply: 'Object{metadata: Object.metadata{annotations: {"note": variables.note}}}'
a false condition skips the policy:
  policies:
  - matchConditions: [{name: big, expression: 'object.spec.replicas > 5'}]
    apply: 'Object{spec: Object.spec{replicas: 5}}'
a failing condition fails the request:
  policies:
  - matchConditions: [{name: slow, expression: 'object.spec.minReadySeconds > 5'}]
    apply: 'Object{spec: Object.spec{replicas: 5}}'
parameters are read:
  policies:
  - paramKind: {apiVersion: v1, kind: ConfigMap}
    binding: {paramRef: {name: settings, namespace: a, parameterNotFoundAction: Deny}}
    apply: 'Object{spec: Object.spec{replicas: int(params.data.replicas)}}'
missing parameters deny:
  policies:
  - paramKind: {apiVersion: v1, kind: ConfigMap}
    binding: {paramRef: {name: none, namespace: a, parameterNotFoundAction: Deny}}
    apply: 'Object{spec: Object.spec{replicas: 5}}'
missing parameters allow:
  policies:
  - paramKind: {apiVersion: v1, kind: ConfigMap}
    binding: {paramRef: {name: none, namespace: a, parameterNotFoundAction: Allow}}
    apply: 'Object{spec: Object.spec{replicas: 5}}'
an update sees the old object:
  update: {spec: {replicas: 9}}
  policies:
  - apply: 'Object{spec: Object.spec{minReadySeconds: oldObject.spec.replicas * 10 + object.spec.replicas}}'
a ConfigMap is changed:
  kind: ConfigMap
  policies:
  - apply: 'Object{data: {"b": "2"}}'

a policy that asks for it runs again after a change:
  policies:
  - reinvocationPolicy: IfNeeded
    apply: 'Object{spec: Object.spec{minReadySeconds: object.spec.replicas}}'
  - apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 10}}'
other policies run once:
  policies:
  - apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 100}}'
  - apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 10}}'
a policy also runs again after its own change:
  policies:
  - reinvocationPolicy: IfNeeded
    apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 10}}'
policies run twice at most:
  policies:
  - reinvocationPolicy: IfNeeded
    apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 10}}'
  - reinvocationPolicy: IfNeeded
    apply: 'Object{spec: Object.spec{replicas: object.spec.replicas + 100}}'

a costly expression fails:
  policies:
  - variables: [{name: many, expression: 'lists.range(200)'}]
    apply: >-
      Object{spec: Object.spec{paused: variables.many.all(a, variables.many.all(b, variables.many.all(c, a + b + c >= 0)))}}

an expression must compile:
  policies:
  - apply: 'Object{spec: '
an apply configuration must be an Object:
  policies:
  - apply: '[JSONPatch{op: "add", path: "/a", value: 1}]'
a patch must be a list:
  policies:
  - patch: 'Object{}'
a patch has known fields:
  policies:
  - patch: '[JSONPatch{operation: "add"}]'
a policy needs a mutation:
  policies:
  - mutations: []
a policy cannot match deletions:
  policies:
  - matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [DELETE]}]}
    apply: 'Object{}'

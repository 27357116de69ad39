apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databases.sea.example
spec:
  group: sea.example
  names: {kind: Database, plural: databases}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                replicas: {type: integer, format: int32, minimum: 1, default: 1}
                logLevel: {type: string, enum: [info, debug], default: info}
            status:
              type: object
              properties:
                members: {type: array, items: {type: string}}
                logLevel: {type: string}

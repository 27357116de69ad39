apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: database-validation
webhooks:
  - name: databases.sea.example
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    clientConfig:
      service: {name: webhook-service, namespace: database-system, path: /validate-sea-example-v1-database}
    rules:
      - {apiGroups: [sea.example], apiVersions: [v1], resources: [databases], operations: [UPDATE]}

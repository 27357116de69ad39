{{- range $name, $size := .Values.widgets }}
---
apiVersion: example.com/v1
kind: Widget
metadata:
  name: {{ $name }}
spec:
  size: {{ $size }}
{{- end }}

apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "corten.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
data:
  config.alloy: |2
    {{- include "corten.config" . | nindent 4 }}

{{- if and (include "corten.adminAuth" .) (not .Values.admin.auth.existingSecret) }}
{{- $name := include "corten.adminSecret" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
data:
  {{- /* An upgrade keeps the existing token. */}}
  token: {{ dig "data" "token" (randAlphaNum 32 | b64enc) $existing | quote }}
{{- end }}

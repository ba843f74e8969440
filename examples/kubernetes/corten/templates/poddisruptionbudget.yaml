{{- if ne .Values.mode "daemonset" }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "corten.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels: {{- include "corten.selector" . | nindent 6 }}
{{- end }}

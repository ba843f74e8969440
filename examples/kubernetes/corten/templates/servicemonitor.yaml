{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "corten.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "corten.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "corten.selector" . | nindent 6 }}
  endpoints:
    - port: admin
      interval: {{ .Values.serviceMonitor.interval }}
      scheme: {{ lower .Values.admin.scheme }}
      {{- with .Values.serviceMonitor.tlsConfig }}
      tlsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- /* The configuration's own http block can have another filter. */}}
      {{- if and .Values.admin.auth.enabled (not (include "corten.hasHttpBlock" .)) (not (has "/metrics" .Values.admin.auth.publicPaths)) }}
      {{- fail "serviceMonitor.enabled requires /metrics in admin.auth.publicPaths" }}
      {{- end }}
{{- end }}

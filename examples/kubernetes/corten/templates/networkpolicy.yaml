{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "corten.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "corten.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 12345
          protocol: TCP
      from: {{- .Values.networkPolicy.adminFrom | default (list (dict "podSelector" dict)) | toYaml | nindent 8 }}
    {{- if include "corten.clustered" . }}
    - ports:
        - port: 12345
          protocol: UDP
        - port: 12346
          protocol: TCP
      from:
        - podSelector:
            matchLabels: {{- include "corten.selector" . | nindent 14 }}
    {{- end }}
    {{- if .Values.ports }}
    - ports:
        {{- range .Values.ports }}
        - port: {{ .port }}
          protocol: {{ .protocol | default "TCP" }}
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}

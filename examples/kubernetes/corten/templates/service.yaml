{{- if .Values.ports }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corten.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if eq .Values.mode "daemonset" }}
  # Clients connect to the agent on their own node.
  internalTrafficPolicy: Local
  {{- end }}
  selector: {{- include "corten.selector" . | nindent 4 }}
  ports:
    {{- range .Values.ports }}
    - name: {{ .name }}
      port: {{ .port }}
      targetPort: {{ .name }}
      protocol: {{ .protocol | default "TCP" }}
      {{- with .appProtocol }}
      appProtocol: {{ . }}
      {{- end }}
    {{- end }}
---
{{- end }}
# Lists all pods, including unready ones, because a node joins the cluster before it becomes ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corten.name" . }}-cluster
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "corten.selector" . | nindent 4 }}
  ports:
    {{- if include "corten.clustered" . }}
    - name: gossip
      port: 12345
      targetPort: gossip
      protocol: UDP
    - name: peer
      port: 12346
      targetPort: peer
    {{- end }}
    - name: admin
      port: 12345
      targetPort: admin

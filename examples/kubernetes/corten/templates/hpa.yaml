{{- if .Values.autoscaling.enabled }}
{{- if eq .Values.mode "daemonset" }}
{{- fail "autoscaling.enabled requires mode=statefulset" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "corten.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: {{ include "corten.name" . }}
  minReplicas: {{ .Values.autoscaling.minReplicas }}
  maxReplicas: {{ .Values.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ .Values.autoscaling.targetCPUUtilizationPercentage }}
    {{- with .Values.autoscaling.targetUtilization }}
    - type: Pods
      pods:
        metric:
          name: corten_utilization_ratio
        target:
          type: AverageValue
          averageValue: {{ . }}
    {{- end }}
    {{- with .Values.autoscaling.extraMetrics }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.autoscaling.behavior }}
  behavior: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{- /*
Validates the new configuration before an upgrade changes anything. All pods mount one ConfigMap, so an invalid
configuration would stop each of them at its next restart.

Argo CD also runs this hook before the first installation, so it must not refer to any other resource of the release.
*/}}
{{- if and (include "corten.validation.enabled" .) (not (include "corten.validation.missingInput" .)) }}
{{- $settings := .Values.preUpgradeValidation | default dict }}
{{- $name := include "corten.name" . }}
{{- $pod := include "corten.validation.pod" . }}
{{- $deadline := $settings.deadlineSeconds | default 240 | int }}
{{- /* A Job is immutable, and `helm template | kubectl apply` does not delete the previous one. */}}
{{- $hash := print $pod $deadline (include "corten.config" .) | sha256sum | trunc 8 }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-pre-upgrade
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  config.alloy: |2
    {{- include "corten.config" . | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name | trunc 45 | trimSuffix "-" }}-validate-{{ $hash }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ $deadline }}
  ttlSecondsAfterFinished: 86400
  template: {{- $pod | nindent 4 }}
{{- end }}

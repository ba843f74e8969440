{{- define "corten.subjects" -}}
subjects:
  - kind: ServiceAccount
    name: {{ include "corten.name" . }}
    namespace: {{ .Release.Namespace }}
{{- end -}}

{{- if .Values.rbac.create }}
{{- $name := printf "%s-%s" .Release.Namespace (include "corten.name" .) }}
# Read access for discovery, Kubernetes log sources, k8sattributes, k8s_cluster, prometheus.operator.* and the ruler components.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "corten.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: ["endpoints", "events", "namespaces", "nodes", "pods", "replicationcontrollers", "resourcequotas", "services"]
    verbs: ["get", "list", "watch"]
  {{- if .Values.rbac.podLogs }}
  - apiGroups: [""]
    resources: ["pods/log"]
    verbs: ["get"]
  {{- end }}
  {{- if .Values.rbac.kubelet }}
  - apiGroups: [""]
    resources: ["nodes/metrics", "nodes/pods", "nodes/stats"]
    verbs: ["get"]
  {{- end }}
  - apiGroups: ["apps"]
    resources: ["daemonsets", "deployments", "replicasets", "statefulsets"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["autoscaling"]
    resources: ["horizontalpodautoscalers"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["batch"]
    resources: ["cronjobs", "jobs"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["discovery.k8s.io"]
    resources: ["endpointslices"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["networking.k8s.io"]
    resources: ["ingresses"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["monitoring.grafana.com"]
    resources: ["podlogs"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["monitoring.coreos.com"]
    resources: ["alertmanagerconfigs", "podmonitors", "probes", "prometheusrules", "scrapeconfigs", "servicemonitors"]
    verbs: ["get", "list", "watch"]
  # To report invalid resources.
  - apiGroups: ["events.k8s.io"]
    resources: ["events"]
    verbs: ["create", "patch"]
  - nonResourceURLs: ["/metrics"]
    verbs: ["get"]
  {{- with .Values.rbac.extraRules }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- range .Values.rbac.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ . | quote }}
  labels: {{- include "corten.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
{{ include "corten.subjects" $ }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "corten.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
{{ include "corten.subjects" $ }}
{{- end }}
{{- if dig "leaderElection" true .Values.rbac }}
---
# Not part of the ClusterRole, which would allow taking over the control plane's Leases.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-leases
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
rules:
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    verbs: ["get", "create", "update"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-leases
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-leases
{{ include "corten.subjects" . }}
{{- end }}
{{- if and (include "corten.keepsBacklog" .) .Values.rbac.namespaces (not (has .Release.Namespace .Values.rbac.namespaces)) }}
---
# A terminating pod reads itself and its StatefulSet, to tell a restart from a removal.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-termination
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets"]
    resourceNames: [{{ include "corten.name" . | quote }}]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["pods"]
    resourceNames:
      {{- range until (int (max 1 .Values.replicas (.Values.autoscaling.enabled | ternary .Values.autoscaling.maxReplicas 0))) }}
      - {{ include "corten.name" $ }}-{{ . }}
      {{- end }}
    verbs: ["get"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-termination
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-termination
{{ include "corten.subjects" . }}
{{- end }}
{{- range .Values.rbac.secretNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-secrets
  namespace: {{ . | quote }}
  labels: {{- include "corten.labels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: ["configmaps", "secrets"]
    verbs: ["get", "list", "watch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-secrets
  namespace: {{ . | quote }}
  labels: {{- include "corten.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-secrets
{{ include "corten.subjects" $ }}
{{- end }}
{{- end }}

{{/* The environment variables of the pods, as a YAML list. The upgrade hook derives its own from them. */}}
{{- define "corten.variables" -}}
{{- $isAgent := eq .Values.mode "daemonset" -}}
{{- $clustered := include "corten.clustered" . -}}
{{- $adminAuth := include "corten.adminAuth" . -}}

{{- $fields := dict "POD_NAME" "metadata.name" "POD_IP" "status.podIP" "NODE_NAME" "spec.nodeName" -}}
{{- if $isAgent -}}
{{- /* Configurations written for Grafana's chart expect the node's name in HOSTNAME. */ -}}
{{- $_ := set $fields "HOSTNAME" "spec.nodeName" -}}
{{- end -}}
{{- if and $clustered .Values.zoneAwareScraping -}}
{{- $_ := set $fields "POD_ZONE" "metadata.labels['topology.kubernetes.io/zone']" -}}
{{- end -}}

{{- $literals := dict "LISTEN_HOST" (include "corten.listenHost" .) -}}
{{- $_ := set $literals "CORTEN_STORAGE_MIN_FREE" (dig "minFree" "16%" .Values.storage | default "0%") -}}
{{- if not $isAgent -}}
{{- $_ := set $literals "CORTEN_STORAGE_DEFAULT_BUDGET" (include "corten.bytes" .Values.storage.size) -}}
{{- end -}}
{{- if and $clustered (not (include "corten.handoff" .)) -}}
{{- $_ := set $literals "CORTEN_CLUSTER_HANDOFF_TIMEOUT" "0s" -}}
{{- end -}}
{{- if include "corten.keepsBacklog" . -}}
{{- $_ := set $literals "CORTEN_CLUSTER_STATEFULSET" (print .Release.Namespace "/" (include "corten.name" .)) -}}
{{- end -}}

{{- $secrets := list -}}
{{- if $adminAuth }}{{ $secrets = list "CORTEN_ADMIN_TOKEN" }}{{ end -}}
{{- if eq $adminAuth "variable" -}}
{{- $secrets = append $secrets "CORTEN_ADMIN_PASSWORD" -}}
{{- $_ := set $literals "CORTEN_ADMIN_PUBLIC_PATHS" (append .Values.admin.auth.publicPaths "/-/ready" | uniq | join ",") -}}
{{- /* `env` overrides `envFrom`, from which the configuration's own user may read its password. */ -}}
{{- if .Values.envFrom -}}
{{- $code := regexReplaceAll `("(?:\\.|[^"\\])*"|\x60[^\x60]*\x60)|//.*|(?s:/\*.*?\*/)` .Values.config "${1}" -}}
{{- range $secrets -}}
{{- if regexMatch (printf `env\(\s*["\x60]%s["\x60]` .) $code }}{{ $secrets = without $secrets . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $own := dict -}}
{{- range $name, $path := $fields -}}
{{- $_ := set $own $name (dict "valueFrom" (dict "fieldRef" (dict "fieldPath" $path))) -}}
{{- end -}}
{{- range $name, $value := $literals -}}
{{- $_ := set $own $name (dict "value" (toString $value)) -}}
{{- end -}}
{{- range $secrets -}}
{{- $_ := set $own . (dict "valueFrom" (dict "secretKeyRef" (dict "name" (include "corten.adminSecret" $) "key" "token"))) -}}
{{- end -}}
{{- range .Values.env }}{{ $_ := unset $own .name }}{{ end -}}

{{- /* The chart's variables come first, so that those in `env` can refer to them. */ -}}
{{- $variables := list -}}
{{- range $name, $variable := $own }}{{ $variables = append $variables (set $variable "name" $name) }}{{ end -}}
{{- concat $variables (.Values.env | default list) | toYaml -}}
{{- end -}}

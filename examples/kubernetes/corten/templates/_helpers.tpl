{{- define "corten.name" -}}
{{- $default := printf "%s-%s" .Release.Name .Chart.Name | trimPrefix (printf "%s-" .Chart.Name) -}}
{{- .Values.fullnameOverride | default $default | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{- define "corten.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "corten.labels" -}}
{{ include "corten.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "corten.image" -}}
{{- with .Values.image -}}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "corten.listenHost" -}}
{{- if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end -}}
{{- end -}}

{{/* Non-empty if the pods form a cluster. */}}
{{- define "corten.clustered" -}}
{{- if or (ne .Values.mode "daemonset") (.Values.daemonSet).clustering }}true{{ end -}}
{{- end -}}

{{/*
Non-empty if the configuration has a top-level `http` block. Receivers have nested blocks of that name, so this counts
the braces outside strings and comments.
*/}}
{{- define "corten.hasHttpBlock" -}}
{{- $depth := 0 -}}
{{- $code := regexReplaceAll `"(\\.|[^"\\])*"|\x60[^\x60]*\x60|//.*|(?s:/\*.*?\*/)` .Values.config " " -}}
{{- range regexFindAll `[\w.]*\s*\{|\}` $code -1 -}}
{{- if and (eq $depth 0) (regexMatch `^http\s*\{` .) }}true{{ end -}}
{{- $depth = add $depth (ternary -1 1 (eq . "}")) -}}
{{- end -}}
{{- end -}}

{{/*
How the chart adds authentication: "block", "variable" or empty. The block is part of the configuration, so it also
protects a container that restarts during a rollout, with the new ConfigMap and its old variables. Only Alloy's syntax
has the `http` block, and allows only one.
*/}}
{{- define "corten.adminAuth" -}}
{{- $converted := false -}}
{{- range .Values.extraArgs -}}
{{- if and (hasPrefix "--config.format" .) (ne . "--config.format=alloy") }}{{ $converted = true }}{{ end -}}
{{- end -}}
{{- if .Values.admin.auth.enabled -}}
{{- if or $converted (include "corten.hasHttpBlock" .) }}variable{{ else }}block{{ end -}}
{{- end -}}
{{- end -}}

{{- define "corten.adminSecret" -}}
{{- .Values.admin.auth.existingSecret | default (printf "%s-admin" (include "corten.name" .)) -}}
{{- end -}}

{{- define "corten.config" -}}
{{ .Values.config | trimSuffix "\n" }}
{{- if eq (include "corten.adminAuth" .) "block" }}

// Added by the Helm chart. See admin.auth in its values.
http {
	auth {
		basic {
			username = "admin"
			password = sys.env("CORTEN_ADMIN_TOKEN")
		}

		filter {
			paths                       = {{ append .Values.admin.auth.publicPaths "/-/ready" | uniq | toJson }}
			authenticate_matching_paths = false
		}
	}
}
{{- end }}
{{- end -}}

{{/*
When a pod hands off its data: "preStop", "sigterm" or empty. The hook reports a failure as an event, but it cannot
verify a certificate, or log in with a token that ends in a newline, as one in an existing Secret can.
*/}}
{{- define "corten.handoff" -}}
{{- if and (include "corten.clustered" .) (regexMatch "[1-9]" (.Values.handoffTimeout | default "")) -}}
{{- if and (eq (include "corten.adminAuth" .) "block") (eq .Values.admin.scheme "HTTP") (not .Values.admin.auth.existingSecret) -}}
preStop
{{- else -}}
sigterm
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Non-empty if a pod that only restarts can keep its backlog. The write-ahead log must be on the StatefulSet's volume.
*/}}
{{- define "corten.keepsBacklog" -}}
{{- $onVolume := true -}}
{{- range .Values.extraArgs -}}
{{- if and (hasPrefix "--storage.path" .) (not (regexMatch "^--storage.path=/var/lib/corten(/|$)" .)) }}{{ $onVolume = false }}{{ end -}}
{{- end -}}
{{- if and $onVolume (ne .Values.mode "daemonset") (include "corten.handoff" .) }}true{{ end -}}
{{- end -}}

{{/*
The grace period covers the drain (20 seconds by default), plus 15 seconds for the preStop delay, leaving the
cluster and closing the write-ahead log. A hand-off adds its timeout and a margin.
*/}}
{{- define "corten.gracePeriod" -}}
{{- $units := dict "h" 3600 "m" 60 "s" 1 "ms" 0.001 -}}
{{- $seconds := 15.0 -}}
{{- $durations := .Values.drainTimeout | default "20s" | toString -}}
{{- if include "corten.handoff" . }}{{ $durations = print $durations .Values.handoffTimeout "30s" }}{{ end -}}
{{- range regexFindAll "[0-9.]+[a-z]+" $durations -1 -}}
{{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" .) (get $units (regexFind "[a-z]+" .))) -}}
{{- end -}}
{{- max .Values.terminationGracePeriodSeconds (ceil $seconds) -}}
{{- end -}}

{{/* A Kubernetes quantity in bytes. Corten would read 50G as 50GiB, and rejects 5e10. */}}
{{- define "corten.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 -}}
{{- $scale := 1 -}}
{{- range list "Ki" "Mi" "Gi" "Ti" "Pi" "Ei" -}}
{{- $scale = mul $scale 1024 -}}
{{- $_ := set $units . $scale -}}
{{- end -}}
{{- $quantity := toString . | trim -}}
{{- $unit := regexFind "[A-Za-z]+$" $quantity -}}
{{- mulf (trimSuffix $unit $quantity | float64) (get $units $unit | default 1) | printf "%.0f" -}}
{{- end -}}

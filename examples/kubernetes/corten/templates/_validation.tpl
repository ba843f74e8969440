{{/* The parts of the hook in validation.yaml. Values can set preUpgradeValidation to null. */}}

{{- define "corten.validation.enabled" -}}
{{- if dig "enabled" true (.Values.preUpgradeValidation | default dict) }}true{{ end -}}
{{- end -}}

{{/*
The extraArgs that affect loading, as a JSON list of --NAME=VALUE.
*/}}
{{- define "corten.validation.flags" -}}
{{- $flags := list -}}
{{- $awaitsValue := "" -}}
{{- $withValue := `^--(stability\.level|config|config\.format|config\.extra-args|set|feature-gates)` -}}
{{- range .Values.extraArgs -}}
{{- if $awaitsValue -}}
{{- $flags = append $flags (print $awaitsValue "=" .) -}}
{{- $awaitsValue = "" -}}
{{- else if regexMatch (print $withValue "$") . -}}
{{- $awaitsValue = . -}}
{{- else if or (regexMatch (print $withValue "=") .) (hasPrefix "--config.bypass-conversion-errors" .) -}}
{{- $flags = append $flags . -}}
{{- end -}}
{{- end -}}
{{- toJson $flags -}}
{{- end -}}

{{/*
Names an input that the hook lacks and without which a valid configuration would fail, or is empty. For other missing
files and variables, `corten validate` only warns.
*/}}
{{- define "corten.validation.missingInput" -}}
{{- $missing := "" -}}
{{- $format := "alloy" -}}
{{- range include "corten.validation.flags" . | fromJsonArray -}}
{{- if hasPrefix "--config.format=" . }}{{ $format = trimPrefix "--config.format=" . }}{{ end -}}
{{- if contains "$(" . -}}
{{- $missing = print "the variable in " (splitList "=" . | first) -}}
{{- else if and (hasPrefix "--config=" .) (not (hasPrefix "--config=yaml:" .)) -}}
{{- $missing = "the document that --config names" -}}
{{- end -}}
{{- end -}}
{{- range .Values.extraArgs -}}
{{- if hasPrefix "$(" . }}{{ $missing = "a variable in extraArgs" }}{{ end -}}
{{- end -}}
{{- $hasMounts := or .Values.extraVolumeMounts (and (eq .Values.mode "daemonset") (.Values.daemonSet).mountHost) -}}
{{- if and (eq $format "prometheus") (contains "scrape_config_files" .Values.config) -}}
{{- $missing = "the scrape_config_files" -}}
{{- else if and (has $format (list "filebeat" "fluentbit" "fluentd")) $hasMounts -}}
{{- $missing = "the files that the configuration may include" -}}
{{- else if and (eq $format "filebeat") (contains "${" .Values.config) -}}
{{- $missing = "the variables of the configuration" -}}
{{- end -}}
{{- $missing -}}
{{- end -}}

{{/*
The pods' variables that the hook can have, as a YAML list: literals and the downward API. It omits those that come
from a Secret, a ConfigMap, or a Bank-Vaults or Azure Key Vault webhook, and those that refer to an omitted one.
*/}}
{{- define "corten.validation.variables" -}}
{{- $podFields := include "corten.validation.podFields" . | fromYaml -}}
{{- $variables := list -}}
{{- $known := dict -}}
{{- range include "corten.variables" . | fromYamlArray -}}
{{- $source := .valueFrom | default dict -}}
{{- $path := dig "fieldRef" "fieldPath" "" $source -}}
{{- $value := .value | default "" | toString -}}
{{- $isResolved := not (or $source (regexMatch `(^|>>|\$\{)(vault|bao):|@azurekeyvault` $value)) -}}
{{- range regexFindAll `\$\([^)]*\)` $value -1 -}}
{{- if not (hasKey $known (trimPrefix "$(" . | trimSuffix ")")) }}{{ $isResolved = false }}{{ end -}}
{{- end -}}

{{- $variable := dict -}}
{{- if $isResolved -}}
{{- $variable = dict "value" $value -}}
{{- else if hasKey $podFields $path -}}
{{- $variable = dict "value" (get $podFields $path) -}}
{{- else if $path -}}
{{- $variable = dict "valueFrom" $source -}}
{{- else if $source.resourceFieldRef -}}
{{- $variable = dict "valueFrom" (dict "resourceFieldRef" (omit $source.resourceFieldRef "containerName")) -}}
{{- else if deepEqual $source.secretKeyRef (dict "name" (include "corten.adminSecret" $) "key" "token") -}}
{{- $variable = dict "value" "not-the-real-token" -}}
{{- end -}}

{{- $name := .name -}}
{{- if $variable -}}
{{- $variables = append $variables (set $variable "name" $name) -}}
{{- $_ := set $known $name true -}}
{{- else -}}
{{- /* The last definition of a name applies. */ -}}
{{- range $variables }}{{ if eq .name $name }}{{ $variables = without $variables . }}{{ end }}{{ end -}}
{{- $_ := unset $known $name -}}
{{- end -}}
{{- end -}}
{{- toYaml $variables -}}
{{- end -}}

{{/* The downward API fields in which the hook's pod differs from the release's first pod, with the latter's values. */}}
{{- define "corten.validation.podFields" -}}
{{- $name := include "corten.name" . -}}
{{- $fields := dict "spec.serviceAccountName" $name -}}
{{- $labels := merge (deepCopy (.Values.podLabels | default dict)) (include "corten.labels" . | fromYaml) -}}
{{- if ne .Values.mode "daemonset" -}}
{{- $_ := set $fields "metadata.name" (print $name "-0") -}}
{{- $_ := set $labels "statefulset.kubernetes.io/pod-name" (print $name "-0") -}}
{{- $_ := set $labels "apps.kubernetes.io/pod-index" "0" -}}
{{- end -}}
{{- range $kind, $entries := dict "labels" $labels "annotations" .Values.podAnnotations -}}
{{- range $key, $value := $entries -}}
{{- $_ := set $fields (printf "metadata.%s['%s']" $kind $key) (toString $value) -}}
{{- end -}}
{{- end -}}
{{- toYaml $fields -}}
{{- end -}}

{{/*
The pod template. It does not get podLabels, because Services and anti-affinity rules select by them. A sidecar would
keep the Job from finishing.
*/}}
{{- define "corten.validation.pod" -}}
{{- $settings := .Values.preUpgradeValidation | default dict -}}
{{- $name := include "corten.name" . -}}
{{- $labels := dict
  "app.kubernetes.io/name" "corten-validation"
  "kuma.io/sidecar-injection" "disabled"
  "sidecar.istio.io/inject" "false" -}}
{{- $annotations := dict
  "consul.hashicorp.com/connect-inject" "false"
  "linkerd.io/inject" "disabled"
  "sidecar.istio.io/inject" "false"
  "sidecar.opentelemetry.io/inject" "false" -}}

{{- $podContext := deepCopy (.Values.podSecurityContext | default dict) -}}
{{- $context := omit (.Values.securityContext | default dict) "privileged" -}}
{{- with $context.capabilities }}{{ $_ := set $context "capabilities" (omit . "add") }}{{ end -}}
{{- /* Values can choose root and rely on daemonSet.runAsRoot to allow it. */ -}}
{{- if eq (dig "runAsUser" $podContext.runAsUser $context | toString) "0" -}}
{{- $_ := set $podContext "runAsNonRoot" false -}}
{{- end -}}

{{- /* The configuration must load within the pods' limits. Small requests fit on a busy node. */ -}}
{{- $limits := pick ((.Values.resources | default dict).limits | default dict) "cpu" "memory" -}}
{{- $requests := dict "cpu" "100m" "memory" "32Mi" -}}
{{- /* A request must not exceed its limit. */ -}}
{{- if regexMatch `^([0-9]{1,2}m$|0?\.0)` (toString $limits.cpu) }}{{ $_ := set $requests "cpu" $limits.cpu }}{{ end -}}
{{- $resources := dict "requests" $requests "limits" $limits -}}
metadata:
  labels: {{- mergeOverwrite $labels ($settings.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{- mergeOverwrite $annotations ($settings.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- if ne .Values.mode "daemonset" }}
  {{- /* A configuration can derive settings from the ordinal in constants.hostname. */}}
  hostname: {{ $name }}-0
  {{- end }}
  securityContext: {{- toYaml $podContext | nindent 4 }}
  {{- /* Without pull secrets of their own, the release's pods get those of their ServiceAccount. */}}
  {{- $pullSecrets := .Values.image.pullSecrets }}
  {{- if not $pullSecrets }}
  {{- $pullSecrets = (lookup "v1" "ServiceAccount" .Release.Namespace $name).imagePullSecrets }}
  {{- end }}
  {{- with $pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: validate
      image: {{ include "corten.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - validate
        - /etc/corten/config.alloy
        {{- range include "corten.validation.flags" . | fromJsonArray }}
        - {{ toJson . }}
        {{- end }}
      env: {{- include "corten.validation.variables" . | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext: {{- toYaml $context | nindent 8 }}
      resources: {{- $settings.resources | default $resources | toYaml | nindent 8 }}
      volumeMounts:
        - name: config
          mountPath: /etc/corten/config.alloy
          subPath: config.alloy
  volumes:
    - name: config
      configMap:
        name: {{ $name }}-pre-upgrade
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- /* With one pod of the release on every node, its anti-affinity would leave no node for this pod. */}}
  {{- with (.Values.affinity | default dict).nodeAffinity }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
{{- end -}}

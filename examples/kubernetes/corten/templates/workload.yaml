{{- $name := include "corten.name" . }}
{{- $isAgent := eq .Values.mode "daemonset" }}
{{- $clustered := include "corten.clustered" . }}
{{- /* Helm drops the defaults below a key that is null, as it is if all its entries are commented out. */}}
{{- $agentDefaults := dict "storageBudget" "5GiB" "runAsRoot" true "mountLogs" true }}
{{- $agent := ternary (.Values.daemonSet | default $agentDefaults) dict $isAgent }}
apiVersion: apps/v1
kind: {{ ternary "DaemonSet" "StatefulSet" $isAgent }}
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "corten.labels" . | nindent 4 }}
spec:
  {{- if not $isAgent }}
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- else }}
  {{- /* Removing the field from an existing StatefulSet would scale it down to one pod. */}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  replicas: {{ .spec.replicas }}
  {{- end }}
  {{- end }}
  serviceName: {{ $name }}-cluster
  # Nodes discover each other, so they can start in any order.
  podManagementPolicy: Parallel
  # A volume can hold undelivered data, which is sent when its pod returns.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    # The API server adds the type if it is omitted, which Argo CD reports as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: storage
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
  {{- end }}
  selector:
    matchLabels: {{- include "corten.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "corten.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ include "corten.config" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ include "corten.gracePeriod" . }}
      {{- $securityContext := deepCopy (.Values.podSecurityContext | default dict) }}
      {{- if $agent.runAsRoot }}
      {{- $_ := set $securityContext "runAsUser" 0 }}
      {{- $_ := set $securityContext "runAsNonRoot" false }}
      {{- end }}
      {{- if or $agent.mountLogs $agent.mountHost }}
      {{- $groups := list }}
      {{- range concat ($securityContext.supplementalGroups | default list) (dig "logGroups" (list 4) $agent) }}
      {{- $groups = append $groups (int64 .) | uniq }}
      {{- end }}
      {{- if $groups }}{{ $_ := set $securityContext "supplementalGroups" $groups }}{{ end }}
      {{- end }}
      securityContext: {{- toYaml $securityContext | nindent 8 }}
      {{- if $agent.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- if $agent.hostPID }}
      hostPID: true
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: corten
          image: {{ include "corten.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - run
            - /etc/corten/config.alloy
            - --storage.path=/var/lib/corten
            {{- with ternary $agent.storageBudget .Values.storage.budget $isAgent }}
            - --storage.budget={{ . }}
            {{- end }}
            {{- if or .Values.drainTimeout (eq (toString .Values.drainTimeout) "0") }}
            - --storage.drain-timeout={{ .Values.drainTimeout }}
            {{- end }}
            - --server.http.listen-addr={{ include "corten.listenHost" . }}:12345
            {{- if $clustered }}
            - --cluster.enabled
            - --cluster.name={{ .Release.Namespace }}/{{ $name }}
            - --cluster.node-name={{ ternary "$(NODE_NAME)" "$(POD_NAME)" $isAgent }}
            {{- if .Values.zoneAwareScraping }}
            - --cluster.zone=$(POD_ZONE)
            {{- end }}
            {{- if .Values.ipv6 }}
            - --cluster.listen-addr=[::]:12345
            {{- end }}
            - --cluster.advertise-address=$(POD_IP)
            - --cluster.join-addresses={{ $name }}-cluster
            - --cluster.key-file=/etc/corten/cluster/key
            {{- if eq (include "corten.handoff" .) "sigterm" }}
            - --cluster.handoff-timeout={{ .Values.handoffTimeout }}
            {{- end }}
            {{- if .Values.waitForSize }}
            - --cluster.wait-for-size={{ .Values.waitForSize }}
            - --cluster.wait-timeout={{ .Values.waitTimeout }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env: {{- include "corten.variables" . | nindent 12 }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: admin
              containerPort: 12345
            {{- if $clustered }}
            - name: gossip
              containerPort: 12345
              protocol: UDP
            - name: peer
              containerPort: 12346
            {{- end }}
            {{- range .Values.ports }}
            - name: {{ .name }}
              containerPort: {{ .port }}
              protocol: {{ .protocol | default "TCP" }}
            {{- end }}
          readinessProbe:
            httpGet:
              path: /-/ready
              port: admin
              scheme: {{ .Values.admin.scheme }}
            periodSeconds: 5
          {{- with .Values.livenessProbe }}
          livenessProbe: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.startupProbe }}
          startupProbe: {{- toYaml . | nindent 12 }}
          {{- end }}
          # The delay gives load balancers time to remove the pod before its listeners close.
          lifecycle:
            preStop:
              exec:
                {{- if eq (include "corten.handoff" .) "preStop" }}
                command:
                  - sh
                  - -c
                  - >-
                    sleep 5; export CORTEN_CLI_UNLESS_RESTARTING=true;
                    exec corten cluster decommission --timeout={{ .Values.handoffTimeout }}
                    --server="http://{{ if .Values.ipv6 }}[::1]{{ else }}127.0.0.1{{ end }}:12345"
                    --username=admin --password-env=CORTEN_ADMIN_TOKEN
                {{- else }}
                command: ["sleep", "5"]
                {{- end }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: storage
              mountPath: /var/lib/corten
            - name: config
              mountPath: /etc/corten/config.alloy
              subPath: config.alloy
            - name: temporary
              mountPath: /tmp
            {{- if $clustered }}
            - name: key
              mountPath: /etc/corten/cluster
              readOnly: true
            {{- end }}
            {{- if $agent.mountLogs }}
            - name: host-logs
              mountPath: /var/log
              readOnly: true
            {{- end }}
            {{- if $agent.mountHost }}
            {{- range list "root" "proc" "sys" }}
            - name: host-{{ . }}
              mountPath: /host/{{ . }}
              mountPropagation: HostToContainer
              readOnly: true
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: temporary
          emptyDir: {}
        {{- if $clustered }}
        - name: key
          secret:
            secretName: {{ required "clusterKeySecret is required: set it to the Secret with the cluster key" .Values.clusterKeySecret }}
            # 0440
            defaultMode: 288
        {{- end }}
        {{- if $isAgent }}
        - name: storage
          hostPath:
            path: {{ $agent.storagePath | default (printf "/var/lib/corten/%s/%s" .Release.Namespace $name) }}
            type: DirectoryOrCreate
        {{- end }}
        {{- if $agent.mountLogs }}
        - name: host-logs
          hostPath:
            path: /var/log
        {{- end }}
        {{- if $agent.mountHost }}
        {{- range $volume, $path := dict "root" "/" "proc" "/proc" "sys" "/sys" }}
        - name: host-{{ $volume }}
          hostPath:
            path: {{ $path }}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if not $isAgent }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "corten.selector" . | nindent 20 }}
      {{- end }}
      {{- if and .Values.topologySpreadConstraints (not $isAgent) }}
      {{- $selector := dict "matchLabels" (include "corten.selector" . | fromYaml) }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        {{- list (set (deepCopy .) "labelSelector" (.labelSelector | default $selector)) | toYaml | nindent 8 }}
        {{- end }}
      {{- end }}

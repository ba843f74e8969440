mode: statefulset
replicas: 3
fullnameOverride: ""
image:
  repository: corten
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
config: |
  otelcol.receiver.otlp "default" {
  	grpc {
  		endpoint         = sys.env("LISTEN_HOST") + ":4317"
  		include_metadata = true
  	}
  	http {
  		endpoint         = sys.env("LISTEN_HOST") + ":4318"
  		include_metadata = true
  	}
  	clustering {
  		enabled = true
  	}
  	output {
  		metrics = [otelcol.exporter.debug.default.input]
  		logs    = [otelcol.exporter.debug.default.input]
  		traces  = [otelcol.exporter.debug.default.input]
  	}
  }
  otelcol.exporter.debug "default" { }
clusterKeySecret: corten-key
waitForSize: 0
waitTimeout: 5m
ipv6: false
admin:
  scheme: HTTP
  auth:
    enabled: true
    existingSecret: ""
    publicPaths: [/-/ready, /-/healthy, /metrics]
extraArgs: []
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
ports:
  - name: otlp-grpc
    port: 4317
  - name: otlp-http
    port: 4318
service:
  type: ClusterIP
  annotations: {}
  ipFamilyPolicy: ""
  externalTrafficPolicy: ""
  loadBalancerSourceRanges: []
storage:
  size: 50Gi
  className: ""
  budget: ""
daemonSet:
  storagePath: ""
  storageBudget: 5GiB
  runAsRoot: true
  mountLogs: true
  mountHost: false
  hostNetwork: false
  hostPID: false
  clustering: false
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 1Gi
drainTimeout: ""
handoffTimeout: 4m
terminationGracePeriodSeconds: 60
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  targetCPUUtilizationPercentage: 60
  targetUtilization: ""
  extraMetrics: []
  behavior:
    scaleDown:
      selectPolicy: Disabled
      stabilizationWindowSeconds: 900
      policies:
        - type: Pods
          value: 1
          periodSeconds: 300
podDisruptionBudget:
  maxUnavailable: 1
networkPolicy:
  enabled: false
  clientsFrom: []
  adminFrom: []
rbac:
  create: true
  namespaces: []
  podLogs: true
  kubelet: true
  secretNamespaces: []
  extraRules: []
serviceAccount:
  annotations: {}
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  tlsConfig: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
livenessProbe: {}
startupProbe: {}
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway

replicas: 3
image:
  repository: corten
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
config: |
  otelcol.receiver.otlp "default" {
  	grpc {
  		endpoint         = "0.0.0.0:4317"
  		include_metadata = true
  	}
  	http {
  		endpoint         = "0.0.0.0:4318"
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
extraArgs: []
env: []
envFrom: []
ports:
  - name: otlp-grpc
    port: 4317
  - name: otlp-http
    port: 4318
storage:
  size: 50Gi
  className: ""
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 1Gi
drainTimeout: 0s
terminationGracePeriodSeconds: 60
podDisruptionBudget:
  maxUnavailable: 1
rbac:
  create: true
serviceAccount:
  annotations: {}
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}

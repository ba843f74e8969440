# The defaults that chart 0.1 lacks, except for empty ones. See corten.addDefaults in templates/_helpers.tpl.
mode: statefulset
zoneAwareScraping: false
ipv6: false
admin:
  scheme: HTTP
  auth:
    enabled: true
    existingSecret: ""
    publicPaths: [/-/ready, /-/healthy, /metrics, /api/v0/component/]
service:
  type: ClusterIP
  annotations: {}
  ipFamilyPolicy: ""
  externalTrafficPolicy: ""
  loadBalancerSourceRanges: []
daemonSet:
  storagePath: ""
  storageBudget: 5GiB
  runAsRoot: true
  mountLogs: true
  mountHost: false
  hostNetwork: false
  hostPID: false
  clustering: false
handoffTimeout: 4m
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
networkPolicy:
  enabled: false
  clientsFrom: []
  adminFrom: []
rbac:
  create: true
  podLogs: true
  kubelet: true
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
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway

# statefulset: a clustered gateway tier with one volume per pod.
# daemonset: one agent per Kubernetes node, with its storage on the host.
mode: statefulset

# Number of pods in statefulset mode, unless autoscaling is enabled.
replicas: 3

# Replaces the name of the chart's resources. Changing it on an existing release creates new, empty volumes.
fullnameOverride: ""

image:
  repository: corten
  # Defaults to the chart's appVersion.
  tag: ""
  # Takes precedence over the tag. Example: sha256:0123...
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The configuration of every pod. The default forwards OTLP to the OTLP/HTTP base URLs that you set in `env` as
# CORTEN_METRICS_ENDPOINT, CORTEN_LOGS_ENDPOINT and CORTEN_TRACES_ENDPOINT, and refuses a signal that has none.
# The variables POD_NAME, POD_IP, NODE_NAME and LISTEN_HOST (0.0.0.0 or [::]) are available with sys.env.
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

  	// Unlike the default, this block also routes while a pod runs Corten 0.3.0, as during an upgrade.
  	clustering {
  		enabled = true

  		// Service graphs need "trace_id". A clustered tail sampler does not.
  		traces_by = "none"
  	}

  	// The language has no conditional, so this indexes an object by the result of a comparison.
  	output {
  		metrics = {
  			"true"  = [otelcol.exporter.otlphttp.metrics.input],
  			"false" = [],
  		}[string.format("%t", sys.env("CORTEN_METRICS_ENDPOINT") != "")]

  		logs = {
  			"true"  = [otelcol.exporter.otlphttp.logs.input],
  			"false" = [],
  		}[string.format("%t", sys.env("CORTEN_LOGS_ENDPOINT") != "")]

  		traces = {
  			"true"  = [otelcol.exporter.otlphttp.traces.input],
  			"false" = [],
  		}[string.format("%t", sys.env("CORTEN_TRACES_ENDPOINT") != "")]
  	}
  }

  // Each signal has its own exporter and queue, so an outage of one backend does not affect the others.
  // An unused exporter still needs a valid URL. Names under .invalid never resolve.

  otelcol.exporter.otlphttp "metrics" {
  	client {
  		endpoint = coalesce(sys.env("CORTEN_METRICS_ENDPOINT"), "http://unset.invalid")
  		auth     = otelcol.auth.headers.tenant.handler
  	}
  }

  otelcol.exporter.otlphttp "logs" {
  	client {
  		endpoint = coalesce(sys.env("CORTEN_LOGS_ENDPOINT"), "http://unset.invalid")
  		auth     = otelcol.auth.headers.tenant.handler
  	}
  }

  otelcol.exporter.otlphttp "traces" {
  	client {
  		endpoint = coalesce(sys.env("CORTEN_TRACES_ENDPOINT"), "http://unset.invalid")
  		auth     = otelcol.auth.headers.tenant.handler
  	}
  }

  // Forward the client's tenant to the backend.
  otelcol.auth.headers "tenant" {
  	header {
  		key          = "X-Scope-OrgID"
  		from_context = "X-Scope-OrgID"
  	}
  }

# Before an upgrade changes anything, a Job runs `corten validate` with the new image and configuration.
preUpgradeValidation:
  enabled: true
  # The upgrade fails if the Job takes longer, including scheduling and the image pull. Helm's --timeout is 5m.
  deadlineSeconds: 240
  # Defaults to small requests, and the CPU and memory limits in `resources`.
  resources: {}
  # The Job's pod does not get the top-level podLabels and podAnnotations.
  podLabels: {}
  podAnnotations: {}

# The Secret that holds the cluster key, in its entry `key`:
#   kubectl create secret generic corten-key --from-file=key=<(corten cluster key)
clusterKeySecret: corten-key

# Do not scrape until the cluster has this many nodes, or waitTimeout expires. OTLP is accepted immediately.
waitForSize: 0
waitTimeout: 5m

# Scrape each target from a pod in its own availability zone. This reads the pod's topology.kubernetes.io/zone label,
# which Kubernetes sets from version 1.35. A pod without the label has no zone.
zoneAwareScraping: false

# Set this if the pods' primary address is IPv6.
ipv6: false

admin:
  # Set to HTTPS if your configuration enables TLS in an `http` block. The probe and the ServiceMonitor use it.
  scheme: HTTP
  auth:
    # Require the user `admin` and a token as its password.
    # A user in the configuration's own `http` block replaces this login.
    enabled: true
    # A Secret with the token in its entry `token`. By default, the chart generates one. Set this if you render
    # the chart without cluster access, as Argo CD does, or the token changes on every render.
    existingSecret: ""
    # Path prefixes that need no authentication. The readiness probe needs /-/ready.
    # /api/v0/component/ has the metrics of built-in exporters. A request to it with a query parameter, such as a
    # blackbox or SNMP target, always needs the token.
    publicPaths: [/-/ready, /-/healthy, /metrics, /api/v0/component/]

# Additional arguments for `corten run`.
extraArgs: []

# Additional environment variables, for use with sys.env.
env: []
envFrom: []

# Additional volumes and mounts, for example for TLS certificates or token files.
extraVolumes: []
extraVolumeMounts: []

# The ports of your receivers. If there are none, the chart creates no Service for clients.
# A port can also have a protocol (TCP or UDP) and an appProtocol, such as grpc for an Istio gateway.
ports:
  - name: otlp-grpc
    port: 4317
  - name: otlp-http
    port: 4318

service:
  type: ClusterIP
  annotations: {}
  # For example, PreferDualStack.
  ipFamilyPolicy: ""
  # For the types LoadBalancer and NodePort. Local preserves the addresses of clients.
  externalTrafficPolicy: ""
  # The CIDR ranges that may connect to a LoadBalancer. Empty allows all sources.
  loadBalancerSourceRanges: []

# The write-ahead log's volume. Only minFree also applies in daemonset mode.
storage:
  # The size of the claim. It is also the default budget if the volume is a directory of a shared file system.
  size: 50Gi
  # Empty selects the default class. Use local or block storage, because every acknowledgement waits for an fsync.
  className: ""
  # The value of --storage.budget. By default, Corten uses all of a dedicated volume except for a reserve.
  budget: ""
  # The space to leave free if the volume is a directory of a shared file system, as with local-path or hostPath.
  # A percentage or a size; 0% disables it. By default, the kubelet evicts pods below 15%.
  minFree: 16%

# Settings for daemonset mode.
daemonSet:
  # The host directory of the write-ahead log. Defaults to /var/lib/corten/NAMESPACE/NAME.
  storagePath: ""
  # The value of --storage.budget. storage.minFree applies as well.
  storageBudget: 5GiB
  # The kubelet creates the host directory as root, and only root can read pod logs.
  runAsRoot: true
  # Mount the host's /var/log read-only at /var/log.
  mountLogs: true
  # Mount the host's /, /proc and /sys read-only at /host/root, /host/proc and /host/sys.
  mountHost: false
  # Supplemental groups for these mounts. Without capabilities, even root needs a file's group to read another user's
  # file. On Debian and Ubuntu, system logs belong to the group adm (4).
  logGroups: [4]
  hostNetwork: false
  hostPID: false
  # Agents collect only local data, so they do not form a cluster by default.
  clustering: false

resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    # Corten sizes its buffers from this limit, so it needs no memory flag.
    memory: 1Gi

# How long a terminating pod keeps delivering queued data.
drainTimeout: ""

# How long a clustered pod then hands the remaining data to other pods. The rest stays on its volume.
# A pod of the StatefulSet that only restarts keeps its logs, traces and profiles.
# 0s or an empty value disables the hand-off.
handoffTimeout: 4m

# The minimum grace period. The chart extends it if necessary to cover drainTimeout and handoffTimeout.
terminationGracePeriodSeconds: 60

# A HorizontalPodAutoscaler, for statefulset mode.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  targetCPUUtilizationPercentage: 60
  # Also scale on corten_utilization_ratio, for example 600m. This needs an adapter for the custom metrics API.
  targetUtilization: ""
  extraMetrics: []
  behavior:
    # A backlog that cannot be handed off within handoffTimeout stays on the removed pod's volume. To allow
    # automatic scale-down, set selectPolicy to Max.
    scaleDown:
      selectPolicy: Disabled
      stabilizationWindowSeconds: 900
      policies:
        - type: Pods
          value: 1
          periodSeconds: 300

# For statefulset mode.
podDisruptionBudget:
  maxUnavailable: 1

# Restricts ingress. The cluster ports are then open only to this release's pods.
networkPolicy:
  enabled: false
  # NetworkPolicy peers that may connect to `ports`. Empty allows all sources.
  clientsFrom: []
  # NetworkPolicy peers that may connect to the admin port. Empty allows the pods of this namespace.
  adminFrom: []

rbac:
  # Grant read access for discovery, k8sattributes, k8s_cluster, events and Prometheus Operator resources.
  create: true
  # Grant that access only in these namespaces. Nodes and kubelets are then inaccessible.
  namespaces: []
  # Allow reading pod logs through the API server.
  podLogs: true
  # Allow scraping kubelet and cAdvisor metrics, discovery.kubelet and otelcol.receiver.kubeletstats.
  kubelet: true
  # Allow reading Secrets and ConfigMaps in these namespaces, for remote.kubernetes.* and for monitors with credentials.
  secretNamespaces: []
  # Allow writing Leases in the release's namespace, for leader_election.
  leaderElection: true
  extraRules: []

serviceAccount:
  annotations: {}

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  tlsConfig: {}

# On OpenShift, set runAsUser and fsGroup to null, so that the platform assigns them.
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

# Do not use /-/healthy in these probes: it fails on backend errors, which a restart does not fix.
livenessProbe: {}
startupProbe: {}

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []

# In statefulset mode, the default prefers one pod per node.
affinity: {}

# For statefulset mode. A constraint without a labelSelector selects this release's pods.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway

receivers:
  otlp: {protocols: {grpc: }}
  docker_stats:
    api_version: 1.40
    excluded_images: ["*/pause:*"]
  host_metrics:
    root_path: /hostfs
    collection_interval: 30s
    scrapers:
      cpu:
        metrics: {system.cpu.utilization: {enabled: true}}
      disk:
      filesystem:
        exclude_mount_points: {mount_points: [^/snap/], match_type: regexp}
      process:
        mute_process_exe_error: true
        metrics: {process.disk.io: {enabled: false}}
        resource_attributes: {process.command_line: {enabled: false}}
  httpcheck:
    targets:
      - endpoint: https://shop/health
        method: HEAD
        headers: {X-Probe: "1"}
        tls: {insecure_skip_verify: true}
  k8s_cluster:
    k8s_leader_elector: k8s_leader_elector
    node_conditions_to_report: []
  k8sobjects:
    auth_type: kubeConfig
    objects:
      - {name: events, group: events.k8s.io, mode: watch, exclude_watch_type: [DELETED]}
  kubeletstats: {auth_type: serviceAccount, endpoint: "node:10250", insecure_skip_verify: true}
  nginx:
  postgresql: {username: monitoring, password: "${env:PASSWORD}", tls: {insecure: true}}
  redis: {endpoint: "redis:6379", tls: {insecure: false}}

processors:
  gen_ai_normalizer:
    sources: [{name: openllmetry}]
  metricstransform:
    transforms:
      - {include: ^system\.(.*), match_type: regexp, action: update, new_name: "host.$${1}"}

exporters:
  debug:
  loki:
    endpoint: http://loki:3100/loki/api/v1/push
    default_labels_enabled: {exporter: false, job: true}

extensions:
  k8s_leader_elector: {auth_type: serviceAccount, lease_name: cluster, lease_namespace: monitoring}

service:
  extensions: [k8s_leader_elector]
  pipelines:
    metrics:
      receivers: [docker_stats, host_metrics, httpcheck, k8s_cluster, kubeletstats, nginx, postgresql, redis]
      processors: [metricstransform]
      exporters: [debug]
    logs: {receivers: [k8sobjects, k8s_cluster], exporters: [loki]}
    traces: {receivers: [otlp], processors: [gen_ai_normalizer], exporters: [debug]}
    profiles: {receivers: [otlp], exporters: [debug]}

global:
  scrape_interval: 30s
  evaluation_interval: 30s
  external_labels:
    cluster: $CLUSTER

rule_files:
  - rules/*.yaml

scrape_configs:
  - job_name: fast
    scrape_interval: 5s
    static_configs:
      - targets: ['a.example:9100', 'b.example:9100']
        labels:
          team: core

  - job_name: pods
    scheme: https
    bearer_token_file: /var/run/secrets/token
    kubernetes_sd_configs:
      - role: pod
        namespaces:
          names: [shop]
    relabel_configs:
      - action: LabelMap
        regex: __meta_kubernetes_pod_label_(.+)
    metric_relabel_configs:
      - source_labels: [__name__]
        regex: go_.*
        action: drop

  - job_name: machines
    dns_sd_configs:
      - names: [_metrics._tcp.example]

remote_write:
  - url: https://mimir.example/api/v1/push
    headers:
      X-Scope-OrgID: core
    queue_config:
      max_shards: 10
    write_relabel_configs:
      - regex: pod_uid
        action: labeldrop
  - url: https://azure.example/api/v1/write
    azuread:
      cloud: AzureGovernment
      oauth:
        client_id: writer
        client_secret: s3cret
        tenant_id: example
  - url: https://google.example/api/v1/write
    google_iam:
      credentials_file: /etc/prometheus/google.json

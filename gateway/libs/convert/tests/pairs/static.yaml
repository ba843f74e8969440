server:
  log_level: debug

metrics:
  wal_directory: /tmp/wal
  global:
    scrape_interval: 15s
    remote_write:
      - url: https://mimir.example/api/v1/push
  configs:
    - name: shop
      scrape_configs:
        - job_name: api
          static_configs:
            - targets: ['api.example:8080']

logs:
  positions_directory: /var/lib/agent
  configs:
    - name: files
      clients:
        - url: https://loki.example/loki/api/v1/push
      scrape_configs:
        - job_name: system
          static_configs:
            - labels:
                __path__: /var/log/*.log

traces:
  configs:
    - name: all
      receivers:
        otlp:
          protocols:
            grpc:
      batch:
        timeout: 5s
      remote_write:
        - endpoint: tempo.example:443
          basic_auth:
            username: shop
            password: ${TEMPO_PASSWORD}
      spanmetrics:
        metrics_instance: shop

integrations:
  agent:
    enabled: true
  node_exporter:
    enabled: true
    instance: web01
    systemd_enable_task_metrics: true
    disable_collectors: [mdadm]
  mssql:
    enabled: true
    connection_string: sqlserver://db.example:1433
  process_exporter:
    enabled: false

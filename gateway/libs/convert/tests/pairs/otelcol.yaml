extensions:
  health_check:
  basicauth/backend:
    client_auth:
      username: gateway
      password: ${env:BACKEND_PASSWORD}

receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 0.0.0.0:4317
        max_recv_msg_size_mib: 16
      http:

  prometheus:
    config:
      scrape_configs:
        - job_name: own
          scrape_interval: 10s
          static_configs:
            - targets: [localhost:8888]
          metric_relabel_configs:
            - source_labels: [__name__]
              regex: (.*)_total
              target_label: short
              replacement: $$1

processors:
  memory_limiter:
    check_interval: 1s
    limit_mib: 512
  batch:
  transform:
    log_statements:
      - set(log.severity_text, "FAIL") where log.body == "failed"
  resource:
    attributes:
      - key: region
        value: ${env:REGION}
        action: upsert
      - key: host.id
        action: delete
      - key: zone
        from_attribute: cloud.zone
        action: insert
  metricsgeneration:
    rules: []

connectors:
  spanmetrics:
    dimensions:
      - name: http.route

exporters:
  otlphttp/backend:
    endpoint: https://backend.example
    auth:
      authenticator: basicauth/backend
    sending_queue:
      queue_size: 5000
  prometheusremotewrite:
    endpoint: https://mimir.example/api/v1/push
    auth:
      authenticator: basicauth/backend
    resource_to_telemetry_conversion:
      enabled: true
  debug:
    verbosity: detailed

service:
  extensions: [health_check, basicauth/backend]
  telemetry:
    logs:
      level: WARN
  pipelines:
    traces:
      receivers: [otlp]
      processors: [memory_limiter, resource, batch]
      exporters: [otlphttp/backend, spanmetrics]
    metrics:
      receivers: [otlp, prometheus, spanmetrics]
      processors: [memory_limiter, metricsgeneration, batch]
      exporters: [otlphttp/backend, prometheusremotewrite]
    logs:
      receivers: [otlp]
      processors: [transform]
      exporters: [otlphttp/backend]
    logs/second:
      receivers: [otlp]
      exporters: [debug]

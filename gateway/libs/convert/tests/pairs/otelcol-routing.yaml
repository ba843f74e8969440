extensions:
  health_check:
    endpoint: ${env:MY_POD_IP}:13133

receivers:
  otlp:
    protocols:
      grpc:

connectors:
  forward:
  routing:
    default_pipelines: [metrics/rest]
    table:
      - statement: route() where attributes["team"] == "shop"
        pipelines: [metrics/shop]

exporters:
  prometheus:
    endpoint: :8889
    namespace: app
    const_labels: {region: eu}
    resource_to_telemetry_conversion: {enabled: true}

service:
  extensions: [health_check]
  telemetry:
    metrics:
      readers:
        - pull:
            exporter:
              prometheus: {host: "::", port: 8888}
  pipelines:
    metrics: {receivers: [otlp], exporters: [routing]}
    metrics/shop: {receivers: [routing], exporters: [prometheus]}
    metrics/rest: {receivers: [routing], exporters: [forward]}
    metrics/merged: {receivers: [forward], exporters: [prometheus]}

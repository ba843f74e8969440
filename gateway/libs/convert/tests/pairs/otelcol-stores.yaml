receivers:
  awss3:
    starttime: "2026-01-01 01:00"
    endtime: "2026-01-02"
    s3downloader: {region: eu-west-1, s3_bucket: old, s3_prefix: archive, s3_partition: minute}
  faro: {endpoint: "0.0.0.0:8081"}
connectors:
  failover:
    retry_interval: 1m
    priority_levels: [[logs/first], [logs/second]]
exporters:
  elasticsearch:
    endpoints: ["https://es-1.example:9200", "https://es-2.example:9200"]
    api_key: ${env:ELASTIC_API_KEY}
    logs_index: apps
    logs_dynamic_id: {enabled: true}
    logstash_format: {enabled: true}
    mapping: {mode: bodymap}
    retry: {max_interval: 1m, max_retries: 5}
  opensearch:
    logs_index: otel-logs
    logs_index_time_format: yyyy-MM-dd
    http: {endpoint: "http://opensearch.example:9200", tls: {insecure: true}}
  file:
    path: /var/lib/telemetry/traces.json
    rotation:
  zipkin: {endpoint: "http://zipkin.example:9411/api/v2/spans", format: proto}
  influxdb:
    endpoint: http://influxdb.example:8086
    span_dimensions: []
    v1_compatibility: {enabled: true, db: telemetry}
  awss3:
    marshaler: otlp_proto
    s3uploader: {s3_bucket: new, compression: gzip}
  jaeger: {endpoint: "jaeger.example:14250", insecure: true}
  clickhouse:
    endpoint: http://clickhouse.example:8123/otel?dial_timeout=10s
    ttl: 12h
    table_engine: {name: ReplicatedMergeTree}
    metrics_tables: {gauge: {name: gauges}}
service:
  pipelines:
    traces: {receivers: [awss3, faro], exporters: [file, zipkin, influxdb, awss3, jaeger, clickhouse]}
    logs: {receivers: [awss3], exporters: [failover]}
    logs/first: {receivers: [failover], exporters: [elasticsearch]}
    logs/second: {receivers: [failover], exporters: [opensearch]}

apiVersion: v1
kind: ConfigMap
data:
  collector.yaml: |
    receivers:
      nop:
      otlp: {protocols: {http: {cors_allowed_origins: ["https://*"]}}}
    processors:
      queued_retry:
      groupbytrace:
      spanmetrics: {metrics_exporter: prometheus, latency_histogram_buckets: [1ms, 1s]}
      filter:
        spans:
          exclude: {match_type: strict, services: [shop], span_names: [ping, health], span_kinds: [SPAN_KIND_SERVER]}
        logs:
          include: {severity_number: {min: warn, match_undefined: true}}
          exclude: {match_type: regexp, bodies: [^GET], record_attributes: [{key: path, value: ^/ready}]}
      filter/plain:
        log_conditions: ['log.body == "noise"']
    exporters:
      nop:
      prometheus: {endpoint: "localhost:9464"}
      zipkin: {url: "https://zipkin/api/v2/spans", insecure_skip_verify: true}
    service:
      pipelines:
        traces: {receivers: [otlp], processors: [filter, spanmetrics, groupbytrace, queued_retry], exporters: [zipkin]}
        metrics: {receivers: [nop], exporters: [prometheus]}
        logs: {receivers: [otlp], processors: [filter, filter/plain], exporters: [nop]}

metrics:
  global:
    remote_write:
      - url: https://mimir.example/api/v1/push
  configs:
    - name: spans

logs:
  configs:
    - name: default
      clients:
        - url: https://loki.example/loki/api/v1/push

traces:
  configs:
    - name: sampled
      receivers:
        otlp:
          protocols:
            grpc:
      scrape_configs:
        - job_name: pods
          kubernetes_sd_configs:
            - role: pod
          relabel_configs:
            - source_labels: [__meta_kubernetes_namespace]
              target_label: namespace
      prom_sd_pod_associations: [connection]
      spanmetrics:
        metrics_instance: spans
        const_labels:
          cluster: eu
        dimensions:
          - name: http.method
      automatic_logging:
        backend: logs_instance
        logs_instance_name: default
        roots: true
        span_attributes: [http.url]
        labels: [svc]
      tail_sampling:
        policies:
          - type: always_sample
      remote_write:
        - endpoint: tempo.example:443
    - name: large
      receivers:
        zipkin:
      load_balancing:
        exporter:
          insecure: true
        resolver:
          dns:
            hostname: agents.example
            port: 4318
      automatic_logging:
        spans: true
      spanmetrics:
        handler_endpoint: localhost:8889
      service_graphs:
        enabled: false
      remote_write:
        - endpoint: tempo.example:443

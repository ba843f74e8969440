receivers:
  awscloudwatch:
    region: eu-west-1
    logs:
      poll_interval: 5m
      start_from: 2026-01-02T03:04:05Z
      groups:
        named:
          /aws/eks/shop/cluster:
          /ecs/web:
            names: [main]
            prefixes: [worker-]
  awscloudwatch/lambda:
    region: eu-west-1
    logs:
      groups:
        autodiscover:
          limit: 100
          prefix: /aws/lambda/
  awsecscontainermetrics:
    collection_interval: 30s
exporters:
  debug:
service:
  pipelines:
    logs:
      receivers: [awscloudwatch, awscloudwatch/lambda]
      exporters: [debug]
    metrics:
      receivers: [awsecscontainermetrics]
      exporters: [debug]

receivers:
  googlecloudpubsub:
    subscription: projects/shop-prod/subscriptions/logs
    encoding: otlp_proto_log
exporters:
  debug:
service:
  pipelines:
    logs:
      receivers: [googlecloudpubsub]
      exporters: [debug]

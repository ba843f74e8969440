# Every supported source that promtail.yaml does not cover.
clients:
  - url: http://loki.example:3100/loki/api/v1/push

scrape_configs:
  - job_name: push
    loki_push_api:
      server:
        http_listen_port: 3500
      labels:
        pushed: here
  - job_name: network
    gelf:
      listen_address: 0.0.0.0:12201
      labels:
        site: core$1
  - job_name: zone
    cloudflare:
      api_token: ${CLOUDFLARE_TOKEN}
      zone_id: abc
    relabel_configs:
      - source_labels: [zone]
        target_label: site
  - job_name: topic
    gcplog:
      project_id: shop
      subscription: logs
      use_incoming_timestamp: true
  - job_name: pushed
    gcplog:
      subscription_type: push
      server:
        http_listen_port: 3501
  - job_name: drain
    heroku_drain:
      server:
        http_listen_port: 3502
  - job_name: queue
    kafka:
      brokers: [kafka.example:9092]
      topics: [orders]
      authentication:
        type: sasl
        sasl_config:
          mechanism: PLAIN
          user: shop
          password: ${KAFKA_PASSWORD}
          use_tls: true
          ca_file: /etc/kafka/ca.pem
  - job_name: hub
    azure_event_hubs:
      fully_qualified_namespace: shop.servicebus.example:9093
      connection_string: ${EVENT_HUBS_CONNECTION}
      event_hubs: [logs]

# Fluent Bit's YAML format.
service:
  flush: 1

pipeline:
  inputs:
    - name: tail
      path: /var/log/app.log
      read_from_head: true
    - name: prometheus_scrape
      tag: metrics
      host: a.example
      port: 9100
      metrics_path: /metrics
      scrape_interval: 10s
    - name: kubernetes_events
      tag: tail.events
      kube_namespace: shop

  filters:
    - name: modify
      match: 'tail.*'
      add: team core
      remove: password

  outputs:
    - name: loki
      match: 'tail.*'
      host: loki.example
      labels: team=$team
      drop_single_key: raw
    - name: stdout
      match: '*'

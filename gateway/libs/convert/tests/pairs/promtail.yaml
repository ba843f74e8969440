# Files, the journal, syslog and containers, sent to two Loki servers.
server:
  http_listen_port: 9080
  log_level: debug

positions:
  filename: /var/lib/promtail/positions.yaml

clients:
  - url: https://${LOKI_HOST:loki.example}:3100/loki/api/v1/push
    tenant_id: shop
    basic_auth: &login
      username: promtail
      password: ${LOKI_PASSWORD}
    external_labels:
      region: north
  - url: http://second.example:3100/loki/api/v1/push
    basic_auth: *login
    backoff_config:
      max_retries: 3
    batchsize: 524288

limits_config:
  max_line_size: 64KB

scrape_configs:
  - job_name: web-server
    static_configs:
      - targets: [localhost]
        labels:
          job: nginx
          __path__: /var/log/nginx/*.log
    relabel_configs:
      - source_labels: [filename]
        regex: '.*/(?P<name>[^/]+)\.log'
        target_label: site
        replacement: ${name}
    pipeline_stages:
      - match:
          selector: '{job="nginx"}'
          stages:
            - regex:
                expression: '^(?P<address>\S+) .* (?P<status>\d{3})$'
            - labels:
                status:
      - metrics:
          bytes_total:
            type: Counter
            description: bytes that were served
            config:
              match_all: true
              count_entry_bytes: true
              action: add
      - pack:
          labels: [address]

  - job_name: journal
    journal:
      max_age: 12h
      labels:
        job: systemd
        host: web01

  - job_name: network
    syslog:
      listen_address: 0.0.0.0:1514
      labels:
        source: switches

  - job_name: containers
    docker_sd_configs:
      - host: unix:///var/run/docker.sock
        refresh_interval: 5s

  - job_name: queue
    kafka:
      brokers: [kafka.example:9092]
      topics: [orders]

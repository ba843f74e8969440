# The first run of the recording lacks the first client, so the second has the label of the first.
server:
  disable: true
clients:
  - url: http://added.invalid/loki/api/v1/push?added
    proxy_url: ${BACKEND}
    tenant_id: added
  - url: http://kept.invalid/loki/api/v1/push?kept
    proxy_url: ${BACKEND}
    tenant_id: kept
scrape_configs:
  - job_name: logs
    static_configs:
      - targets: [localhost]
        labels:
          job: logs
          __path__: /proc/self/cwd/logs/promtail.log

extensions:
  oidc:
    providers:
      - {issuer_url: "https://login.example", audience: corten, groups_claim: groups}
receivers:
  otlp:
    protocols:
      http:
        auth: {authenticator: oidc}
        keepalive: {idle_timeout: 5m}
  journald:
    units: [ssh]
    matches: [{_UID: "0"}]
  statsd:
    timer_histogram_mapping:
      - {statsd_type: timer, observer_type: summary, summary: {percentiles: [50, 99.9]}}
exporters:
  debug:
service:
  extensions: [oidc]
  pipelines:
    logs: {receivers: [otlp, journald], exporters: [debug]}
    metrics: {receivers: [statsd], exporters: [debug]}

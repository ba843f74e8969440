# Every supported Collector component that otelcol.yaml does not cover.
extensions:
  bearertokenauth:
    token: ${env:TOKEN}
  file_storage:
    directory: /var/lib/collector
  googleclientauth:
    project: shop
  headers_setter:
    headers:
      - key: X-Scope-OrgID
        from_context: tenant
      - key: X-Debug
        action: delete
  jaegerremotesampling:
    http:
      endpoint: 0.0.0.0:5778
    source:
      reload_interval: 30s
      remote:
        endpoint: jaeger:14250
  oauth2client:
    client_id: shop
    client_secret: ${env:SECRET}
    token_url: https://login.example/token
  sigv4auth:
    region: eu-north-1
    assume_role:
      arn: arn:aws:iam::1:role/shop

receivers:
  datadog:
    logs:
      decode_json_message: false
  filelog:
    include: [/var/log/shop/*.log]
    start_at: beginning
    storage: file_storage
    operators:
      - type: json_parser
        timestamp:
          parse_from: attributes.time
          layout: '%Y-%m-%d'
  fluentforward:
    endpoint: 0.0.0.0:8006
  influxdb:
  jaeger:
    protocols:
      grpc:
      thrift_compact:
  kafka:
    brokers: [kafka.example:9092]
    protocol_version: 2.1.0
    logs:
      topics: [logs]
    auth:
      sasl:
        username: shop
        password: ${env:KAFKA_PASSWORD}
        mechanism: SCRAM-SHA-256
  otlp:
    protocols:
      grpc:
        auth:
          authenticator: bearertokenauth
  splunk_hec:
    splitting: none
  syslog:
    protocol: rfc3164
    tcp:
      listen_address: 0.0.0.0:601
  tcplog:
    listen_address: 0.0.0.0:602
    multiline:
      line_start_pattern: '^\d'
  zipkin:
    parse_string_tags: true

processors:
  attributes:
    actions:
      - key: environment
        value: production
        action: insert
  cumulativetodelta:
    include:
      metrics: ['^shop\.']
      match_type: regexp
  deltatocumulative:
    max_stale: 10m
  filter:
    logs:
      log_record: ['severity_number < 9']
  groupbyattrs:
    keys: [host.name]
  interval:
    interval: 30s
    pass_through:
      gauge: true
  metric_start_time:
    strategy: subtract_initial_point
  k8sattributes:
    extract:
      metadata: [k8s.pod.name]
      labels:
        - tag_name: app
          key: app.kubernetes.io/name
    filter:
      node_from_env_var: NODE
    pod_association:
      - sources:
          - from: resource_attribute
            name: k8s.pod.ip
      - from: connection
  probabilistic_sampler:
    sampling_percentage: 25
  redaction:
    allow_all_keys: true
    blocked_values: ['4[0-9]{12}']
    summary: info
    url_sanitizer:
      enabled: true
      attributes: [url.full]
    db_sanitizer:
      sql:
        enabled: true
        attributes: [db.query.text]
  resourcedetection:
    detectors: [env, system]
  span:
    name:
      from_attributes: [http.route]
  tail_sampling:
    decision_wait: 10s
    policies:
      - name: slow
        type: latency
        latency:
          threshold_ms: 500

connectors:
  count:
    logs:
      log.errors:
        description: Errors in logs.
        conditions: ['severity_number >= 17']
        attributes:
          - key: service.name
            default_value: unknown
  exceptions:
    dimensions: [{name: exception.type}]
  servicegraph:
    dimensions: [region]
  signaltometrics:
    spans:
      - name: span.bytes
        sum:
          value: Double(attributes["bytes"])

exporters:
  debug:
    verbosity: ${env:VERBOSITY}
  kafka:
    brokers: [kafka.example:9092]
    protocol_version: 2.1.0
    logs:
      topic: out
  loadbalancing:
    routing_key: attributes
    routing_attributes: [service.name, span.kind]
    protocol:
      otlp:
        tls:
          insecure: true
    resolver:
      dns:
        hostname: gateways.example
  loki:
    endpoint: http://loki.example:3100/loki/api/v1/push
    headers:
      X-Scope-OrgID: shop
      X-Team: core
  otlp:
    endpoint: tempo.example:4317
    auth:
      authenticator: oauth2client
    sending_queue:
      storage: file_storage
  otlphttp:
    metrics_endpoint: https://mimir.example/otlp/v1/metrics
    auth:
      authenticator: headers_setter
  otlphttp/google:
    endpoint: https://telemetry.googleapis.com
    auth:
      authenticator: googleclientauth
  otlphttp/xray:
    traces_endpoint: https://xray.eu-north-1.amazonaws.com/v1/traces
    auth:
      authenticator: sigv4auth
  prometheusremotewrite:
    endpoint: https://aps.example/api/v1/remote_write
    auth:
      authenticator: sigv4auth
  splunk_hec:
    endpoint: https://splunk.example:8088/services/collector
    token: ${env:SPLUNK_TOKEN}
  syslog:
    endpoint: logs.example
    network: udp

service:
  extensions: [bearertokenauth, file_storage, googleclientauth, headers_setter, jaegerremotesampling, oauth2client, sigv4auth]
  telemetry:
    logs:
      level: ${env:LEVEL}
  pipelines:
    traces:
      receivers: [datadog, jaeger, otlp, zipkin]
      processors: [probabilistic_sampler, span, tail_sampling, redaction, k8sattributes]
      exporters: [otlp, otlphttp/google, otlphttp/xray, loadbalancing, exceptions, servicegraph, signaltometrics]
    metrics:
      receivers: [influxdb, otlp, splunk_hec, count, exceptions, servicegraph, signaltometrics]
      processors: [metric_start_time, cumulativetodelta, interval, deltatocumulative]
      exporters: [otlphttp, prometheusremotewrite]
    logs:
      receivers: [filelog, fluentforward, kafka, otlp, splunk_hec, syslog, tcplog]
      processors: [attributes, filter, groupbyattrs, resourcedetection]
      exporters: [count, debug, kafka, loki, splunk_hec, syslog]

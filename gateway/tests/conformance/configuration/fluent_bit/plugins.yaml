parsers:
  - {name: line, format: regex, regex: '^<(?<pri>[0-9]+)>(?<log>.*)', decode_field_as: json log}
multiline_parsers:
  - {name: stack, type: regex, rules: [{state: start_state, regex: '/^[0-9]/', next_state: cont}]}
pipeline:
  inputs:
    - {name: tail, path: /var/log/containers/*.log, tag: kube.*, parser: docker, path_key: file, offset_key: offset}
    - {name: tail, path: /var/log/app.log, multiline.parser: stack}
    - {name: systemd, tag: host.*, systemd_filter: _SYSTEMD_UNIT=kubelet.service, strip_underscores: on}
    - {name: forward, tag_prefix: remote.}
    - {name: http}
    - {name: tcp}
    - {name: syslog, mode: udp, parser: line}
  filters:
    - {name: kubernetes, match: kube.*, merge_log: on, keep_log: off, k8s-logging.exclude: on}
    - {name: record_modifier, match: '*', record: 'host ${HOSTNAME}'}
    - {name: stdout, match: debug}
  outputs:
    - {name: es, match: '*', generate_id: on, tls: on, logstash_format: on, logstash_prefix_key: app}
    - {name: file, match: '*', path: /var/log/out}
    - {name: forward, match_regex: 'a|b', tag: 'copy.$TAG[0]'}
    - {name: kafka, match: '*', brokers: 'kafka:9092', topics: logs}
    - {name: loki, match: '*', labels: "job=a, $kubernetes['pod_name']", auto_kubernetes_labels: on, line_format: key_value, drop_single_key: on}
    - {name: s3, match: '*', bucket: logs}
    - {name: splunk, match: '*', splunk_token: token}
    - {name: 'null', match: '*'}
    - {name: kafka, match: '*', brokers: 'kafka:9093', topic_key: topic, dynamic_topic: on, rdkafka.security.protocol: SASL_SSL, rdkafka.sasl.mechanisms: SCRAM-SHA-512, rdkafka.sasl.username: a, rdkafka.sasl.password: b}
    - {name: opensearch, match: '*', aws_auth: on, aws_region: eu-west-1}
    - {name: forward}

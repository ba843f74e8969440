filebeat.inputs:
  - type: filestream
    id: shop
    paths: [/var/log/shop/*]
    prospector.scanner.exclude_files: ['\.gz$']
    parsers:
      - multiline: {pattern: '^\d{4}', negate: true, match: after, timeout: 2}
    fields.team: ${TEAM:web}
  - type: journald

processors:
  - add_host_metadata.when.not.contains.tags: forwarded
  - add_cloud_metadata: ~

output.logstash:
  hosts: [logstash-1, "logstash-2:5045"]
  loadbalance: true
  ssl.verification_mode: none

# Alert rules for Prometheus and Mimir. A ledger series appears with its first item, which increase() does not detect,
# so some rules also match new series. Each runbook_url is relative to the root of the repository.

groups:
  - name: corten
    rules:
      - alert: CortenDataDropped
        expr: (increase(corten_ledger_items_total{outcome="dropped", reason!~"deduplicated|handed_off|log_budget|moved|no_value|write_relabel"}[10m]) > 0 or (corten_ledger_items_total{outcome="dropped", reason!~"deduplicated|handed_off|log_budget|moved|no_value|write_relabel"} > 0 unless corten_ledger_items_total{outcome="dropped", reason!~"deduplicated|handed_off|log_budget|moved|no_value|write_relabel"} offset 10m)) and on (job, instance, component) corten_queue_items
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} dropped acknowledged {{ $labels.signal }}: {{ $labels.reason }}."
          runbook_url: docs/troubleshoot/runbooks.md#cortendatadropped
      - alert: CortenDeadLetters
        expr: increase(corten_ledger_items_total{outcome="dead_lettered"}[10m]) > 0 or (corten_ledger_items_total{outcome="dead_lettered"} > 0 unless corten_ledger_items_total{outcome="dead_lettered"} offset 10m)
        labels:
          severity: warning
        annotations:
          summary: "The backend of {{ $labels.component }} rejected {{ $labels.signal }} ({{ $labels.reason }}). See the Queues page of {{ $labels.instance }} for the error."
          runbook_url: docs/troubleshoot/runbooks.md#cortendeadletters
      - alert: CortenDeadLettersEvicted
        expr: increase((corten_dead_letter_evicted_items_total - corten_dead_letter_expired_items_total or corten_dead_letter_evicted_items_total)[10m:1m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Dead letters of {{ $labels.component }} on {{ $labels.instance }} were evicted by newer ones."
          runbook_url: docs/troubleshoot/runbooks.md#cortendeadlettersevicted
      - alert: CortenQueueBehind
        expr: corten_queue_oldest_seconds > 300 and corten_queue_paused == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind: some data is parked, or its backend is down or too slow. The data is on disk, and `corten status` names the cause."
          runbook_url: docs/troubleshoot/runbooks.md#cortenqueuebehind
      - alert: CortenQueueFillingUp
        expr: corten_queue_time_to_full_seconds < 4 * 3600
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The queue of {{ $labels.component }} on {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}."
          runbook_url: docs/troubleshoot/runbooks.md#cortenqueuefillingup
      - alert: CortenRefusingData
        expr: rate(corten_ledger_items_total{outcome="refused"}[5m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} is refusing {{ $labels.signal }}: {{ $labels.reason }}."
          runbook_url: docs/troubleshoot/runbooks.md#cortenrefusingdata
      - alert: CortenWALCorrupted
        expr: corten_wal_corruptions_total > 0
        labels:
          severity: critical
        annotations:
          summary: "The write-ahead log of {{ $labels.instance }} is corrupt. See /-/healthy for the location."
          runbook_url: docs/troubleshoot/runbooks.md#cortenwalcorrupted
      - alert: CortenWALWriteFailures
        expr: increase(corten_wal_reopened_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A disk write failed on {{ $labels.instance }}, and its write-ahead log was reopened."
          runbook_url: docs/troubleshoot/runbooks.md#cortenwalwritefailures
      - alert: CortenConfigNotLoaded
        expr: corten_config_last_load_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to reload its configuration and is running the previous one."
          runbook_url: docs/troubleshoot/runbooks.md#cortenconfignotloaded
      - alert: CortenUnhealthyComponents
        expr: corten_component_controller_running_components{health_type!="healthy"} > 0 or corten_component_partly_failing > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} components on {{ $labels.instance }} are {{ or $labels.health_type `partly failing` }}."
          runbook_url: docs/troubleshoot/runbooks.md#cortenunhealthycomponents
      - alert: CortenClusterPeersMissing
        expr: corten_cluster_missing_peers > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} cluster members. Their queued data remains on their disks."
          runbook_url: docs/troubleshoot/runbooks.md#cortenclusterpeersmissing
      - alert: CortenClusterNoQuorum
        expr: corten_cluster_no_quorum == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of its cluster."
          runbook_url: docs/troubleshoot/runbooks.md#cortenclusternoquorum
      - alert: CortenClusterNodeNameConflict
        expr: corten_cluster_node_name_conflict == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Another node has the same name as {{ $labels.instance }}."
          runbook_url: docs/troubleshoot/runbooks.md#cortenclusternodenameconflict
      - alert: CortenClusterConfigMismatch
        expr: corten_cluster_config_mismatch > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has peers with a different configuration."
          runbook_url: docs/troubleshoot/runbooks.md#cortenclusterconfigmismatch
      - alert: CortenKafkaLogNearRetention
        expr: max without (instance, pod) (corten_kafka_log_expiring_messages) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Undelivered data in the Kafka topic {{ $labels.topic }} is older than half of its retention."
          runbook_url: docs/troubleshoot/runbooks.md#cortenkafkalognearretention
      - alert: CortenKafkaLogWritesFailing
        expr: rate(corten_kafka_log_failed_items_total[2m]) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot write to the Kafka topic {{ $labels.topic }}."
          runbook_url: docs/troubleshoot/runbooks.md#cortenkafkalogwritesfailing
      - alert: CortenFleetEdgesFailed
        expr: max without (instance, pod) (corten_fleet_edges{state=~"failed|unhealthy|unmatched"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} edges of {{ $labels.component_id }} are in the state {{ $labels.state }}. `corten fleet status` lists them with the cause."
          runbook_url: docs/troubleshoot/runbooks.md#cortenfleetedgesfailed
      - alert: CortenFleetEdgesSilent
        expr: max without (instance, pod) (corten_fleet_edges{state="silent"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} edges of {{ $labels.component_id }} have stopped polling. `corten fleet status` lists them."
          runbook_url: docs/troubleshoot/runbooks.md#cortenfleetedgessilent

# Alert rules for Prometheus and Mimir. A row of the ledger appears with its first item, which increase() does not see:
# so some rules also ask for rows that are new.

groups:
  - name: corten
    rules:
      - alert: CortenDataDropped
        expr: (increase(corten_ledger_items_total{outcome="dropped"}[10m]) > 0 or (corten_ledger_items_total{outcome="dropped"} > 0 unless corten_ledger_items_total{outcome="dropped"} offset 10m)) and on (job, instance, component) corten_queue_items
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} dropped {{ $labels.signal }} that were acknowledged: {{ $labels.reason }}."
      - alert: CortenDeadLetters
        expr: increase(corten_ledger_items_total{outcome="dead_lettered"}[10m]) > 0 or (corten_ledger_items_total{outcome="dead_lettered"} > 0 unless corten_ledger_items_total{outcome="dead_lettered"} offset 10m)
        labels:
          severity: warning
        annotations:
          summary: "The backend of {{ $labels.component }} rejected {{ $labels.signal }} ({{ $labels.reason }}). The page Queues of {{ $labels.instance }} has them, with its error."
      - alert: CortenDeadLettersEvicted
        expr: increase(corten_dead_letter_evicted_items_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Dead letters of {{ $labels.component }} on {{ $labels.instance }} were evicted by newer ones."
      - alert: CortenQueueBehind
        expr: corten_queue_oldest_seconds > 300 and corten_queue_paused == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind: its backend is down or too slow. The data is on disk."
      - alert: CortenQueueFillingUp
        expr: corten_queue_time_to_full_seconds < 4 * 3600
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The queue of {{ $labels.component }} on {{ $labels.instance }} is full in {{ $value | humanizeDuration }}."
      - alert: CortenRefusingData
        expr: rate(corten_ledger_items_total{outcome="refused"}[5m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.component }} on {{ $labels.instance }} refuses {{ $labels.signal }}: {{ $labels.reason }}."
      - alert: CortenWALCorrupted
        expr: corten_wal_corruptions_total > 0
        labels:
          severity: critical
        annotations:
          summary: "The write-ahead log of {{ $labels.instance }} is corrupted; /-/healthy says where."
      - alert: CortenWALWriteFailures
        expr: increase(corten_wal_reopened_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A write to the disk of {{ $labels.instance }} failed, and its write-ahead log was opened again."
      - alert: CortenConfigNotLoaded
        expr: corten_config_last_load_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not load its configuration and runs the one before."
      - alert: CortenUnhealthyComponents
        expr: corten_component_controller_running_components{health_type!="healthy"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} components on {{ $labels.instance }} are {{ $labels.health_type }}."
      - alert: CortenClusterPeersMissing
        expr: corten_cluster_missing_peers > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} misses {{ $value }} members of its cluster. What they had queued is on their disks."
      - alert: CortenClusterNoQuorum
        expr: corten_cluster_no_quorum == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is cut off from most of its cluster."
      - alert: CortenClusterNodeNameConflict
        expr: corten_cluster_node_name_conflict == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Another node has the name of {{ $labels.instance }}."
      - alert: CortenClusterConfigMismatch
        expr: corten_cluster_config_mismatch > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has peers that run another configuration."

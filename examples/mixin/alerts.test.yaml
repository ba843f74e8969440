# promtool test rules alerts.test.yaml

rule_files: [alerts.yaml]

tests:
  - name: the first item dropped by a destination fires an alert, and filtered items do not
    interval: 1m
    input_series:
      - series: corten_ledger_items_total{instance="a", component="filter", signal="logs", outcome="dropped", reason="filtered"}
        values: 0+100x30
      # With stage.multiline, the component of a log budget has a queue.
      - series: corten_ledger_items_total{instance="a", component="process", signal="logs", outcome="dropped", reason="log_budget"}
        values: 0+100x30
      - series: corten_queue_items{instance="a", component="process", signal="logs"}
        values: 0x30
      # An appended rule also applies to queued samples.
      - series: corten_ledger_items_total{instance="a", component="mimir", signal="metrics", outcome="dropped", reason="write_relabel"}
        values: 0+100x30
      - series: corten_queue_items{instance="a", component="mimir", signal="metrics"}
        values: 0x30
      - series: corten_queue_items{instance="a", component="loki", signal="logs"}
        values: 0x30
      - series: corten_ledger_items_total{instance="a", component="loki", signal="logs", outcome="dropped", reason="queue_full"}
        values: _x15 5x15
    promql_expr_test:
      - expr: count by (alertname, component, reason) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname, component, reason) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="CortenDataDropped", component="loki", reason="queue_full"}', value: 1 }
      - expr: count by (alertname, component, reason) (ALERTS{alertstate="firing"})
        eval_time: 29m
        exp_samples: []

  - name: dead letters that are evicted for space fire an alert, and those over the cap do not
    interval: 1m
    input_series:
      - { series: 'corten_dead_letter_evicted_items_total{instance="a", component="capped"}', values: 0+100x15 }
      - { series: 'corten_dead_letter_expired_items_total{instance="a", component="capped"}', values: 0+100x15 }
      - { series: 'corten_dead_letter_evicted_items_total{instance="a", component="full"}', values: 0+101x15 }
      - { series: 'corten_dead_letter_expired_items_total{instance="a", component="full"}', values: 0+100x15 }
      - { series: 'corten_dead_letter_evicted_items_total{instance="b", component="earlier_release"}', values: 0+1x15 }
    promql_expr_test:
      - expr: count by (alertname, component) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="CortenDeadLettersEvicted", component="full"}', value: 1 }
          - { labels: '{alertname="CortenDeadLettersEvicted", component="earlier_release"}', value: 1 }

  - name: a paused queue fires an alert when it fills up, but not when it falls behind
    interval: 1m
    input_series:
      - { series: 'corten_queue_oldest_seconds{instance="a", component="down"}', values: 0+60x30 }
      - { series: 'corten_queue_paused{instance="a", component="down"}', values: 0x30 }
      - { series: 'corten_queue_oldest_seconds{instance="a", component="paused"}', values: 0+60x30 }
      - { series: 'corten_queue_paused{instance="a", component="paused"}', values: 1x30 }
      - { series: 'corten_queue_time_to_full_seconds{instance="a", component="paused"}', values: 3000x30 }
    promql_expr_test:
      - expr: count by (alertname, component) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="CortenQueueBehind", component="down"}', value: 1 }
          - { labels: '{alertname="CortenQueueFillingUp", component="paused"}', value: 1 }

  - name: an old Kafka backlog fires one alert for the tier, and a leader election fires none
    interval: 1m
    input_series:
      - { series: 'corten_kafka_log_expiring_messages{instance="a", topic="old"}', values: 7x10 }
      - { series: 'corten_kafka_log_expiring_messages{instance="b", topic="old"}', values: 7x10 }
      - { series: 'corten_kafka_log_expiring_messages{instance="a", topic="fresh"}', values: 0x10 }
      - { series: 'corten_kafka_log_failed_items_total{instance="a", topic="down"}', values: 0+9x10 }
      - { series: 'corten_kafka_log_failed_items_total{instance="a", topic="fresh"}', values: 0x3 9x6 }
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="CortenKafkaLogNearRetention", topic="old"}', value: 1 }
          - { labels: '{alertname="CortenKafkaLogWritesFailing", topic="down"}', value: 1 }

  - name: failed and silent edges fire one alert for the tier, and stopped ones fire none
    interval: 1m
    input_series:
      - { series: 'corten_fleet_edges{instance="a", state="failed"}', values: 1x10 }
      - { series: 'corten_fleet_edges{instance="b", state="failed"}', values: 1x10 }
      - { series: 'corten_fleet_edges{instance="a", state="silent"}', values: 2x10 }
      - { series: 'corten_fleet_edges{instance="a", state="stopped"}', values: 3x10 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="CortenFleetEdgesFailed"}', value: 1 }
          - { labels: '{alertname="CortenFleetEdgesSilent"}', value: 1 }

  - name: an unhealthy edge fires an alert, unless it recovers soon
    interval: 1m
    input_series:
      - { series: 'corten_fleet_edges{group="stores", state="unhealthy"}', values: 1x10 }
      - { series: 'corten_fleet_edges{group="offices", state="unhealthy"}', values: _x6 1x2 stale }
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="CortenFleetEdgesFailed", group="stores"}', value: 1 }

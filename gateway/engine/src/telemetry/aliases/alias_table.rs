//! Every other name of Corten's own metrics.

use super::{
    MetricAlias::{self, Alloy, AlloyWithoutTotal, Collector},
    collector::{CollectorMetric, ZeroSeries},
};

const PROCESS: CollectorMetric = CollectorMetric {
    name: "",
    unit: "",
    help: "",
    role: "",
    signal_label: None,
    add: None,
    subtract: None,
    zeros: ZeroSeries::AsInSource,
    is_alloy_only: false,
};
const RECEIVER: CollectorMetric = CollectorMetric {
    role: "receiver",
    zeros: ZeroSeries::FromStart,
    ..PROCESS
};
const PROCESSOR: CollectorMetric = CollectorMetric {
    role: "processor",
    ..PROCESS
};
const EXPORTER: CollectorMetric = CollectorMetric {
    role: "exporter",
    zeros: ZeroSeries::FromStart,
    ..PROCESS
};

/// The registered name of a family, and one of its aliases.
pub(super) const ALIASES: &[(&str, MetricAlias)] = &[
    ("corten_build_info", Alloy("alloy_build_info")),
    (
        "corten_component_controller_evaluating",
        Alloy("alloy_component_controller_evaluating"),
    ),
    (
        "corten_component_controller_running_components",
        Alloy("alloy_component_controller_running_components"),
    ),
    (
        "corten_component_dependencies_wait_seconds",
        Alloy("alloy_component_dependencies_wait_seconds"),
    ),
    (
        "corten_component_evaluation_queue_size",
        Alloy("alloy_component_evaluation_queue_size"),
    ),
    (
        "corten_component_evaluation_seconds",
        Alloy("alloy_component_evaluation_seconds"),
    ),
    ("corten_config_hash", Alloy("alloy_config_hash")),
    (
        "corten_config_last_load_success_timestamp_seconds",
        Alloy("alloy_config_last_load_success_timestamp_seconds"),
    ),
    (
        "corten_config_last_load_successful",
        Alloy("alloy_config_last_load_successful"),
    ),
    (
        "corten_config_load_failures",
        Alloy("alloy_config_load_failures"),
    ),
    (
        "process_cpu_seconds",
        Alloy("alloy_resources_process_cpu_seconds"),
    ),
    (
        "process_resident_memory_bytes",
        Alloy("alloy_resources_process_resident_memory_bytes"),
    ),
    (
        "process_start_time_seconds",
        Alloy("alloy_resources_process_start_time_seconds"),
    ),
    (
        "process_virtual_memory_bytes",
        Alloy("alloy_resources_process_virtual_memory_bytes"),
    ),
    (
        "prometheus_relabel_cache_size",
        Alloy("alloy_prometheus_relabel_cache_size"),
    ),
    (
        "corten_component_evaluation_slow_seconds",
        AlloyWithoutTotal("alloy_component_evaluation_slow_seconds"),
    ),
    (
        "prometheus_relabel_cache_hits",
        AlloyWithoutTotal("alloy_prometheus_relabel_cache_hits"),
    ),
    (
        "prometheus_relabel_cache_misses",
        AlloyWithoutTotal("alloy_prometheus_relabel_cache_misses"),
    ),
    (
        "prometheus_relabel_cache_ttl_evictions",
        AlloyWithoutTotal("alloy_prometheus_relabel_cache_ttl_evictions"),
    ),
    (
        "prometheus_relabel_metrics_processed",
        AlloyWithoutTotal("alloy_prometheus_relabel_metrics_processed"),
    ),
    (
        "prometheus_relabel_metrics_written",
        AlloyWithoutTotal("alloy_prometheus_relabel_metrics_written"),
    ),
    (
        "loki_relabel_cache_hits",
        AlloyWithoutTotal("loki_relabel_cache_hits"),
    ),
    (
        "loki_relabel_cache_misses",
        AlloyWithoutTotal("loki_relabel_cache_misses"),
    ),
    (
        "loki_relabel_entries_processed",
        AlloyWithoutTotal("loki_relabel_entries_processed"),
    ),
    (
        "loki_relabel_entries_written",
        AlloyWithoutTotal("loki_relabel_entries_written"),
    ),
    (
        "loki_source_api_entries_written",
        AlloyWithoutTotal("loki_source_api_entries_written"),
    ),
    (
        "pyroscope_relabel_cache_hits",
        AlloyWithoutTotal("pyroscope_relabel_cache_hits"),
    ),
    (
        "pyroscope_relabel_cache_misses",
        AlloyWithoutTotal("pyroscope_relabel_cache_misses"),
    ),
    (
        "pyroscope_relabel_profiles_dropped",
        AlloyWithoutTotal("pyroscope_relabel_profiles_dropped"),
    ),
    (
        "pyroscope_relabel_profiles_processed",
        AlloyWithoutTotal("pyroscope_relabel_profiles_processed"),
    ),
    (
        "pyroscope_relabel_profiles_written",
        AlloyWithoutTotal("pyroscope_relabel_profiles_written"),
    ),
    // Items that a converter drops were already counted by their source.
    (
        "corten_ledger_items",
        Collector(CollectorMetric {
            name: "otelcol_receiver_accepted_ITEMS",
            help: "Items accepted from clients.",
            add: Some(("outcome", "accepted")),
            subtract: Some(("outcome", "dropped")),
            ..RECEIVER
        }),
    ),
    (
        "corten_ledger_items",
        Collector(CollectorMetric {
            name: "otelcol_receiver_refused_ITEMS",
            help: "Items refused.",
            add: Some(("outcome", "refused")),
            ..RECEIVER
        }),
    ),
    // By default, the Collector also counts every failure as refused. Dashboards add this counter
    // to the others, so their error ratios are empty without it.
    (
        "corten_component_forwarded_items",
        Collector(CollectorMetric {
            name: "otelcol_receiver_failed_ITEMS",
            help: "Always 0, because failed items count as refused.",
            zeros: ZeroSeries::Always,
            ..RECEIVER
        }),
    ),
    // `otelcol.receiver.prometheus` gets its items from a scrape component. In a Collector
    // configuration, that component is part of the receiver and has counted them.
    (
        "corten_component_items",
        Collector(CollectorMetric {
            name: "otelcol_receiver_accepted_ITEMS",
            help: "Items accepted from clients.",
            add: Some(("outcome", "taken")),
            is_alloy_only: true,
            ..RECEIVER
        }),
    ),
    (
        "corten_component_items",
        Collector(CollectorMetric {
            name: "otelcol_receiver_refused_ITEMS",
            help: "Items refused.",
            add: Some(("outcome", "refused")),
            is_alloy_only: true,
            ..RECEIVER
        }),
    ),
    (
        "corten_ledger_items",
        Collector(CollectorMetric {
            name: "otelcol_exporter_sent_ITEMS",
            help: "Items delivered.",
            add: Some(("outcome", "delivered")),
            ..EXPORTER
        }),
    ),
    (
        "corten_undelivered_items",
        Collector(CollectorMetric {
            name: "otelcol_exporter_send_failed_ITEMS",
            help: "Items dead-lettered, or dropped after they were queued.",
            add: Some(("step", "send")),
            ..EXPORTER
        }),
    ),
    (
        "corten_undelivered_items",
        Collector(CollectorMetric {
            name: "otelcol_exporter_enqueue_failed_ITEMS",
            help: "Items dropped because the queue was full.",
            add: Some(("step", "enqueue")),
            ..EXPORTER
        }),
    ),
    (
        "corten_queue_items",
        Collector(CollectorMetric {
            name: "otelcol_exporter_queue_size",
            unit: "{item}",
            help: "Queued items.",
            signal_label: Some("data_type"),
            ..EXPORTER
        }),
    ),
    (
        "corten_queue_capacity_items",
        Collector(CollectorMetric {
            name: "otelcol_exporter_queue_capacity",
            unit: "{item}",
            help: "Estimated capacity in items.",
            signal_label: Some("data_type"),
            zeros: ZeroSeries::AsInSource,
            ..EXPORTER
        }),
    ),
    (
        "corten_component_items",
        Collector(CollectorMetric {
            name: "otelcol_processor_incoming_items",
            unit: "{item}",
            help: "Items passed to the processor.",
            signal_label: Some("otel_signal"),
            zeros: ZeroSeries::Omitted,
            ..PROCESSOR
        }),
    ),
    (
        "corten_component_forwarded_items",
        Collector(CollectorMetric {
            name: "otelcol_processor_outgoing_items",
            unit: "{item}",
            help: "Items forwarded by the processor.",
            signal_label: Some("otel_signal"),
            zeros: ZeroSeries::Omitted,
            ..PROCESSOR
        }),
    ),
    (
        "corten_batch_size_items",
        Collector(CollectorMetric {
            name: "otelcol_processor_batch_batch_send_size",
            unit: "{unit}",
            help: "Items per batch.",
            ..PROCESSOR
        }),
    ),
    (
        "corten_batch_size_triggers",
        Collector(CollectorMetric {
            name: "otelcol_processor_batch_batch_size_trigger_send",
            unit: "{time}",
            help: "Batches that reached their size.",
            ..PROCESSOR
        }),
    ),
    (
        "corten_batch_timeout_triggers",
        Collector(CollectorMetric {
            name: "otelcol_processor_batch_timeout_trigger_send",
            unit: "{time}",
            help: "Batches that reached their timeout.",
            ..PROCESSOR
        }),
    ),
    (
        "corten_batch_metadata_combinations",
        Collector(CollectorMetric {
            name: "otelcol_processor_batch_metadata_cardinality",
            unit: "{combination}",
            help: "Distinct combinations of metadata values.",
            ..PROCESSOR
        }),
    ),
    (
        "corten_ledger_items",
        Collector(CollectorMetric {
            name: "otelcol_processor_filter_KIND_filtered",
            unit: "1",
            help: "Items dropped by the filter.",
            role: "filter",
            add: Some(("reason", "filtered")),
            ..PROCESSOR
        }),
    ),
    (
        "corten_memory_limiter_accepted_items",
        Collector(CollectorMetric {
            name: "otelcol_processor_memory_limiter_accepted_ITEMS",
            help: "Items accepted by the memory limiter.",
            ..PROCESSOR
        }),
    ),
    (
        "corten_memory_limiter_refused_items",
        Collector(CollectorMetric {
            name: "otelcol_processor_memory_limiter_refused_ITEMS",
            help: "Items refused by the memory limiter.",
            ..PROCESSOR
        }),
    ),
    (
        "process_cpu_seconds",
        Collector(CollectorMetric {
            name: "otelcol_process_cpu_seconds",
            unit: "s",
            help: "CPU time used.",
            ..PROCESS
        }),
    ),
    (
        "process_resident_memory_bytes",
        Collector(CollectorMetric {
            name: "otelcol_process_memory_rss",
            help: "Resident memory.",
            unit: "By",
            ..PROCESS
        }),
    ),
    (
        "corten_uptime_seconds",
        Collector(CollectorMetric {
            name: "otelcol_process_uptime",
            help: "Time since the process started.",
            unit: "s",
            ..PROCESS
        }),
    ),
];

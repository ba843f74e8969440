//! Converts Collector connectors.

use super::{CollectorComponent, SIGNALS, agent, failover, routing};
use crate::{
    body::{BlockBody, quote},
    table::{
        Converter, FieldMapping, any, block, blocks, boolean, custom, duration, elsewhere, ignored,
        number, ottl, section, text, texts, unsupported,
    },
    yaml::YamlNode,
};

pub(super) const ALL: &[CollectorComponent] = &[
    agent::SPANLOGS,
    failover::CONNECTOR,
    routing::CONNECTOR,
    CollectorComponent {
        names: &["forward"],
        component: "otelcol.connector.forward",
        fields: &[],
        signals: SIGNALS,
        companions: None,
    },
    CollectorComponent {
        names: &["count"],
        component: "otelcol.connector.count",
        fields: COUNT,
        signals: &["metrics"],
        companions: None,
    },
    CollectorComponent {
        names: &["exceptions"],
        component: "otelcol.connector.exceptions",
        fields: EXCEPTIONS,
        signals: &["metrics", "logs"],
        companions: None,
    },
    CollectorComponent {
        names: &["grafanacloud", "grafana_cloud"],
        component: "otelcol.connector.host_info",
        fields: &[
            texts("host_identifiers"),
            duration("metrics_flush_interval").default("60s"),
        ],
        signals: &["metrics"],
        companions: None,
    },
    CollectorComponent {
        names: &["signaltometrics", "signal_to_metrics"],
        component: "otelcol.connector.signaltometrics",
        fields: SIGNALTOMETRICS,
        signals: &["metrics"],
        companions: None,
    },
    CollectorComponent {
        names: &["spanmetrics", "span_metrics"],
        component: "otelcol.connector.spanmetrics",
        fields: SPANMETRICS,
        signals: &["metrics"],
        companions: None,
    },
    CollectorComponent {
        names: &["servicegraph", "service_graph"],
        component: "otelcol.connector.servicegraph",
        fields: SERVICEGRAPH,
        signals: &["metrics"],
        companions: None,
    },
];

const EXCEPTIONS: &[FieldMapping] = &[
    custom("dimensions", |_, connector, body| {
        if connector
            .get("dimensions")
            .is_some_and(|list| list.elements().is_empty())
        {
            body.set("disable_default_dimensions", "true");
        }
    }),
    blocks("dimensions", &[text("name"), text("default").required()]).named("dimension"),
    block("exemplars", &[boolean("enabled")]),
];

const COUNT: &[FieldMapping] = &[
    elsewhere("spans"),
    elsewhere("spanevents"),
    elsewhere("metrics"),
    elsewhere("datapoints"),
    // This one field converts the counts of all signals.
    custom("logs", convert_counts).absent("one metric"),
    unsupported("profiles", "this connector does not support profiles"),
];

/// The countable item types and their default metrics.
const COUNTED: [(&str, &str, &str); 5] = [
    ("spans", "trace.span.count", "spans"),
    ("spanevents", "trace.span.event.count", "span events"),
    ("metrics", "metric.count", "metrics"),
    ("datapoints", "metric.datapoint.count", "data points"),
    ("logs", "log.record.count", "log records"),
];

/// Converts each named metric to a block.
fn convert_counts(converter: &mut Converter, connector: &YamlNode, body: &mut BlockBody) {
    const METRIC: &[FieldMapping] = &[
        text("description"),
        ottl("conditions"),
        blocks("attributes", &[text("key"), any("default_value")]),
    ];
    for (key, own, what) in COUNTED {
        let metrics = connector
            .get(key)
            .map(YamlNode::entries)
            .unwrap_or_default();
        for metric in metrics {
            let mut arguments = BlockBody::default();
            arguments.set("name", quote(&metric.key));
            arguments.append(converter.convert(METRIC, &metric.value));
            body.block(key, arguments);
        }
        if metrics.is_empty() {
            let mut arguments = BlockBody::default();
            let description = format!("The number of {what} observed.");
            arguments.set("name", quote(own));
            arguments.set("description", quote(&description));
            body.block(key, arguments);
        }
    }
}

const SIGNALTOMETRICS: &[FieldMapping] = &[
    text("error_mode").default("ignore"),
    blocks("spans", METRIC),
    blocks("datapoints", METRIC),
    blocks("logs", METRIC),
    unsupported("profiles", "this connector does not support profiles"),
];

const METRIC: &[FieldMapping] = &[
    text("name"),
    text("description"),
    text("unit"),
    blocks("include_resource_attributes", ATTRIBUTE),
    blocks("attributes", ATTRIBUTE),
    ottl("conditions"),
    block("histogram", &[any("buckets"), text("count"), text("value")]),
    block(
        "exponential_histogram",
        &[
            number("max_size").default("160"),
            text("count"),
            text("value"),
        ],
    ),
    block("sum", &[text("value"), boolean("monotonic")]),
    block("gauge", &[text("value")]),
];

const ATTRIBUTE: &[FieldMapping] = &[
    text("key"),
    text("keys_expression"),
    boolean("optional"),
    any("default_value"),
];

const DIMENSION: &[FieldMapping] = &[text("name"), text("default"), text("glob")];

const SPANMETRICS: &[FieldMapping] = &[
    blocks("dimensions", DIMENSION).named("dimension"),
    blocks("calls_dimensions", DIMENSION).named("calls_dimension"),
    texts("exclude_dimensions"),
    boolean("include_collector_instance_id"),
    ignored(
        "add_resource_attributes",
        "the metrics always keep their resource attributes",
    ),
    number("dimensions_cache_size"),
    boolean("enable_metrics_sampling_method"),
    custom("aggregation_temporality", |converter, connector, body| {
        let temporality = converter.constant(connector, "aggregation_temporality");
        if temporality.ends_with("DELTA") {
            body.set("aggregation_temporality", quote("DELTA"));
        }
    }),
    custom("histogram", convert_histogram).absent("explicit"),
    duration("metrics_flush_interval").default("60s"),
    duration("metrics_expiration"),
    duration("series_expiration"),
    number("metric_timestamp_cache_size").default("1000"),
    text("namespace").default("traces.span.metrics"),
    number("resource_metrics_cache_size").default("1000"),
    number("aggregation_cardinality_limit"),
    texts("resource_metrics_key_attributes"),
    block(
        "exemplars",
        &[
            boolean("enabled"),
            number("max_per_data_point").default("5"),
        ],
    ),
    block(
        "events",
        &[
            boolean("enabled"),
            blocks("dimensions", DIMENSION).named("dimension"),
        ],
    ),
    texts("include_instrumentation_scope"),
];

/// Converts `histogram`, which requires a bucket type in the result.
fn convert_histogram(converter: &mut Converter, connector: &YamlNode, body: &mut BlockBody) {
    const HISTOGRAM: &[FieldMapping] = &[
        boolean("disable"),
        text("unit").default("ms"),
        section("exponential", &[number("max_size").default("160")]),
        section("explicit", &[texts("buckets")]),
        blocks("dimensions", DIMENSION).named("dimension"),
    ];
    let empty_node = YamlNode::default();
    let histogram = connector.get("histogram").unwrap_or(&empty_node);
    let mut arguments = converter.convert(HISTOGRAM, histogram);
    if histogram
        .entry("exponential")
        .or(histogram.entry("explicit"))
        .is_none()
    {
        arguments.block("explicit", BlockBody::default());
    }
    body.block("histogram", arguments);
}

const SERVICEGRAPH: &[FieldMapping] = &[
    texts("latency_histogram_buckets"),
    number("exponential_histogram_max_size"),
    texts("dimensions"),
    block(
        "store",
        &[
            number("max_items").default("10000"),
            duration("ttl").default("10s"),
        ],
    ),
    duration("cache_loop").default("1m"),
    duration("store_expiration_loop").default("2s"),
    texts("virtual_node_peer_attributes"),
    boolean("virtual_node_extra_label"),
    duration("metrics_flush_interval").default("60s"),
    text("database_name_attribute"),
    texts("database_name_attributes"),
];

//! Converts the receivers that scrape a service, and the settings that all scrapers share.

use crate::{
    body::{BlockBody, list, quote},
    otelcol::{kafka, transport::CLIENT_TLS},
    table::{
        Converter, FieldKind, FieldMapping, also, block, blocks, boolean, custom, duration,
        elsewhere, ignored, map, sorted_object, text, texts, texts_map, unsupported,
    },
    yaml::YamlNode,
};

pub(super) const SCHEDULE: &[FieldMapping] = &[
    duration("collection_interval").required(),
    duration("initial_delay").default("1s"),
    duration("timeout"),
];

pub(super) const SCRAPER: &[FieldMapping] = &[
    also(SCHEDULE),
    custom("metrics", |converter, receiver, body| {
        merge_enabled_flags(converter, &[receiver], "metrics", body)
    }),
    custom("resource_attributes", |converter, receiver, body| {
        merge_enabled_flags(converter, &[receiver], "resource_attributes", body)
    }),
];

const USE_FILTER: &str = "add a `filter` processor";

const SWITCH: &[FieldMapping] = &[
    elsewhere("enabled"),
    elsewhere("attributes"),
    text("aggregation_strategy").named("strategy"),
    unsupported("metrics_include", USE_FILTER),
    unsupported("metrics_exclude", USE_FILTER),
];

/// Merges the `NAME: {enabled: BOOL}` entries under `key` in all `parents` into one map, and
/// adds a block for each metric that lists its `attributes`.
pub(super) fn merge_enabled_flags(
    converter: &mut Converter,
    parents: &[&YamlNode],
    key: &str,
    body: &mut BlockBody,
) {
    let mut fields = Vec::new();
    let mut aggregations = BlockBody::default();
    for entry in parents
        .iter()
        .filter_map(|parent| parent.get(key))
        .flat_map(YamlNode::entries)
    {
        let strategy = converter.convert(SWITCH, &entry.value);
        if let Some(attributes) = entry.value.get("attributes")
            && entry.value.text_of("enabled") != "false"
        {
            let mut aggregation = BlockBody::default();
            aggregation.set("metric", quote(&entry.key));
            aggregation.set(
                "attributes",
                converter.collection(FieldKind::Texts, attributes),
            );
            aggregation.append(strategy);
            aggregations.block("aggregation", aggregation);
        }
        if let Some(enabled) = entry.value.entry("enabled")
            && let Some(value) = converter.value(FieldKind::Bool, enabled)
        {
            fields.push((entry.key.clone(), value));
        }
    }
    if !fields.is_empty() {
        body.set(key, sorted_object(fields));
    }
    body.append(aggregations);
}

pub(super) const TLS_FILES: &[FieldMapping] =
    &[text("ca_file"), text("cert_file"), text("key_file")];

const HTTP_CLIENT: &[FieldMapping] = &[
    texts_map("headers").named("http_headers"),
    text("proxy_url"),
    block(
        "tls",
        &[
            also(TLS_FILES),
            text("ca_pem"),
            text("cert_pem"),
            text("key_pem"),
            boolean("insecure_skip_verify"),
            text("server_name_override").named("server_name"),
            ignored("insecure", "the URL scheme decides whether TLS is used"),
        ],
    )
    .named("tls_config"),
    unsupported(
        "auth",
        "add a `basic_auth`, `authorization` or `oauth2` block",
    ),
];

pub(super) const DOCKER_STATS: &[FieldMapping] = &[
    text("endpoint").default("unix:///var/run/docker.sock"),
    text("api_version"),
    texts("excluded_images"),
    map("container_labels_to_metric_labels"),
    map("env_vars_to_metric_labels"),
    also(SCRAPER),
];

pub(super) const HTTPCHECK: &[FieldMapping] =
    &[also(SCRAPER), blocks("targets", TARGET).named("target")];

const TARGET: &[FieldMapping] = &[
    elsewhere("endpoint"),
    custom("endpoints", convert_endpoints).absent("[]"),
    text("method").default("GET"),
    text("body"),
    duration("timeout"),
    also(HTTP_CLIENT),
    unsupported("validations", "use `prometheus.exporter.blackbox`"),
];

fn convert_endpoints(converter: &mut Converter, target: &YamlNode, body: &mut BlockBody) {
    let nodes = ["endpoint", "endpoints"]
        .into_iter()
        .filter_map(|key| target.get(key));
    let urls: Vec<_> = nodes
        .flat_map(YamlNode::elements)
        .map(|url| converter.text(url))
        .collect();
    body.set("endpoints", list(&urls));
}

pub(super) const KAFKA: &[FieldMapping] = &[
    custom("brokers", |converter, receiver, body| {
        let default = YamlNode::string(receiver.line, "localhost:9092");
        let brokers = receiver.get("brokers").unwrap_or(&default);
        body.set("brokers", converter.collection(FieldKind::Texts, brokers));
    })
    .absent("localhost:9092"),
    texts("scrapers"),
    text("topic_match"),
    text("group_match"),
    text("client_id"),
    text("cluster_alias"),
    also(SCRAPER),
    also(kafka::SECURITY),
    ignored("protocol_version", "the version is negotiated"),
    ignored("metadata", "metadata is read in every scrape"),
    ignored("refresh_frequency", "metadata is read in every scrape"),
];

pub(super) const NGINX: &[FieldMapping] = &[text("endpoint"), also(SCRAPER), also(HTTP_CLIENT)];

const USE_OBSERVABILITY: &str = "use `database_observability.postgres`";

pub(super) const POSTGRESQL: &[FieldMapping] = &[
    text("endpoint"),
    text("transport").default("tcp"),
    text("username").required(),
    text("password").required(),
    texts("databases"),
    texts("exclude_databases"),
    also(SCRAPER),
    block(
        "tls",
        &[
            boolean("insecure"),
            boolean("insecure_skip_verify").default("true"),
            also(TLS_FILES),
        ],
    ),
    ignored("connection_pool", "one connection is open at a time"),
    unsupported("events", USE_OBSERVABILITY),
    unsupported("query_sample_collection", USE_OBSERVABILITY),
    unsupported("top_query_collection", USE_OBSERVABILITY),
];

pub(super) const REDIS: &[FieldMapping] = &[
    text("endpoint"),
    text("transport").default("tcp"),
    text("username"),
    text("password"),
    also(SCRAPER),
    custom("tls", redis_tls),
];

/// This receiver's `insecure` defaults to true, and a CA enables TLS whatever its value is.
fn redis_tls(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    let mut tls = receiver.get("tls").cloned().unwrap_or_default();
    if tls.get("ca_file").or(tls.get("ca_pem")).is_some() {
        tls.remove("insecure");
    } else if tls.get("insecure").is_none() {
        return converter
            .report
            .warn(tls.line, "`tls` has no effect without `insecure: false`");
    }
    body.block("tls", converter.convert(CLIENT_TLS, &tls));
}

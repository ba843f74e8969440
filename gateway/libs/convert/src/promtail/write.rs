//! Converts each Promtail client to its own `loki.write`, because clients can have different
//! external labels.

use crate::{
    body::{BlockBody, GeneratedBlock, block_label},
    discovery::numbered_label,
    http_client::CLIENT,
    table::{
        Converter, FieldMapping, also, bytes, custom, duration, elsewhere, group, ignored, map,
        number, text,
    },
    yaml::YamlNode,
};

const ENDPOINT: &[FieldMapping] = &[
    text("name"),
    text("url"),
    duration("batchwait").named("batch_wait").default("1s"),
    bytes("batchsize").named("batch_size").default("1MiB"),
    duration("timeout").named("remote_timeout").default("10s"),
    map("headers"),
    group(
        "backoff_config",
        &[
            duration("min_period")
                .named("min_backoff_period")
                .default("500ms"),
            duration("max_period")
                .named("max_backoff_period")
                .default("5m"),
            number("max_retries")
                .named("max_backoff_retries")
                .default("10"),
        ],
    ),
    text("tenant_id"),
    custom("drop_rate_limited_batches", convert_retry),
    also(CLIENT),
    elsewhere("external_labels"),
    ignored("stream_lag_labels", "Corten has no stream lag metric"),
];

const LIMITS: &[FieldMapping] = &[number("max_streams")];

fn convert_retry(_: &mut Converter, client: &YamlNode, body: &mut BlockBody) {
    if client.text_of("drop_rate_limited_batches") == "true" {
        body.set("retry_on_http_429", "false");
    }
}

/// Returns the write components and their receivers.
pub(super) fn build_components(
    converter: &mut Converter,
    root: &YamlNode,
    prefix: &str,
) -> (Vec<GeneratedBlock>, Vec<String>) {
    let clients = root
        .get("clients")
        .map(YamlNode::elements)
        .unwrap_or_default();
    // The deprecated `client` key is used in addition to `clients`.
    let single = root
        .get("client")
        .filter(|client| !client.text_of("url").is_empty());

    let mut blocks = Vec::new();
    let mut receivers = Vec::new();
    for (at, client) in clients.iter().chain(single).enumerate() {
        let label = numbered_label(&block_label(prefix), at);
        blocks.push(GeneratedBlock::new(
            "loki.write",
            &label,
            build_loki_write(converter, client, root),
        ));
        receivers.push(format!("loki.write.{label}.receiver"));
    }

    if let Some(scrape_configs) = root.entry("scrape_configs").filter(|_| blocks.is_empty()) {
        let message = "there are no `clients`, so all lines are discarded; add a `loki.write` and list \
             its `receiver` in `forward_to`";
        converter.report.warn(scrape_configs.line, message);
    }

    (blocks, receivers)
}

fn build_loki_write(converter: &mut Converter, client: &YamlNode, root: &YamlNode) -> BlockBody {
    let mut write = BlockBody::default();
    let endpoint = converter.convert(ENDPOINT, client);
    write.block("endpoint", endpoint);
    let labels = client.get("external_labels");
    let labels = labels.map(|labels| converter.collection(crate::table::FieldKind::Map, labels));
    write.set("external_labels", labels.unwrap_or_else(|| "{}".to_owned()));
    if let Some(limits) = root.get("limits_config") {
        write.append(converter.part(LIMITS, limits));
    }
    write
}

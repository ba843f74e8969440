//! Converts Promtail's inputs for message brokers and cloud services.

use super::{MISSING, connect_source, convert_servers};
use crate::{
    body::{BlockBody, list, quote},
    http_client::TLS,
    promtail::JobConversion,
    relabel,
    table::{
        Converter, FieldMapping, block, boolean, duration, elsewhere, map, number, text, texts,
        within,
    },
    yaml::YamlNode,
};

const KAFKA: &[FieldMapping] = &[
    texts("brokers"),
    texts("topics"),
    text("group_id")
        .default("loki.source.kafka")
        .absent("promtail"),
    text("assignor").default("range"),
    text("version").default("2.2.1"),
    block(
        "authentication",
        &[
            text("type").default("none"),
            block("tls_config", TLS),
            block(
                "sasl_config",
                &[
                    text("mechanism").default("PLAIN"),
                    text("user"),
                    text("password"),
                    boolean("use_tls"),
                    within("tls_config", TLS),
                ],
            ),
        ],
    ),
    boolean("use_incoming_timestamp"),
    map("labels"),
];

const EVENT_HUBS: &[FieldMapping] = &[
    text("fully_qualified_namespace"),
    texts("event_hubs"),
    text("group_id")
        .default("loki.source.azure_event_hubs")
        .absent("promtail"),
    boolean("use_incoming_timestamp"),
    boolean("disallow_custom_messages"),
    map("labels"),
    elsewhere("connection_string"),
];

const CLOUDFLARE: &[FieldMapping] = &[
    text("api_token"),
    text("zone_id"),
    map("labels"),
    number("workers").default("3"),
    duration("pull_range").default("1m"),
    text("fields_type").default("default"),
    texts("additional_fields"),
];

const HEROKU: &[FieldMapping] = &[
    elsewhere("server"),
    map("labels"),
    boolean("use_incoming_timestamp"),
];

const GCPLOG: &[FieldMapping] = &[
    elsewhere("subscription_type"),
    elsewhere("project_id"),
    elsewhere("subscription"),
    elsewhere("push_timeout"),
    elsewhere("server"),
    map("labels"),
    boolean("use_incoming_timestamp"),
    boolean("use_full_line"),
];

const PULL: &[FieldMapping] = &[text("project_id"), text("subscription")];
const PUSH: &[FieldMapping] = &[duration("push_timeout")];

pub(in crate::promtail) fn convert(job: &mut JobConversion<'_>, converter: &mut Converter) {
    convert_kafka(job, converter);
    event_hubs(job, converter);
    convert_cloudflare(job, converter);
    convert_gcplog(job, converter);
    convert_heroku(job, converter);
}

fn convert_kafka(job: &mut JobConversion<'_>, converter: &mut Converter) {
    const COMPONENT: &str = "loki.source.kafka";
    let entry = job.node.entry("kafka");
    let Some(kafka) = entry.filter(|entry| converter.has(COMPONENT, entry, MISSING)) else {
        return;
    };
    let mut source = converter
        .convert(KAFKA, &kafka.value)
        .without_empty_blocks();
    connect_source(job, converter, &mut source);
    job.push(COMPONENT, source);
}

fn event_hubs(job: &mut JobConversion<'_>, converter: &mut Converter) {
    const COMPONENT: &str = "loki.source.azure_event_hubs";

    let entry = job.node.entry("azure_event_hubs");
    let Some(hubs) = entry.filter(|entry| converter.has(COMPONENT, entry, MISSING)) else {
        return;
    };

    let mut source = converter.convert(EVENT_HUBS, &hubs.value);
    // The component's default would add a `job` label.
    if hubs
        .value
        .get("labels")
        .is_none_or(|labels| labels.entries().is_empty())
    {
        source.set("labels", "{}");
    }

    let rules = job.node.get("relabel_configs").map(YamlNode::elements);
    if let Some(rule) = rules
        .unwrap_or_default()
        .iter()
        .find(|rule| filters_by_category(rule))
    {
        let message = "this rule is not converted exactly: it filters entries by their category, \
                       which Promtail does not";
        converter.report.inexact(rule.line, message);
    }

    connect_source(job, converter, &mut source);

    let mut authentication = BlockBody::default();
    authentication.set("mechanism", quote("connection_string"));
    authentication.append(converter.part(&[text("connection_string")], &hubs.value));
    source.block("authentication", authentication);

    job.push(COMPONENT, source);
}

fn filters_by_category(rule: &YamlNode) -> bool {
    let labels = rule
        .get("source_labels")
        .map(YamlNode::elements)
        .unwrap_or_default();
    matches!(rule.text_of("action"), "drop" | "keep")
        && labels
            .iter()
            .any(|label| label.text() == Some("__azure_event_hubs_category"))
}

/// The Cloudflare source has no relabel rules, so they become a separate component.
fn convert_cloudflare(job: &mut JobConversion<'_>, converter: &mut Converter) {
    const COMPONENT: &str = "loki.source.cloudflare";
    let entry = job.node.entry("cloudflare");
    let Some(cloudflare) = entry.filter(|entry| converter.has(COMPONENT, entry, MISSING)) else {
        return;
    };
    let mut source = converter.convert(CLOUDFLARE, &cloudflare.value);
    let mut receivers = job.receivers(converter);
    let rules = job.node.get("relabel_configs");
    if let Some(rules) = rules.filter(|rules| !rules.elements().is_empty()) {
        let mut relabel = BlockBody::default();
        relabel.set("forward_to", receivers);
        relabel::convert_rules(converter, rules, &mut relabel);
        job.push("loki.relabel", relabel);
        receivers = list(&[format!("loki.relabel.{}.receiver", job.label)]);
    }
    source.set("forward_to", receivers);
    job.push(COMPONENT, source);
}

fn convert_gcplog(job: &mut JobConversion<'_>, converter: &mut Converter) {
    const COMPONENT: &str = "loki.source.gcplog";
    let entry = job.node.entry("gcplog");
    let Some(gcplog) = entry.filter(|entry| converter.has(COMPONENT, entry, MISSING)) else {
        return;
    };
    let mut source = BlockBody::default();
    let mut target = converter.convert(GCPLOG, &gcplog.value);
    if converter.constant(&gcplog.value, "subscription_type") == "push" {
        target.append(converter.part(PUSH, &gcplog.value));
        convert_servers(converter, &gcplog.value, &mut target);
        source.block("push", target);
    } else {
        target.append(converter.part(PULL, &gcplog.value));
        source.block("pull", target);
    }
    connect_source(job, converter, &mut source);
    job.push(COMPONENT, source);
}

fn convert_heroku(job: &mut JobConversion<'_>, converter: &mut Converter) {
    const COMPONENT: &str = "loki.source.heroku";
    let entry = job.node.entry("heroku_drain");
    let Some(heroku) = entry.filter(|entry| converter.has(COMPONENT, entry, MISSING)) else {
        return;
    };
    let mut source = converter.convert(HEROKU, &heroku.value);
    convert_servers(converter, &heroku.value, &mut source);
    connect_source(job, converter, &mut source);
    job.push(COMPONENT, source);
}

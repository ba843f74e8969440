//! Pipeline components that exist only in Grafana Agent. They refer to the Agent's metrics and logs
//! instances by receiver expression.

use super::{CollectorComponent, ComponentSource};
use crate::{
    body::{BlockBody, GeneratedBlock, concat, label_in, list, quote},
    prometheus::{self, GeneratedComponents},
    table::{Converter, block, boolean, elsewhere, ignored, text, texts},
    yaml::YamlNode,
};

/// Adds the labels of the sending target to spans.
pub(super) const TARGETS: CollectorComponent = CollectorComponent {
    names: &["prom_sd"],
    component: "otelcol.processor.discovery",
    fields: &[
        elsewhere("scrape_configs"),
        text("operation_type").default("upsert"),
        texts("pod_associations"),
    ],
    signals: &["traces"],
    companions: Some(build_discovery),
};

/// Generates log lines from spans.
pub(super) const SPANLOGS: CollectorComponent = CollectorComponent {
    names: &["automatic_logging"],
    component: "otelcol.connector.spanlogs",
    fields: &[
        boolean("spans"),
        boolean("roots"),
        boolean("processes"),
        texts("span_attributes"),
        texts("process_attributes"),
        texts("labels"),
        block(
            "overrides",
            &[
                text("logs_instance_tag").default("traces"),
                text("loki_tag")
                    .named("logs_instance_tag")
                    .default("traces"),
                text("service_key").default("svc"),
                text("span_name_key").default("span"),
                text("status_key").default("status"),
                text("duration_key").default("dur"),
                text("trace_id_key").default("tid"),
            ],
        ),
        elsewhere("backend"),
        elsewhere("logs_instance_name"),
        elsewhere("loki_name"),
        ignored("timeout", "log lines are queued until Loki accepts them"),
    ],
    signals: &["logs"],
    companions: None,
};

/// Forwards series to a `metrics` instance.
pub(super) const METRICS: CollectorComponent = CollectorComponent {
    names: &["metrics_instance"],
    component: "otelcol.exporter.prometheus",
    fields: &[elsewhere("receivers"), elsewhere("const_labels")],
    signals: &[],
    companions: Some(build_metric_relabel),
};

/// Forwards log lines to a `logs` instance, or prints them.
pub(super) const LOGS: CollectorComponent = CollectorComponent {
    names: &["logs_instance"],
    component: "otelcol.exporter.loki",
    fields: &[elsewhere("receivers")],
    signals: &[],
    companions: Some(connect_log_receivers),
};

fn build_discovery(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    processor: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let jobs = source.settings.get("scrape_configs");
    let jobs = jobs.map(YamlNode::elements).unwrap_or_default();
    let mut parts = GeneratedComponents::default();
    let mut target_lists = Vec::new();
    for job in jobs {
        converter.convert(prometheus::JOB, job);
        let label = label_in(source.label, job.text_of("job_name"));
        target_lists.push(prometheus::relabeled_targets(
            converter,
            job,
            &label,
            Vec::new(),
            BlockBody::default(),
            &mut parts,
        ));
    }
    processor.set("targets", concat(&target_lists));
    parts.into_blocks()
}

fn list_receivers(source: &ComponentSource<'_>) -> Vec<String> {
    let receivers = source.settings.get("receivers");
    let receivers = receivers.map(YamlNode::elements).unwrap_or_default();
    let receivers = receivers.iter().filter_map(YamlNode::text);
    receivers.map(str::to_owned).collect()
}

/// Keeps the metric names that Agent dashboards expect.
fn build_metric_relabel(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    exporter: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let receiver = format!("prometheus.relabel.{}.receiver", source.label);
    exporter.set("forward_to", list(&[receiver]));

    let mut relabel = BlockBody::default();
    relabel.set("forward_to", list(&list_receivers(source)));
    let mut rule = |arguments: &[(&str, String)]| {
        let mut rule = BlockBody::default();
        arguments
            .iter()
            .for_each(|(name, value)| rule.set(name, value.as_str()));
        relabel.block("rule", rule);
    };

    rule(&[
        ("source_labels", list(&[quote("__name__")])),
        ("regex", quote("(.+)_duration_milliseconds(.*)")),
        ("target_label", quote("__name__")),
        ("replacement", quote("${1}_latency${2}")),
    ]);
    rule(&[
        ("source_labels", list(&[quote("span_name")])),
        ("target_label", quote("operation")),
    ]);
    rule(&[
        ("regex", quote("span_name")),
        ("action", quote("labeldrop")),
    ]);

    let labels = source.settings.get("const_labels");
    for label in labels.map(YamlNode::entries).unwrap_or_default() {
        rule(&[
            ("target_label", quote(&label.key)),
            ("replacement", converter.text(&label.value)),
        ]);
    }

    vec![GeneratedBlock::new(
        "prometheus.relabel",
        source.label,
        relabel,
    )]
}

fn connect_log_receivers(
    _: &mut Converter,
    source: &ComponentSource<'_>,
    exporter: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let receivers = list_receivers(source);
    if !receivers.is_empty() {
        exporter.set("forward_to", list(&receivers));
        return Vec::new();
    }
    let receiver = format!("loki.echo.{}.receiver", source.label);
    exporter.set("forward_to", list(&[receiver]));
    vec![GeneratedBlock::new(
        "loki.echo",
        source.label,
        BlockBody::default(),
    )]
}

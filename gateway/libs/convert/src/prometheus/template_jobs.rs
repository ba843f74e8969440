//! Converts the `prometheus` and `prometheus_simple` templates of a `receiver_creator`.

use serde_json::json;

use super::{
    GLOBALS, JOB, RECEIVER_SCHEDULE, otlp_output, target_labels::preset_rules, with_global_defaults,
};
use crate::{
    body::{BlockBody, list},
    discovery::static_targets,
    relabel,
    scalar::parse_boolean,
    table::{Converter, FieldMapping, also, elsewhere, group},
    yaml::YamlNode,
};

const OUTPUT: &[FieldMapping] = &[otlp_output::EXTERNAL_LABELS, also(otlp_output::FIELDS)];

const RECEIVER: &[FieldMapping] = &[
    also(OUTPUT),
    elsewhere("initial_scrape_offset"),
    elsewhere("scrape_on_shutdown"),
    group(
        "config",
        &[group("global", GLOBALS), elsewhere("scrape_configs")],
    ),
];

const TLS: &[FieldMapping] = &[
    elsewhere("ca_file"),
    elsewhere("cert_file"),
    elsewhere("key_file"),
    elsewhere("insecure_skip_verify"),
];

const SIMPLE_RECEIVER: &[FieldMapping] = &[
    also(otlp_output::FIELDS),
    elsewhere("collection_interval"),
    elsewhere("endpoint"),
    elsewhere("job_name"),
    elsewhere("labels"),
    elsewhere("metrics_path"),
    elsewhere("params"),
    elsewhere("use_service_account"),
    group("tls", &[also(TLS), elsewhere("insecure")]),
];

const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Returns a `job` block for each job of a `prometheus` receiver.
pub(crate) fn convert_receiver(converter: &mut Converter, receiver: &YamlNode) -> BlockBody {
    converter.convert(RECEIVER, receiver);
    let config = receiver.get("config").cloned().unwrap_or_default();
    let jobs = config
        .get("scrape_configs")
        .map(YamlNode::elements)
        .unwrap_or_default();
    if jobs.is_empty() {
        converter
            .report
            .error(receiver.line, "`config.scrape_configs` has no jobs");
    }

    let mut blocks = converter.part(OUTPUT, receiver);
    let schedule = converter.part(RECEIVER_SCHEDULE, receiver);
    for job in jobs {
        let job = with_global_defaults(&config, job);
        blocks.append(convert_job(converter, &job, schedule.clone()));
    }
    blocks
}

/// Returns the `job` block of a `prometheus_simple` receiver, whose default endpoint is `target`.
pub(crate) fn convert_simple_receiver(
    converter: &mut Converter,
    receiver: &YamlNode,
    target: &str,
) -> BlockBody {
    let mut arguments = converter.convert(SIMPLE_RECEIVER, receiver);
    let read_text = |key: &str| receiver.get(key).and_then(YamlNode::text);
    let endpoint = read_text("endpoint").unwrap_or(target);
    let interval = read_text("collection_interval").unwrap_or("10s");

    let defaults = json!({
        "job_name": format!("prometheus_simple/{endpoint}"),
        "scrape_interval": interval,
        "scrape_timeout": interval,
        "static_configs": { "targets": [endpoint] },
    });
    let mut job = YamlNode::from_json(receiver.line, &defaults);
    if let Some(labels) = receiver.get("labels") {
        job.overlay_at(&["static_configs", "labels"], labels.clone());
    }
    for key in ["job_name", "metrics_path", "params"] {
        if let Some(value) = receiver.get(key) {
            job.overlay_at(&[key], value.clone());
        }
    }
    if read_text("use_service_account").and_then(parse_boolean) == Some(true) {
        job.set_default("bearer_token_file", SERVICE_ACCOUNT_TOKEN);
    }

    // `insecure` defaults to true here, and a CA overrides it.
    if let Some(mut tls) = receiver.get("tls").cloned()
        && (parse_boolean(tls.text_of("insecure")) == Some(false)
            || !tls.text_of("ca_file").is_empty())
    {
        tls.remove("insecure");
        job.overlay_at(&["tls_config"], tls);
        job.set_default("scheme", "https");
    }
    arguments.append(convert_job(converter, &job, BlockBody::default()));
    arguments
}

/// Reports service discovery, which would run once for every matching endpoint.
pub(crate) fn reject_discovery(converter: &mut Converter, job: &YamlNode) {
    for entry in job
        .entries()
        .iter()
        .filter(|entry| entry.key.ends_with("_sd_configs"))
    {
        let message = format!(
            "a template cannot use `{}`; move the job to a `prometheus` receiver",
            entry.key
        );
        converter.report.error(entry.line, message);
    }
}

fn convert_job(converter: &mut Converter, job: &YamlNode, schedule: BlockBody) -> BlockBody {
    reject_discovery(converter, job);
    let mut scrape = converter.convert(JOB, job);
    scrape.append(schedule);
    scrape.set("targets", list(&static_targets(converter, job, None)));
    scrape.set("forward_to", "[]");

    let mut arguments = preset_rules(converter, job);
    if let Some(rules) = job.get("relabel_configs") {
        relabel::convert_rules(converter, rules, &mut arguments);
    }
    arguments.block("scrape", scrape);

    let mut block = BlockBody::default();
    block.block("job", arguments);
    block
}

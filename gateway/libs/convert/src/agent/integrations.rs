//! Converts each Agent integration to an exporter component and a job that scrapes it.

use super::{exporters, own_or_global, scrape_defaults};
use crate::{
    body::{BlockBody, GeneratedBlock, block_label},
    prometheus::{self, GeneratedComponents},
    report::DiagnosticLevel,
    scalar::parse_boolean,
    table::{Converter, FieldMapping, also, elsewhere, ignored},
    yaml::{NodeContent, YamlNode},
};

/// The receiver for the series of all integrations.
const RECEIVER: &str = "prometheus.remote_write.integrations.receiver";

const ALTERNATIVES: &str = "run the standalone exporter and scrape it";

/// Keys under `integrations` that are shared settings rather than integrations.
const COMMON: [&str; 6] = [
    "http_tls_config",
    "integration_restart_backoff",
    "prometheus_remote_write",
    "replace_instance_label",
    "scrape_integrations",
    "use_hostname_label",
];

/// Scrape settings that every integration accepts.
const SCRAPE: &[FieldMapping] = &[
    elsewhere("enabled"),
    elsewhere("instance"),
    elsewhere("scrape_interval"),
    elsewhere("scrape_timeout"),
    elsewhere("relabel_configs"),
    elsewhere("metric_relabel_configs"),
    elsewhere("scrape_integration"),
    ignored(
        "wal_truncate_frequency",
        "Corten has a single WAL, which is truncated automatically",
    ),
];

/// Adds the enabled integrations and one shared remote write component.
pub(super) fn convert(converter: &mut Converter, root: &YamlNode, body: &mut BlockBody) {
    let empty_node = YamlNode::default();
    let section = root.get("integrations").unwrap_or(&empty_node);
    let mut jobs = Vec::new();

    for entry in section
        .entries()
        .iter()
        .filter(|entry| !COMMON.contains(&entry.key.as_str()))
    {
        let name = entry.key.as_str();
        let settings = &entry.value;
        if settings.text_of("enabled") == "false" {
            converter.report.add(
                DiagnosticLevel::Info,
                entry.line,
                format!("`{name}` is ignored: it is disabled"),
            );
            continue;
        }

        let Some((_, component, fields)) = exporters::ALL.iter().find(|(key, ..)| *key == name)
        else {
            let advice = match name.strip_suffix("_exporter") {
                Some(cloud @ ("azure" | "cloudwatch" | "gcp")) => {
                    format!("configure `prometheus.exporter.{cloud}` by hand")
                }
                _ => format!("there is no equivalent component; {ALTERNATIVES}"),
            };
            let message = format!("`{name}` is not converted: {advice}");
            converter.report.error(entry.line, message);
            continue;
        };
        if !converter.has(component, entry, ALTERNATIVES) {
            continue;
        }

        let job_name = format!("integrations/{name}");
        let label = block_label(&job_name);
        let arguments = converter.convert(&[also(SCRAPE), also(fields)], settings);
        body.push(GeneratedBlock::new(
            component,
            &label,
            arguments.without_empty_blocks(),
        ));

        let is_scraped = parse_boolean(settings.text_of("scrape_integration"))
            .or_else(|| parse_boolean(section.text_of("scrape_integrations")));
        if is_scraped == Some(false) {
            let path = format!("/api/v0/component/{component}.{label}/metrics");
            let message = format!("`{name}` is not scraped: point its scraper at {path}");
            converter.report.warn(entry.line, message);
            continue;
        }

        let job = build_job(section, settings, &job_name);
        let prometheus_config =
            YamlNode::map(job.line, [("global".to_owned(), scrape_defaults(root))]);
        let mut parts = GeneratedComponents::default();
        let targets = vec![format!("{component}.{label}.targets")];
        let job = prometheus::with_global_defaults(&prometheus_config, &job);
        prometheus::add_job(
            converter,
            &job,
            (label.as_str(), RECEIVER),
            targets,
            &mut parts,
        );
        parts.append_to(body);
        jobs.push(job);
    }

    if let Some(first) = jobs.first() {
        let write = section.get("prometheus_remote_write").cloned();
        let write = write.or_else(|| own_or_global(root, "metrics", &empty_node, "remote_write"));

        let line = first.line;
        let content = NodeContent::List(jobs);
        let prometheus_config = YamlNode::map(
            line,
            [
                ("global".to_owned(), scrape_defaults(root)),
                (
                    "scrape_configs".to_owned(),
                    Some(YamlNode { line, content }),
                ),
                ("remote_write".to_owned(), write),
            ],
        );
        prometheus::add_remote_write(converter, &prometheus_config, "integrations", body);
    }
}

/// Builds the Prometheus scrape job for an integration.
fn build_job(section: &YamlNode, settings: &YamlNode, name: &str) -> YamlNode {
    let line = settings.line;
    let copy_setting = |key: &str| (key.to_owned(), settings.get(key).cloned());
    let rule = |target: &str, replacement: &str| {
        let text = |key: &str, text: &str| (key.to_owned(), Some(YamlNode::string(line, text)));
        YamlNode::map(
            line,
            [
                text("target_label", target),
                text("replacement", replacement),
            ],
        )
    };

    let mut rules = settings
        .get("relabel_configs")
        .map(YamlNode::elements)
        .unwrap_or_default()
        .to_vec();
    let names_job = rules
        .iter()
        .any(|rule| rule.text_of("target_label") == "job");
    if let Some(instance) = settings.get("instance").and_then(YamlNode::text) {
        rules.push(rule("instance", instance));
    }
    if !names_job {
        rules.push(rule("job", name));
    }

    let content = NodeContent::List(rules);
    YamlNode::map(
        line,
        [
            ("job_name".to_owned(), Some(YamlNode::string(line, name))),
            copy_setting("scrape_interval"),
            copy_setting("scrape_timeout"),
            (
                "relabel_configs".to_owned(),
                Some(YamlNode { line, content }),
            ),
            copy_setting("metric_relabel_configs"),
            (
                "tls_config".to_owned(),
                section.get("http_tls_config").cloned(),
            ),
        ],
    )
}

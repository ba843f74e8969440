//! Migration report: how each component of a configuration differs from its Alloy counterpart.

use std::fmt;

use syntax::{Diagnostics, SourceFile, ast};

use super::{arguments::NESTING, differences::known_difference};
use crate::registry::REGISTRY;

/// A configured component and its compatibility status.
#[derive(Debug, PartialEq)]
pub struct ComponentReport {
    /// File name and line number.
    location: String,
    /// Component name and label.
    id: String,
    compatibility: Compatibility,
}

#[derive(Debug, PartialEq)]
enum Compatibility {
    Same,
    /// Alloy has no such component.
    CortenOnly,
    /// An improvement over Alloy's component.
    Better(&'static str),
    /// Diagnostics about its arguments, and its known differences.
    Different(Vec<String>),
    /// A suggested alternative.
    Missing(&'static str),
}

const ON_DISK: &str =
    "data is queued on disk until the backend acknowledges it, however long the outage lasts";
const ANSWERED: &str = "requests are acknowledged only after their data is on disk";
const POSITIONS: &str =
    "read positions are committed atomically with the lines, so none are lost or duplicated";

/// Improvements over Alloy, by component name prefix.
const BETTER: &[(&str, &str)] = &[
    ("faro.receiver", ANSWERED),
    ("loki.source.api", ANSWERED),
    ("loki.source.awsfirehose", ANSWERED),
    ("loki.source.docker", POSITIONS),
    ("loki.source.file", POSITIONS),
    ("loki.source.journal", POSITIONS),
    ("loki.source.kubernetes", POSITIONS),
    ("loki.source.podlogs", POSITIONS),
    (
        "loki.source.syslog",
        "malformed messages are counted and kept, and the connection stays open",
    ),
    ("loki.write", ON_DISK),
    ("otelcol.exporter.loadbalancing", ON_DISK),
    ("otelcol.exporter.otlp", ON_DISK),
    ("otelcol.receiver.jaeger", ANSWERED),
    ("otelcol.receiver.otlp", ANSWERED),
    ("otelcol.receiver.zipkin", ANSWERED),
    ("prometheus.receive_http", ANSWERED),
    ("prometheus.remote_write", ON_DISK),
    ("pyroscope.receive_http", ANSWERED),
    ("pyroscope.write", ON_DISK),
];

/// Alternatives to unsupported components, by component name prefix.
const INSTEAD: &[(&str, &str)] = &[
    ("beyla.", "run Beyla standalone and send OTLP to Corten"),
    (
        "database_observability.",
        "keep it in Alloy and forward to `loki.source.api` and `prometheus.receive_http`",
    ),
    ("loki.", "keep it in Alloy and forward to `loki.source.api`"),
    (
        "otelcol.",
        "keep it in Alloy and connect Alloy and Corten over OTLP",
    ),
    (
        "prometheus.exporter.",
        "run the exporter standalone and scrape it",
    ),
    (
        "prometheus.",
        "keep it in Alloy and remote-write to `prometheus.receive_http`",
    ),
    (
        "pyroscope.",
        "keep it in Alloy and push to `pyroscope.receive_http`",
    ),
];

fn find_note(table: &'static [(&str, &str)], name: &str) -> Option<&'static str> {
    let found = table.iter().find(|(start, _)| name.starts_with(start));
    found.map(|(_, advantage)| *advantage)
}

/// Lists the components of a configuration in source order, with their validation diagnostics.
pub fn report(files: &[SourceFile], found: &Diagnostics) -> Vec<ComponentReport> {
    let mut findings = Vec::new();
    for source in files {
        let (file, _) = syntax::parse(source);
        report_body(source, &file.body, found, &mut findings);
    }
    findings
}

fn report_body(
    source: &SourceFile,
    body: &ast::Body,
    diagnostics: &Diagnostics,
    findings: &mut Vec<ComponentReport>,
) {
    for block in body.blocks() {
        let name = block.name.dotted();
        if NESTING.contains(&name.as_str()) {
            report_body(source, &block.body, diagnostics, findings);
            continue;
        }

        let inside = diagnostics.iter().filter(|finding| {
            finding.file.same(source)
                && block.span.start <= finding.span.start
                && finding.span.end <= block.span.end
        });
        let mut differences: Vec<_> = inside.map(|finding| finding.message.clone()).collect();
        differences.extend(known_difference(&name).map(str::to_owned));

        let compatibility = if REGISTRY.has(&name) {
            match (differences.is_empty(), find_note(BETTER, &name)) {
                _ if REGISTRY.known(&name).is_none() => Compatibility::CortenOnly,
                (false, better) => {
                    differences.extend(better.map(str::to_owned));
                    Compatibility::Different(differences)
                }
                (true, Some(advantage)) => Compatibility::Better(advantage),
                (true, None) => Compatibility::Same,
            }
        } else if REGISTRY.explain_missing_feature(&name).is_some() {
            Compatibility::Missing(
                "this binary omits it; run `make build` and use target/release/corten",
            )
        } else if REGISTRY.known(&name).is_some() {
            Compatibility::Missing(find_note(INSTEAD, &name).unwrap_or("remove it"))
        } else {
            // A custom component, or an unknown name that is reported separately.
            continue;
        };

        findings.push(ComponentReport {
            location: format!("{}:{}", source.name(), source.line_of(block.span.start)),
            id: block.id(),
            compatibility,
        });
    }
}

impl fmt::Display for ComponentReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            location,
            id,
            compatibility,
        } = self;
        match compatibility {
            Compatibility::Same => write!(formatter, "{location}: {id}: same as Alloy"),
            Compatibility::CortenOnly => write!(formatter, "{location}: {id}: not in Alloy"),
            Compatibility::Better(advantage) => {
                write!(
                    formatter,
                    "{location}: {id}: better than Alloy: {advantage}"
                )
            }
            Compatibility::Different(differences) => {
                write!(
                    formatter,
                    "{location}: {id}: different from Alloy: {}",
                    differences.join("; ")
                )
            }
            Compatibility::Missing(instead) => {
                write!(formatter, "{location}: {id}: missing in Corten: {instead}")
            }
        }
    }
}

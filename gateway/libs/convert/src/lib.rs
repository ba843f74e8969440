//! Converts the configurations of other agents to Alloy syntax, with diagnostics.
//!
//! ```text
//! text -> yaml (a tree with lines) -> promtail ... -> body (blocks) -> syntax::print
//!                                        |
//!                                        +-> field tables, plus code for special cases
//! ```
//!
//! The result uses the same components and labels as `alloy convert`. The tables cover components
//! that the gateway may lack. The caller reports which exist, so a new component is used as soon as
//! it is added.
//!
//! A setting that cannot be translated exactly is an error. The result may still contain an
//! approximation of it, which is used only if errors are bypassed.

#![deny(missing_docs)]

mod agent;
mod body;
mod discovery;
mod events;
mod filebeat;
mod fluentbit;
mod fluentd;
mod http_client;
mod otelcol;
mod prometheus;
mod promtail;
mod relabel;
mod report;
mod scalar;
mod table;
mod timestamp;
mod toml;
mod vector;
mod wiring;
mod yaml;
mod yaml_edit;

pub use body::ORIGIN_COMMENT;
pub use otelcol::{
    alloy_engine::AlloyEngine,
    annotation::{AnnotatedReceiver, AnnotationError},
    documents::{CollectorOptions, convert_merged},
    providers::{MissingValues, ValueProviders},
};
pub use prometheus::allocated_job::{AllocatedJobError, convert_allocated_job};
pub use report::{Diagnostic, DiagnosticLevel};

use std::{
    borrow::Cow,
    io,
    path::{Path, PathBuf},
};

use body::BlockBody;
use report::ConversionReport;
use syntax::SourceFile;
use yaml::{NodeContent, YamlNode};

/// Returns whether a component is available.
pub type Exists = fn(&str) -> bool;

/// Returns the path and content of each file that matches a glob pattern. A relative pattern starts
/// at the directory of the source file.
pub type ReadFiles<'a> = &'a dyn Fn(&str) -> io::Result<Vec<(PathBuf, String)>>;

/// The supported source formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Filebeat.
    Filebeat,
    /// Fluent Bit, in classic or YAML format.
    Fluentbit,
    /// Fluentd, in classic format.
    Fluentd,
    /// The OpenTelemetry Collector.
    Otelcol,
    /// Prometheus.
    Prometheus,
    /// Promtail.
    Promtail,
    /// The Grafana Agent in static mode.
    Static,
    /// Vector, in YAML, TOML or JSON.
    Vector,
}

/// The result of a conversion.
#[derive(Clone, Debug)]
pub struct ConversionResult {
    /// The formatted configuration with everything that could be converted, or `None` after a
    /// [critical](DiagnosticLevel::Critical) error.
    pub text: Option<String>,
    /// The diagnostics, in source order.
    pub diagnostics: Vec<Diagnostic>,
    /// The configurations to load alongside the text.
    pub alloy_engines: Vec<AlloyEngine>,
    /// The variables that were resolved, but had no value and no default.
    pub unset_variables: Vec<String>,
}

impl ConversionResult {
    /// Returns the configuration if it is exact, or if `bypass_errors` is `true`.
    pub fn accepted(&self, bypass_errors: bool) -> Option<&str> {
        let text = self.runnable(bypass_errors);
        text.filter(|_| bypass_errors || !self.has(DiagnosticLevel::Inexact))
    }

    /// Like [`accepted`](Self::accepted), but tolerates [`DiagnosticLevel::Inexact`], so that an
    /// upgrade does not stop a gateway that runs the source file directly.
    pub fn runnable(&self, bypass_errors: bool) -> Option<&str> {
        let text = self.text.as_deref();
        text.filter(|_| bypass_errors || !self.has(DiagnosticLevel::Error))
    }

    /// Formats the diagnostics, one per line, followed by a summary.
    pub fn report(&self, bypass_errors: bool) -> String {
        let lines = self
            .diagnostics
            .iter()
            .map(|diagnostic| format!("{diagnostic}\n"));
        let end = match self.accepted(bypass_errors) {
            Some(_) => "A configuration was generated.",
            None if self.text.is_none() => "Conversion failed.",
            None => {
                "Conversion failed. Fix the errors above, or pass --bypass-errors to generate \
                 an incomplete configuration."
            }
        };
        lines.chain([format!("{end}\n")]).collect()
    }

    fn has(&self, level: DiagnosticLevel) -> bool {
        self.diagnostics
            .iter()
            .any(|diagnostic| diagnostic.level == level)
    }
}

/// The flag that makes Promtail and Grafana Agent expand variables and unescape double backslashes.
const EXPAND: [&str; 2] = ["-config.expand-env", "-config.expand-env=true"];

const ALREADY_ALLOY: &str = "this file is already in Alloy syntax and needs no conversion";

/// Converts a configuration. `flags` are the source program's command-line flags; any that do not
/// affect the configuration are rejected. Parts without an available component are reported as
/// errors.
pub fn convert(format: Format, text: &str, flags: &[&str], exists: Exists) -> ConversionResult {
    convert_with_files(format, text, flags, exists, &|_| Ok(Vec::new()))
}

/// Like [`convert`], for a configuration that may refer to other files.
pub fn convert_with_files(
    format: Format,
    text: &str,
    flags: &[&str],
    exists: Exists,
    read_files: ReadFiles<'_>,
) -> ConversionResult {
    convert_at(format, text, Path::new(""), flags, exists, read_files)
}

/// Like [`convert_with_files`], for a result that runs on this host. The relative paths of a
/// Prometheus file start at the directory of `source`.
pub fn convert_at(
    format: Format,
    text: &str,
    source: &Path,
    flags: &[&str],
    exists: Exists,
    read_files: ReadFiles<'_>,
) -> ConversionResult {
    let mut text = Cow::Borrowed(text);
    for flag in flags {
        let single = flag
            .strip_prefix('-')
            .filter(|rest| rest.starts_with('-'))
            .unwrap_or(flag);
        if matches!(format, Format::Promtail | Format::Static) && EXPAND.contains(&single) {
            text = text.replace("\\\\", "\\").into();
        } else {
            let name = flag.split('=').next().unwrap_or_default();
            return failed_conversion(
                None,
                format!("the flag `{name}` does not affect the configuration; remove it"),
            );
        }
    }

    let convert_filebeat =
        |root: &YamlNode, exists: Exists| filebeat::convert(root, exists, read_files);
    let convert_collector =
        |root: &YamlNode, exists: Exists| otelcol::convert(root, exists, read_files);
    let convert_prometheus =
        |root: &YamlNode, exists: Exists| prometheus::convert(root, source, exists, read_files);
    let convert_tree: &dyn Fn(&YamlNode, Exists) -> (table::Converter, BlockBody) = match format {
        Format::Filebeat => &convert_filebeat,
        Format::Fluentbit if is_alloy_syntax(&text) => {
            return failed_conversion(None, ALREADY_ALLOY.to_owned());
        }
        Format::Fluentbit => return finish_fluent(fluentbit::convert(&text, read_files)),
        Format::Fluentd => return finish_fluent(fluentd::convert(&text, read_files)),
        Format::Otelcol => &convert_collector,
        Format::Prometheus => &convert_prometheus,
        Format::Promtail => &promtail::convert,
        Format::Static => &agent::convert,
        Format::Vector => &vector::convert,
    };

    let root = match format {
        Format::Filebeat => filebeat::read(&text),
        Format::Vector if toml::is_toml(&text) => toml::read(&text),
        Format::Vector => yaml::read_with_variables(&text),
        _ => yaml::read(&text),
    };
    let is_map = |root: &YamlNode| matches!(root.content, NodeContent::Map(_));
    if !root.as_ref().is_ok_and(is_map) && is_alloy_syntax(&text) {
        return failed_conversion(None, ALREADY_ALLOY.to_owned());
    }

    let root = match root {
        Ok(root) => root,
        Err(error) => return failed_conversion(Some(error.line), error.message),
    };
    let (converter, body) = convert_tree(&root, exists);
    // Formatting builds two more trees of the same size.
    drop(root);
    finish_conversion(converter.report, &body)
}

/// Whether the text is already in Alloy syntax.
fn is_alloy_syntax(text: &str) -> bool {
    let (file, diagnostics) = syntax::parse(&SourceFile::new("", text));
    !file.body.statements.is_empty() && !diagnostics.has_errors()
}

fn failed_conversion(line: Option<usize>, reason: String) -> ConversionResult {
    let mut report = ConversionReport::default();
    report.add(DiagnosticLevel::Critical, line, reason);
    ConversionResult {
        text: None,
        diagnostics: report.finish(),
        alloy_engines: Vec::new(),
        unset_variables: Vec::new(),
    }
}

fn finish_fluent(
    result: Result<(ConversionReport, BlockBody), yaml::SyntaxError>,
) -> ConversionResult {
    match result {
        Ok((report, body)) => finish_conversion(report, &body),
        Err(error) => failed_conversion(Some(error.line), error.message),
    }
}

fn finish_conversion(report: ConversionReport, body: &BlockBody) -> ConversionResult {
    finish_with_origins(report, body, &|_| None)
}

fn finish_with_origins(
    mut report: ConversionReport,
    body: &BlockBody,
    locate: body::LocateLine<'_>,
) -> ConversionResult {
    let mut ids: Vec<_> = body.ids().collect();
    ids.sort();
    for pair in ids.windows(2).filter(|pair| pair[0] == pair[1]) {
        let message = format!(
            "two components would have the ID `{}`; rename one of them in the source file",
            pair[0]
        );
        report.add(DiagnosticLevel::Critical, None, message);
    }
    let printed = body.print_with_origins(locate);
    if let Err(error) = &printed {
        report.add(DiagnosticLevel::Critical, None, error.to_string());
    }
    let diagnostics = report.finish();
    let critical = diagnostics
        .iter()
        .any(|diagnostic| diagnostic.level == DiagnosticLevel::Critical);
    ConversionResult {
        text: printed.ok().filter(|_| !critical),
        diagnostics,
        alloy_engines: Vec::new(),
        unset_variables: Vec::new(),
    }
}

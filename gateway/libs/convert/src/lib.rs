//! Configurations of other programs in Corten's language: text in, text out, and what a person should know.
//!
//! ```text
//! text -> yaml (a tree with lines) -> promtail ... -> body (blocks) -> syntax::print
//!                                        |
//!                                        +-> tables of keys, and the few things that no table can say
//! ```
//!
//! What comes out has the components that `alloy convert` makes, with the same labels. The tables have components
//! that the gateway may lack; the caller says which there are, so that one which is new is used at once.

#![deny(missing_docs)]

mod agent;
mod body;
mod discovery;
mod events;
mod fluentbit;
mod http_client;
mod otelcol;
mod pipes;
mod prometheus;
mod promtail;
mod relabel;
mod report;
mod scalar;
mod table;
mod times;
mod toml;
mod vector;
mod yaml;

pub use report::{Diagnostic, Level};

use std::borrow::Cow;

use body::Body;
use report::Report;
use syntax::SourceFile;
use yaml::{Content, Node};

/// Says whether there is a component of a name.
pub type Exists = fn(&str) -> bool;

/// The programs whose configurations are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Fluent Bit, in its own language or in YAML.
    Fluentbit,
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

/// What came of a conversion.
#[derive(Clone, Debug)]
pub struct Conversion {
    /// The configuration in its canonical form: all that could be converted; none if something is
    /// [critical](Level::Critical).
    pub text: Option<String>,
    /// What a person should know, in the order of the source.
    pub diagnostics: Vec<Diagnostic>,
}

impl Conversion {
    /// The configuration, unless something is missing in it and that is not bypassed.
    pub fn accepted(&self, bypass_errors: bool) -> Option<&str> {
        let text = self.text.as_deref();
        text.filter(|_| bypass_errors || !self.has(Level::Error))
    }

    /// All that there is to say, a line each, and then what became of it.
    pub fn report(&self, bypass_errors: bool) -> String {
        let said = self
            .diagnostics
            .iter()
            .map(|diagnostic| format!("{diagnostic}\n"));
        let end = match self.accepted(bypass_errors) {
            Some(_) => "There is a configuration.",
            None if self.text.is_none() => "There is no configuration.",
            None => {
                "There is no configuration, for these errors would be missing in it. --bypass-errors prints the rest."
            }
        };
        said.chain([format!("{end}\n")]).collect()
    }

    fn has(&self, level: Level) -> bool {
        self.diagnostics
            .iter()
            .any(|diagnostic| diagnostic.level == level)
    }
}

/// The flag with which Promtail and the Agent read variables, and lose every second backslash.
const EXPAND: [&str; 2] = ["-config.expand-env", "-config.expand-env=true"];

/// Converts the text of a configuration. The flags are those with which its program was started; one that
/// does not change what the configuration means is refused. What there is no component for is named.
pub fn convert(format: Format, text: &str, flags: &[&str], exists: Exists) -> Conversion {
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
            return fail(
                None,
                format!("`{name}` says nothing about a configuration; leave it out"),
            );
        }
    }
    let root = match format {
        Format::Fluentbit => fluentbit::read(&text),
        Format::Vector if toml::is(&text) => toml::read(&text),
        _ => yaml::read(&text),
    };
    let is_map = |root: &Node| matches!(root.content, Content::Map(_));
    if !root.as_ref().is_ok_and(is_map) && is_own(&text) {
        let reason = "this is in Corten's language already, which is Alloy's: run it as it is";
        return fail(None, reason.to_owned());
    }
    let root = match root {
        Ok(root) => root,
        Err((line, reason)) => return fail(Some(line), reason),
    };
    let (converter, body) = match format {
        Format::Fluentbit => fluentbit::convert(&root, exists),
        Format::Otelcol => otelcol::convert(&root, exists),
        Format::Prometheus => prometheus::convert(&root, exists),
        Format::Promtail => promtail::convert(&root, exists),
        Format::Static => agent::convert(&root, exists),
        Format::Vector => vector::convert(&root, exists),
    };
    finish(converter.report, &body)
}

/// Whether a text needs no conversion.
fn is_own(text: &str) -> bool {
    let (file, diagnostics) = syntax::parse(&SourceFile::new("", text));
    !file.body.statements.is_empty() && !diagnostics.has_errors()
}

fn fail(line: Option<usize>, reason: String) -> Conversion {
    let mut report = Report::default();
    report.add(Level::Critical, line, reason);
    Conversion {
        text: None,
        diagnostics: report.finish(),
    }
}

fn finish(mut report: Report, body: &Body) -> Conversion {
    let mut ids: Vec<_> = body.ids().collect();
    ids.sort();
    for pair in ids.windows(2).filter(|pair| pair[0] == pair[1]) {
        let message = format!(
            "two parts would be called `{}`; rename one of those it is made of",
            pair[0]
        );
        report.add(Level::Critical, None, message);
    }
    let printed = body.print();
    if let Err(reason) = &printed {
        report.add(Level::Critical, None, reason);
    }
    let diagnostics = report.finish();
    let critical = diagnostics
        .iter()
        .any(|diagnostic| diagnostic.level == Level::Critical);
    Conversion {
        text: printed.ok().filter(|_| !critical),
        diagnostics,
    }
}

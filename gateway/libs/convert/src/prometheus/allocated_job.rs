//! Converts a scrape job that the OpenTelemetry Operator's target allocator serves.

use super::{JOB, with_global_defaults};
use crate::{
    DiagnosticLevel,
    body::BlockBody,
    relabel,
    scalar::VariableSyntax,
    table::{Converter, SourceProgram},
    yaml::{self, YamlNode},
};

/// Why a job cannot be converted exactly.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AllocatedJobError(String);

/// Returns a `job` block with the arguments of `prometheus.scrape` in a `scrape` block, and a
/// `rule` block for each target relabeling rule. `global` is Prometheus's section of that name.
///
/// # Errors
/// Fails if a setting is invalid or has no equivalent.
pub fn convert_allocated_job(
    job: &serde_json::Value,
    global: &str,
) -> Result<String, AllocatedJobError> {
    let global = yaml::read(global).map_err(|error| AllocatedJobError(error.message))?;
    let root = YamlNode::map(1, [("global".to_owned(), Some(global))]);
    let mut settings = with_global_defaults(&root, &YamlNode::from_json(1, job));

    // The allocator runs the service discovery.
    let keys = job.as_object().into_iter().flat_map(|fields| fields.keys());
    for key in keys.filter(|key| key.ends_with("_sd_configs")) {
        settings.remove(key);
    }

    let mut converter = Converter::new(VariableSyntax::None, |_| true);
    converter.program = SourceProgram::Prometheus;
    let mut scrape = converter.convert(JOB, &settings);
    scrape.set("targets", "[]");
    scrape.set("forward_to", "[]");
    let mut arguments = BlockBody::default();
    arguments.block("scrape", scrape);
    if let Some(rules) = settings.get("relabel_configs") {
        relabel::convert_rules(&mut converter, rules, &mut arguments);
    }

    let mut diagnostics = converter.report.finish().into_iter();
    if let Some(error) = diagnostics.find(|diagnostic| diagnostic.level >= DiagnosticLevel::Inexact)
    {
        return Err(AllocatedJobError(error.message));
    }

    let mut file = BlockBody::default();
    file.block("job", arguments);
    file.print()
        .map_err(|error| AllocatedJobError(error.to_string()))
}

//! Options of `corten ottl`.

use std::path::PathBuf;

use clap::Args;

/// Examples and exit codes of `ottl`, for its help and reference page.
const HELP: &str = "\
The file contains one OTLP request in JSON or protobuf, or a sequence of JSON requests as written by the \
Collector's file exporter. In the diff, removed lines start with - and added lines with +.

    corten ottl 'set(attributes[\"env\"], \"prod\")' --context log logs.json
    corten ottl --filter 'severity_number < SEVERITY_NUMBER_WARN' --context log logs.json

Exits 1 if the statement is invalid or fails for an item, and 0 otherwise, even if nothing changes.";

/// `corten ottl`
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub struct OttlOptions {
    /// OTTL statement, as in otelcol.processor.transform
    pub statement: String,

    /// OTTL context: resource, scope, log, span, spanevent, metric or datapoint. If omitted, each
    /// path must start with its context, as in log.body
    #[arg(long)]
    pub context: Option<String>,

    /// Treat the statement as an otelcol.processor.filter condition and drop matching items
    #[arg(long)]
    pub filter: bool,

    /// Signal of a protobuf file, if the context does not imply it: logs, metrics or traces
    #[arg(long)]
    pub signal: Option<protos::Signal>,

    /// Input file, or - for standard input
    #[arg(default_value = "-")]
    pub file: PathBuf,
}

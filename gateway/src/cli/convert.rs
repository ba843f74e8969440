//! Options of `corten convert`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Examples and exit codes of `convert`, for its help and reference page.
const HELP: &str = "\
Anything that cannot be converted is reported on standard error with its line number and an alternative. \
After such an error the command exits 1 and prints no configuration, unless --bypass-errors is set. \
Differences in behaviour are reported as warnings.

    corten convert --source-format=promtail --output=config.alloy promtail.yaml
    corten validate config.alloy";

/// `corten convert`
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub struct ConvertOptions {
    /// File to convert, or - for standard input
    #[arg(default_value = "-")]
    pub file: PathBuf,

    /// Collector file to convert instead of FILE. Repeat the flag to merge several files in order
    #[arg(long = "config", value_name = "FILE", conflicts_with_all = ["file", "extra_args"])]
    pub collector_files: Vec<PathBuf>,

    /// Write the configuration to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,

    /// Also write the diagnostics to this file
    #[arg(short, long, value_name = "FILE")]
    pub report: Option<PathBuf>,

    /// Format of the source file
    #[arg(short = 'f', long, value_name = "FORMAT")]
    pub source_format: SourceFormat,

    /// Skip the parts that cannot be converted and print the rest
    #[arg(short, long)]
    pub bypass_errors: bool,

    /// Space-separated flags of the source program that affect its configuration, such as
    /// -config.expand-env for Promtail and Grafana Agent
    #[arg(
        short,
        long,
        default_value = "",
        hide_default_value = true,
        allow_hyphen_values = true,
        value_name = "FLAGS"
    )]
    pub extra_args: String,
}

/// Supported source formats.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum SourceFormat {
    /// Filebeat
    Filebeat,
    /// Fluent Bit, in classic or YAML format
    Fluentbit,
    /// Fluentd, in classic format
    Fluentd,
    /// OpenTelemetry Collector
    Otelcol,
    /// Prometheus, in server or agent mode
    Prometheus,
    /// Promtail
    Promtail,
    /// Grafana Agent in static mode
    Static,
    /// Vector, in YAML, TOML or JSON format
    Vector,
}

impl From<SourceFormat> for ::convert::Format {
    fn from(format: SourceFormat) -> Self {
        match format {
            SourceFormat::Filebeat => Self::Filebeat,
            SourceFormat::Fluentbit => Self::Fluentbit,
            SourceFormat::Fluentd => Self::Fluentd,
            SourceFormat::Otelcol => Self::Otelcol,
            SourceFormat::Prometheus => Self::Prometheus,
            SourceFormat::Promtail => Self::Promtail,
            SourceFormat::Static => Self::Static,
            SourceFormat::Vector => Self::Vector,
        }
    }
}

//! Accepts the command line of the OpenTelemetry Collector, which has no subcommand.

use std::ffi::OsString;

use super::{Command, ConfigFormat};

/// The default storage path for such a command line. The image sets it, because the arguments of
/// the Collector's Helm chart and Operator replace the image's own.
pub(super) const STORAGE_VARIABLE: &str = "CORTEN_COLLECTOR_STORAGE_PATH";

/// Inserts `run` if the command line starts with a flag and has `--config`.
pub(super) fn add_run_command(
    mut arguments: Vec<OsString>,
    storage: Option<OsString>,
) -> Vec<OsString> {
    let is_flag = |argument: &OsString| argument.as_encoded_bytes().starts_with(b"--");
    let is_config = |argument: &OsString| {
        argument == "--config" || argument.as_encoded_bytes().starts_with(b"--config=")
    };
    if !arguments.get(1).is_some_and(is_flag) || !arguments.iter().any(is_config) {
        return arguments;
    }

    // The user's flags follow, so they override the default.
    if let Some(storage) = storage.filter(|path| !path.is_empty()) {
        arguments.splice(1..1, ["--storage.path".into(), storage]);
    }
    arguments.insert(1, "run".into());
    arguments
}

/// Returns a warning if feature gates are set for another format.
pub(super) fn check_feature_gates(command: &Command) -> Option<String> {
    let config = match command {
        Command::Run(options) => &options.config,
        Command::Validate(options) => &options.config,
        _ => return None,
    };
    let has_gates = config.feature_gates.iter().any(|gate| !gate.is_empty());
    (has_gates && !matches!(config.format, ConfigFormat::Otelcol))
        .then(|| "--feature-gates has no effect: it applies only to the otelcol format".to_owned())
}

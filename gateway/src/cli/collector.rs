//! Accepts the command line of the OpenTelemetry Collector, which has no subcommand, and that of
//! `alloy otel`.

use std::ffi::OsString;

use clap::error::ErrorKind;

use super::{Command, ConfigFormat};

/// Removes `otel`, and inserts `run` if the command line starts with a flag and has `--config`.
/// Returns whether it inserted `run`.
pub(super) fn add_run_command(arguments: &mut Vec<OsString>) -> Result<bool, clap::Error> {
    let is_flag = |argument: &OsString| argument.as_encoded_bytes().starts_with(b"--");
    let has_config = arguments.iter().any(|argument| {
        argument == "--config" || argument.as_encoded_bytes().starts_with(b"--config=")
    });

    if arguments.get(1).is_some_and(|word| word == "otel") {
        arguments.remove(1);
        match arguments.get(1).and_then(|word| word.to_str()) {
            Some("--help" | "-h") => arguments.insert(1, "run".into()),
            Some("--version" | "validate") => {}
            _ if has_config => {}
            _ => {
                let message = "otel requires --config=FILE, and its only subcommand is validate\n";
                return Err(clap::Error::raw(
                    ErrorKind::MissingRequiredArgument,
                    message,
                ));
            }
        }
    }

    let is_collector = has_config && arguments.get(1).is_some_and(is_flag);
    if is_collector {
        arguments.insert(1, "run".into());
    }
    Ok(is_collector)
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

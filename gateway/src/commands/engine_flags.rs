//! Adds the flags of a Collector file's `alloyengine` extension to the command line.

use std::ffi::OsString;

use super::sources::ConfigSources;
use crate::cli::{Cli, Command};

/// Like [`Cli::read`], with the extension's flags unless the command line sets them.
///
/// # Errors
/// Returns a usage error, or the help text if it was requested.
pub fn read_command_line(mut arguments: Vec<OsString>) -> Result<Cli, clap::Error> {
    let cli = Cli::read(arguments.clone())?;
    let Command::Run(options) = &cli.command else {
        return Ok(cli);
    };
    let sources = ConfigSources::new(options.path.clone()).with_format(&options.config);
    let Some(flags) = sources.peek_engine_flags() else {
        return Ok(cli);
    };

    for (name, value) in flags {
        let flag = format!("--{name}");
        let is_flag = |argument: &OsString| {
            argument.to_string_lossy().split('=').next() == Some(flag.as_str())
        };
        if !arguments.iter().any(is_flag) {
            arguments.push(format!("{flag}={value}").into());
        }
    }
    Cli::read(arguments)
}

//! `corten completion`: generates shell completion scripts.

use std::process::ExitCode;

use super::{fail, write_out};
use crate::cli::{self, CompletionOptions};

/// Prints the completion script.
pub fn completion(options: &CompletionOptions) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut cli::command(), "corten", &mut script);
    write_out(&String::from_utf8_lossy(&script)).map_or_else(fail, |()| ExitCode::SUCCESS)
}

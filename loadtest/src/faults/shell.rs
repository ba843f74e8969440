//! Runs external commands, for operations that would otherwise need unsafe code.

use std::ffi::OsStr;

use tokio::process::Command;

use crate::{Error, error::ErrorContext};

/// Runs a command and returns its standard output. Fails if it is missing or exits with an error.
pub(super) async fn run_program<S: AsRef<OsStr>>(
    program: &str,
    arguments: impl IntoIterator<Item = S>,
) -> Result<String, Error> {
    let operation = || format!("run {program}");
    let output = Command::new(program).args(arguments).output().await;
    let output = output.context(operation)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(Error::new(format!(
        "{program} ended with {}: {}",
        output.status,
        stderr.trim()
    )))
}

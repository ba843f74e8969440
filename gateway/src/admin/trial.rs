//! Runs an edited component in a child process, so that its CPU time and memory are limited.

use std::{collections::BTreeMap, process::Stdio, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{io::AsyncWriteExt, process::Command, sync::Semaphore, time::timeout};

use crate::error::CommandError;

/// Timeout of a trial.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Allows one trial at a time, because each can use a whole CPU.
static TRIAL_SLOT: Semaphore = Semaphore::const_new(1);

/// The input of a trial.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct TrialRequest {
    /// The component's ID within its module.
    pub component: String,
    /// The running block, with references replaced by their values.
    pub before: String,
    /// The edited block, in the same form.
    pub after: String,
    /// Input items in the syntax of `corten test`. Empty if the change is only validated.
    pub input: Vec<String>,
    /// The tenant of the input.
    pub tenant: String,
}

/// The result of a trial.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct TrialResult {
    /// Diagnostics for the edited block.
    pub found: Vec<TrialDiagnostic>,
    /// The output of the running block, or an error.
    pub before: Option<Result<Vec<String>, String>>,
    /// The output of the edited block, or an error.
    pub after: Option<Result<Vec<String>, String>>,
}

/// A diagnostic.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TrialDiagnostic {
    /// The line within the block.
    pub line: u32,
    /// Whether this is an error rather than a warning.
    pub is_error: bool,
    /// The message.
    pub message: String,
}

/// Runs a trial with only the given environment variables.
///
/// # Errors
/// If the process fails or times out.
pub(super) async fn run_trial(
    task: &TrialRequest,
    environment: BTreeMap<String, String>,
) -> Result<TrialResult, CommandError> {
    let _permit = TRIAL_SLOT.acquire().await?;
    let executable = std::env::current_exe()?;
    let request = serde_json::to_vec(task)?;
    let mut process = Command::new(executable)
        .arg("rehearse")
        .env_clear()
        .envs(environment)
        // Otherwise the allocator commits memory up to the process's limit.
        .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("failed to start the trial process: {error}"))?;

    let completed = async {
        if let Some(mut input) = process.stdin.take() {
            // If the process has already exited, its stderr has the reason.
            let _ = input.write_all(&request).await;
        }
        process.wait_with_output().await
    };
    let output = match timeout(TIMEOUT, completed).await {
        Ok(output) => output?,
        Err(_) => {
            return Err(format!(
                "the trial process timed out after {} seconds",
                TIMEOUT.as_secs()
            )
            .into());
        }
    };

    serde_json::from_slice(&output.stdout).map_err(|_| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        match stderr.lines().last() {
            Some(last) => format!("the trial process failed: {last}").into(),
            None => format!("the trial process failed: {}", output.status).into(),
        }
    })
}

//! `corten rehearse`: runs one component on captured data for the web UI's "Try a change" page.
//!
//! It runs as a separate process so that it can use a simulated clock and have its time and memory
//! limited.

use std::{
    collections::HashMap,
    io::{self, Read},
    process::ExitCode,
    time::{Duration, SystemTime},
};

use rustix::process::{Resource, Rlimit, setrlimit};
use support::clock;
use xxhash_rust::xxh3::xxh3_64;

use super::{super::fail, runner::with_harness};
use crate::{
    admin::{TrialDiagnostic, TrialRequest, TrialResult},
    app::trial::{block_diagnostics, standalone_config},
    commands::{CommandError, write_out},
    graph::{Stability, TestMode, standard_library},
    test_mode::{self, text::format_every_field},
};

/// The process's data segment limit.
const MEMORY_BYTES: u64 = 1 << 30;

/// Simulated time to wait for buffered output, such as complete traces or one-minute aggregates.
const FLUSH_WAIT: Duration = Duration::from_secs(61);

/// Maximum number of items returned, and of characters per item.
const ITEMS_MAX: usize = 500;
const CHARACTERS_MAX: usize = 8000;

/// Reads a [`TrialRequest`] from standard input, and writes its [`TrialResult`].
pub fn run_trial() -> ExitCode {
    let limit = Rlimit {
        current: Some(MEMORY_BYTES),
        maximum: Some(MEMORY_BYTES),
    };
    let respond = || {
        setrlimit(Resource::Data, limit)?;
        let mut text = String::new();
        io::stdin().read_to_string(&mut text)?;
        let task: TrialRequest = serde_json::from_str(&text)?;
        write_out(&serde_json::to_string(&run_task(&task))?)
    };
    respond().map_or_else(fail, |()| ExitCode::SUCCESS)
}

fn run_task(task: &TrialRequest) -> TrialResult {
    let found = block_diagnostics(&standalone_config(&task.after)).into_iter();
    let found: Vec<TrialDiagnostic> = found
        .map(|(line, is_error, message)| TrialDiagnostic {
            line,
            is_error,
            message,
        })
        .collect();
    let runs = !task.input.is_empty() && !found.iter().any(|found| found.is_error);
    // Both blocks start at the same simulated time, so that it makes no difference to their output.
    let start = SystemTime::now();
    let outcome = |block: &str| {
        runs.then(|| run_block(task, block, start).map_err(|error| error.to_string()))
    };
    TrialResult {
        before: outcome(&task.before),
        after: outcome(&task.after),
        found,
    }
}

/// Runs a block on the input and returns its output.
fn run_block(
    task: &TrialRequest,
    block: &str,
    start: SystemTime,
) -> Result<Vec<String>, CommandError> {
    let test_mode = TestMode {
        part: test_mode::component_role,
        handle: test_mode::handle,
        exports: HashMap::new(),
        modules: HashMap::new(),
        library: standard_library(),
    };
    let files = standalone_config(block);
    let stability = Stability::Experimental;

    with_harness(&files, stability, test_mode, start, async |mut harness| {
        harness.watch(&task.component).await?;
        let input_time = clock::timestamp();
        harness
            .send_input(&task.component, &task.input, &task.tenant)
            .await?;
        harness.pass(FLUSH_WAIT).await;
        if let Some(refusal) = harness.refusals().into_iter().next() {
            return Err(refusal.into());
        }

        let actual = harness.output(&task.component).await?;
        let items = actual
            .iter()
            .flat_map(|batch| format_every_field(batch, input_time));
        let truncate = |item: String| match item.char_indices().nth(CHARACTERS_MAX) {
            // The checksum reveals a difference in the part that is not shown.
            Some((end, _)) => {
                let (shown, rest) = item.split_at(end);
                format!(
                    "{shown}… (checksum of the rest: {:x})",
                    xxh3_64(rest.as_bytes())
                )
            }
            None => item,
        };
        Ok(items.take(ITEMS_MAX).map(truncate).collect())
    })
}

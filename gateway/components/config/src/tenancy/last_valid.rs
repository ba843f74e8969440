//! Replaces invalid or emptied overrides with the last valid ones, which are saved in the storage
//! directory.

use std::collections::BTreeMap;

use engine::{
    graph::{ComponentContext, ComponentError},
    tenancy::{LimitTable, state_file},
};
use parking_lot::Mutex;

use super::{
    ReloadState,
    overrides::{OverridesBlock, TenantEntries},
};

const OVERRIDES_FILE: &str = "tenant-overrides.json";

/// The most errors in one message.
const ERRORS_SHOWN: usize = 10;

/// The entries of each block, by format and then in the order of the configuration.
type SavedOverrides = BTreeMap<String, Vec<TenantEntries>>;

/// The overrides that this process last applied. They are kept in memory, because saving can fail.
#[derive(Default)]
pub(super) struct LastValidOverrides(Mutex<Option<SavedOverrides>>);

/// Adds the limits in `blocks` to `table`, and returns the errors that were tolerated.
///
/// # Errors
/// If a document is unreadable and has never been valid. Validation tolerates no error.
pub(super) fn apply_overrides(
    blocks: &[OverridesBlock],
    table: &mut LimitTable,
    ctx: &ComponentContext,
) -> Result<Option<String>, ComponentError> {
    let path = ctx
        .services()
        .storage()
        .map(|storage| storage.join(OVERRIDES_FILE));
    let state = ctx.reload_state::<ReloadState>();
    let mut state = state.overrides.0.lock();
    let is_running = state.is_some();
    let saved: SavedOverrides = state
        .clone()
        .unwrap_or_else(|| path.as_deref().map(state_file::load).unwrap_or_default());

    let mut current = SavedOverrides::new();
    let mut errors = Vec::new();
    for block in blocks {
        let documents = current.entry(block.format_name().to_owned()).or_default();
        let previous = saved
            .get(block.format_name())
            .and_then(|saved| saved.get(documents.len()));
        let entries = read_entries(block, previous, is_running, &mut errors)?;
        block.add_limits(&entries, table)?;
        documents.push(entries);
    }

    let summary = summarize_errors(errors);
    let Some(path) = path else {
        return summary.map_or(Ok(None), |summary| Err(summary.into()));
    };
    if current != saved
        && let Err(error) = state_file::replace(&path, |file| serde_json::to_writer(file, &current))
    {
        tracing::warn!(path = %path.display(), "failed to save the tenants' overrides: {error}");
    }
    *state = Some(current);

    Ok(summary
        .map(|summary| format!("overrides: {summary} (their last valid overrides stay in force)")))
}

fn read_entries(
    block: &OverridesBlock,
    previous: Option<&TenantEntries>,
    is_running: bool,
    errors: &mut Vec<String>,
) -> Result<TenantEntries, ComponentError> {
    // An unfinished write leaves an empty file.
    if is_running
        && block.is_empty()
        && let Some(previous) = previous.filter(|entries| !entries.is_empty())
    {
        let error = "all tenants: the document is empty; to remove all overrides, write only a \
                     comment in it";
        errors.push(error.to_owned());
        return Ok(previous.clone());
    }

    let mut parsed = match block.parse() {
        Ok(parsed) => parsed,
        Err(error) => {
            errors.push(format!("all tenants: {error}"));
            return previous.cloned().ok_or(error);
        }
    };

    for (name, error) in parsed.invalid {
        errors.push(format!("tenant {name:?}: {error}"));
        if let Some(entry) = previous.and_then(|entries| entries.get(&name)) {
            parsed.valid.insert(name, entry.clone());
        }
    }
    Ok(parsed.valid)
}

fn summarize_errors(mut errors: Vec<String>) -> Option<String> {
    let omitted = errors.len().saturating_sub(ERRORS_SHOWN);
    if omitted > 0 {
        errors.truncate(ERRORS_SHOWN);
        errors.push(format!("and {omitted} more"));
    }
    (!errors.is_empty()).then(|| errors.join("; "))
}

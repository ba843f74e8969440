//! The `recombine` operator, which joins entries such as stack traces and partial container log
//! lines.

use std::time::Duration;

use super::container::STREAM;
use crate::{
    EntryError, EntryField, LogEntry, Value,
    expression::Expression,
    pipeline::{OperatorPipeline, PipelineState},
};

/// The source of entries that lack a source identifier.
const DEFAULT_SOURCE: &str = "";

/// How the boundaries of a combined entry are detected.
pub(crate) enum BoundaryRule {
    /// The expression matches the first part.
    First(Expression),
    /// The expression matches the last part.
    Last(Expression),
    /// The container runtime marks partial lines.
    Marked,
}

pub(crate) struct RecombineOperator {
    pub(crate) rule: BoundaryRule,
    pub(crate) field: EntryField,
    /// The separator between parts.
    pub(crate) between: String,
    pub(crate) source: EntryField,
    /// Whether the other fields come from the last part instead of the first.
    pub(crate) keeps_newest: bool,
    /// Maximum number of parts, or 0 for no limit.
    pub(crate) parts_max: usize,
    /// Maximum number of parts if none has matched the rule, or 0 for no limit.
    pub(crate) unmatched_max: usize,
    /// Size above which an entry is flushed, or 0 for no limit.
    pub(crate) bytes_max: usize,
    pub(crate) sources_max: usize,
    /// How long an incomplete entry is held.
    pub(crate) flush_period: Duration,
}

/// An entry could not be buffered, and is handed back to continue through the pipeline.
#[derive(Debug, thiserror::Error)]
#[error("{source}")]
pub(crate) struct RecombineError {
    pub(crate) entry: Box<LogEntry>,
    pub(crate) source: EntryError,
}

impl RecombineError {
    fn new(entry: LogEntry, source: EntryError) -> Self {
        Self {
            entry: Box::new(entry),
            source,
        }
    }
}

/// An incomplete combined entry.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    entry: LogEntry,
    field: EntryField,
    text: String,
    parts: usize,
    since: i64,
    is_recognised: bool,
    first_line: u64,
}

impl PendingBatch {
    pub(crate) fn first_line(&self) -> u64 {
        self.first_line
    }

    pub(crate) fn entry(mut self) -> LogEntry {
        let last = self.entry.lines.1;
        self.entry.lines = (self.first_line, last);
        self.field.set(&mut self.entry, self.text.into());
        self.entry
    }
}

impl RecombineOperator {
    pub(crate) fn is_expired(&self, batch: &PendingBatch, now: i64) -> bool {
        let waited = now.saturating_sub(batch.since);
        u128::from(waited.unsigned_abs()) >= self.flush_period.as_nanos()
    }

    /// Buffers an entry until its combined entry is complete.
    pub(crate) fn add_entry(
        &self,
        pipeline: &OperatorPipeline,
        operator_index: usize,
        entry: LogEntry,
        state: &mut PipelineState,
    ) -> Result<(), RecombineError> {
        let is_boundary = match (&self.rule, entry.is_partial) {
            (BoundaryRule::First(condition) | BoundaryRule::Last(condition), _) => {
                match condition.is_true(&entry) {
                    Ok(matches) => matches,
                    Err(error) => return Err(RecombineError::new(entry, error.into())),
                }
            }
            (BoundaryRule::Marked, Some(is_partial)) => !is_partial,
            // Not a container log line.
            (BoundaryRule::Marked, None) => {
                pipeline.forward(operator_index, entry, state);
                return Ok(());
            }
        };
        let is_first = is_boundary && matches!(self.rule, BoundaryRule::First(_));
        let is_last = is_boundary && !is_first;

        let Some(text) = self.field.get(&entry).and_then(Value::as_str) else {
            let message = format!("the entry has no string at {}", self.field);
            return Err(RecombineError::new(entry, EntryError::invalid(message)));
        };
        if is_last && state.held.is_empty() {
            // The entry is complete, like almost every container log line.
            pipeline.forward(operator_index, entry, state);
            return Ok(());
        }

        let mut key = (operator_index, std::mem::take(&mut state.source_buffer));
        self.write_source(&entry, &mut key.1);
        if is_first && let Some(batch) = state.held.remove(&key) {
            pipeline.forward(operator_index, batch.entry(), state);
        }
        let batch = match state.held.get_mut(&key) {
            Some(batch) => {
                // The Collector adds no separator after empty leading parts.
                if !batch.text.is_empty() {
                    batch.text.push_str(&self.between);
                }
                batch.text.push_str(text);
                batch.parts += 1;
                let lines = (batch.entry.lines.0, entry.lines.1);
                if self.keeps_newest {
                    batch.entry = entry;
                }
                batch.entry.lines = lines;
                batch
            }
            None => {
                self.flush_if_full(pipeline, operator_index, state);
                state
                    .held
                    .entry(key.clone())
                    .or_insert(Box::new(PendingBatch {
                        field: self.field.clone(),
                        text: text.to_owned(),
                        parts: 1,
                        since: entry.observed,
                        is_recognised: false,
                        first_line: entry.lines.0,
                        entry,
                    }))
            }
        };
        batch.is_recognised |= is_boundary;
        let reaches = |count: usize, most: usize| most > 0 && count >= most;
        let limit = if is_last {
            None
        } else if self.bytes_max > 0 && batch.text.len() > self.bytes_max {
            Some("max_log_size")
        } else if reaches(batch.parts, self.parts_max) {
            Some("max_batch_size")
        } else {
            None
        };
        let is_unmatched = !batch.is_recognised && reaches(batch.parts, self.unmatched_max);
        let is_whole = is_last || limit.is_some() || is_unmatched;

        // Lines before a first line belong to no entry, and a limit of one turns joining off.
        let ends_entry = self.unmatched_max > 1 && matches!(self.rule, BoundaryRule::Last(_));
        let is_split = is_unmatched && ends_entry;
        state.reached_limit = limit
            .or(is_split.then_some("max_unmatched_batch_size"))
            .or(state.reached_limit);
        if is_whole && let Some(batch) = state.held.remove(&key) {
            pipeline.forward(operator_index, batch.entry(), state);
        }

        state.source_buffer = key.1;
        Ok(())
    }

    /// Replaces `source` with the string that the parts of one combined entry have in common.
    fn write_source(&self, entry: &LogEntry, source: &mut String) {
        let identifier = self.source.get(entry).and_then(Value::as_str);
        identifier.unwrap_or(DEFAULT_SOURCE).clone_into(source);

        if matches!(self.rule, BoundaryRule::Marked)
            && let Some(stream) = entry.attributes.field(STREAM)
        {
            // A container may write to one stream while a line on the other is incomplete.
            *source += &format!("\0{stream}");
        }
    }

    /// Flushes all batches if there are too many sources.
    fn flush_if_full(
        &self,
        pipeline: &OperatorPipeline,
        operator_index: usize,
        state: &mut PipelineState,
    ) {
        let range = (operator_index, String::new())..(operator_index + 1, String::new());
        if state.held.len() < self.sources_max
            || state.held.range(range.clone()).count() < self.sources_max
        {
            return;
        }
        state.reached_limit = Some("max_sources");
        let held: Vec<_> = state
            .held
            .range(range)
            .map(|(key, _)| key.clone())
            .collect();
        for key in held {
            if let Some(batch) = state.held.remove(&key) {
                pipeline.forward(operator_index, batch.entry(), state);
            }
        }
    }
}

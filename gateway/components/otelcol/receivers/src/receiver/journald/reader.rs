//! Turns the JSON lines of `journalctl` into log records.

use engine::graph::ComponentError;
use protos::Signal;
use stanza::{LogEntry, Map, PipelineState, Value, journal_cursor::JournalCursor};
use support::{
    clock,
    positions::TargetPosition,
    rate_limited_log::RateLimitedLog,
    socket_listener::available,
    source_output::{AttachedState, PipelineRefused, SourceOutput},
};
use tokio::{process::ChildStdout, time::Instant};

use super::{Component, conventions::apply_conventions};
use crate::receiver::operators::{log_failures, payload};

/// Approximate size of a batch, whose parsed entries take about ten times as much memory.
const BATCH_BYTES: usize = 256 << 10;

/// The maximum size of an entry's JSON unless `all` is set. A field can hold a whole core dump.
const ENTRY_BYTES_MAX: usize = 8 << 20;

impl Component {
    /// Reads until the end of the output. Each batch is on disk before the next is read.
    pub(super) async fn forward_entries(
        &self,
        mut stdout: ChildStdout,
        position: &TargetPosition<8>,
    ) -> Result<(), ComponentError> {
        let settings = &self.arguments.entries;
        let operators = settings.build_operators(None)?;
        let attributes = settings.build_attributes()?;
        let output = SourceOutput::to(
            &self.ctx,
            self.arguments
                .output
                .outputs(&self.ctx)
                .for_signal(Signal::Logs)
                .clone(),
        )
        .counted_in_batches()
        .with_pass(self.ctx.reload_gate().pass());
        let component = &**self.ctx.id();
        let failures = RateLimitedLog::for_component(&self.ctx);

        let mut last_cursor = position.get().map(JournalCursor);
        let mut buffer = Vec::new();
        // The start of the buffer that is known to have no newline.
        let mut searched = 0;
        let mut is_skipping = false;
        while available::read(&mut stdout, &mut buffer).await? > 0 {
            available::read_more(&mut stdout, &mut buffer, BATCH_BYTES);
            if is_skipping {
                let end = buffer.iter().position(|byte| *byte == b'\n');
                is_skipping = end.is_none();
                buffer.drain(..end.map_or(buffer.len(), |end| end + 1));
            }
            let end = buffer[searched..].iter().rposition(|byte| *byte == b'\n');
            let Some(end) = end.map(|end| std::mem::take(&mut searched) + end) else {
                if buffer.len() > ENTRY_BYTES_MAX && self.arguments.all.is_none() {
                    is_skipping = true;
                    buffer = Vec::new();
                    output.dropped([("too_large", 1)].into());
                    failures.limit_reached(
                        "length",
                        format_args!("dropped a journal entry above {ENTRY_BYTES_MAX} bytes; set all = true to read it"),
                    );
                }
                searched = buffer.len();
                continue;
            };

            let mut state = PipelineState::default();
            for line in String::from_utf8_lossy(&buffer[..end]).lines() {
                let Some((cursor, mut entry)) = self.parse_entry(line) else {
                    output.dropped([("unparsed", 1)].into());
                    continue;
                };
                if last_cursor.replace(cursor) == Some(cursor) {
                    continue;
                }
                if let Err(error) = attributes.apply(&mut entry)
                    && let Some(times) = failures.count("attributes", Instant::now())
                {
                    tracing::warn!(component, times, "failed to evaluate an attribute: {error}");
                }
                if self.arguments.convert_to_semantic_conventions {
                    apply_conventions(&mut entry);
                }
                operators.process(entry, &mut state);
            }
            buffer.drain(..=end);
            log_failures(&failures, component, &mut state);

            let Some(JournalCursor(cursor)) = last_cursor else {
                continue;
            };
            let (entries, _) = state.ready(u64::MAX);
            if entries.is_empty() {
                output.dropped(state.take_dropped());
                position.set(cursor);
                continue;
            }

            let attached = AttachedState {
                notes: position.to(cursor),
                drops: state.take_dropped(),
                ..AttachedState::default()
            };
            output
                .forward(payload(entries, &settings.scope), attached)
                .await
                .unwrap_or_else(PipelineRefused::skip);
        }
        Ok(())
    }

    fn parse_entry(&self, line: &str) -> Option<(JournalCursor, LogEntry)> {
        let mut fields: Map<String, Value> = serde_json::from_str(line).ok()?;
        let cursor = JournalCursor::parse(fields.get("__CURSOR")?.as_str()?)?;
        let microseconds: i64 = fields
            .remove("__REALTIME_TIMESTAMP")?
            .as_str()?
            .parse()
            .ok()?;
        if self.arguments.convert_message_bytes
            && let Some(message @ Value::Array(_)) = fields.get_mut("MESSAGE")
            && let Ok(bytes) = serde_json::from_value::<Vec<u8>>(message.clone())
        {
            *message = String::from_utf8_lossy(&bytes).into();
        }

        let mut entry = LogEntry::new("", clock::log_time().cast_signed(), (0, 0));
        entry.body = fields.into();
        entry.timestamp = microseconds.checked_mul(1000);
        if self.arguments.include_log_record_original {
            entry.set_attribute("log.record.original", line);
        }
        Some((cursor, entry))
    }
}

//! Associates logged errors with their statements. The log has consecutive lines: the error,
//! optional details, the statement, and its indented continuation.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::{
    super::{
        DatabaseCollector, EventSender, LogLine, fingerprint::fingerprint, text::LogfmtBuilder,
    },
    errors::{ErrorCounts, ErrorLabels},
};
use crate::observability::ObserveError;

/// Interval between flushes. A statement that has not grown for this long is complete.
const INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of errors buffered while the server is down. They are already counted; the oldest
/// are dropped.
const WAITING: usize = 10_000;

/// Maximum statement length to fingerprint.
const STATEMENT_BYTES: usize = 1 << 20;

/// An error from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedError {
    pub(super) kind: ErrorLabels,
    pub(super) process: String,
    /// Unix nanoseconds, if known.
    pub(super) time: Option<i64>,
}

/// Assembles errors and their statements from log lines.
#[derive(Debug, Default)]
pub(super) struct ErrorAssembler {
    /// The latest error, with its statement so far.
    last: Option<(LoggedError, String)>,
    /// Whether it has not changed since the last flush.
    is_settled: bool,
    whole: VecDeque<LogLine>,
}

impl ErrorAssembler {
    pub(super) fn begin(&mut self, failure: LoggedError) {
        self.end();
        self.last = Some((failure, String::new()));
    }

    /// Records the statement of the latest error. One from another process belongs to an excluded
    /// error.
    pub(super) fn statement(&mut self, process: &str, text: &str) {
        self.end();
        if let Some((failure, statement)) = &mut self.last
            && failure.process == process
        {
            text.clone_into(statement);
            self.is_settled = false;
        }
    }

    pub(super) fn more(&mut self, text: &str) {
        if let Some((_, statement)) = &mut self.last
            && !statement.is_empty()
            && statement.len() < STATEMENT_BYTES
        {
            statement.push('\n');
            statement.push_str(text);
            self.is_settled = false;
        }
    }

    /// Completes the latest error if it has a statement.
    pub(super) fn end(&mut self) {
        let whole = self.last.take_if(|(_, statement)| !statement.is_empty());
        let Some((failure, statement)) = whole else {
            return;
        };
        let Some(number) = fingerprint(&statement) else {
            return;
        };
        if self.whole.len() >= WAITING {
            self.whole.pop_front();
        }
        self.whole.push_back(failure.to_log_line(&number));
    }

    /// Takes the completed errors.
    pub(super) fn take(&mut self) -> Vec<LogLine> {
        if std::mem::replace(&mut self.is_settled, true) {
            self.end();
        }
        self.whole.drain(..).collect()
    }
}

impl LoggedError {
    fn to_log_line(&self, number: &str) -> LogLine {
        let ErrorLabels {
            severity,
            code,
            database,
            user,
        } = &self.kind;
        let text = LogfmtBuilder::new()
            .word("severity", severity)
            .pair("datname", database)
            .word("query_fingerprint", number)
            .pair("user", user)
            .word("pid", &self.process)
            .word("sqlstate", code)
            .word("sqlstate_class", &code[..2]);
        LogLine {
            op: "error_message",
            time: self.time,
            text: text.finish(),
        }
    }
}

/// The `logs` collector, which sends errors with their statement fingerprints.
pub(super) struct ErrorLogCollector(pub(super) Arc<ErrorCounts>);

impl DatabaseCollector for ErrorLogCollector {
    const NAME: &'static str = "logs";

    fn interval(&self) -> Duration {
        INTERVAL
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let lines = self.0.failures.lock().take();
        events.send_lines(lines).await;
        Ok(())
    }
}

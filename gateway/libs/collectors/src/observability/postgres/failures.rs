//! Errors with the statements in which they happened. The log has them in lines that follow each other: the error, perhaps
//! what is to be said of it, the statement, and the rest of that, moved in.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::{
    super::{Collector, Line, Teller, fingerprint::fingerprint, text::Text},
    errors::{Errors, Kind},
    lock,
};

/// How often somebody looks for errors that are to be told. A statement that nothing more has come of for so long is whole.
const INTERVAL: Duration = Duration::from_secs(2);

/// Errors that wait to be told while the server is away. They have been counted; the oldest go first.
const WAITING: usize = 10_000;

/// Bytes of a statement that are looked at.
const STATEMENT_BYTES: usize = 1 << 20;

/// An error in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub(super) kind: Kind,
    pub(super) process: String,
    /// In nanoseconds since 1970, if that is known.
    pub(super) time: Option<i64>,
}

/// Errors of which a part is known, or all.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The last one, with as much of its statement as there is.
    last: Option<(Failure, String)>,
    /// Whether nothing has come of it since somebody looked.
    is_settled: bool,
    whole: VecDeque<Line>,
}

impl Failures {
    pub(super) fn begin(&mut self, failure: Failure) {
        self.end();
        self.last = Some((failure, String::new()));
    }

    /// Takes a statement of a process. Another process's belongs to an error that was left out.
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

    /// Something else begins. What has its statement is whole.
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
        self.whole.push_back(failure.told(&number));
    }

    /// What there is to tell.
    pub(super) fn take(&mut self) -> Vec<Line> {
        if std::mem::replace(&mut self.is_settled, true) {
            self.end();
        }
        self.whole.drain(..).collect()
    }
}

impl Failure {
    fn told(&self, number: &str) -> Line {
        let Kind {
            severity,
            code,
            database,
            user,
        } = &self.kind;
        let text = Text::new()
            .word("severity", severity)
            .pair("datname", database)
            .word("query_fingerprint", number)
            .pair("user", user)
            .word("pid", &self.process)
            .word("sqlstate", code)
            .word("sqlstate_class", &code[..2]);
        Line {
            op: "error_message",
            time: self.time,
            text: text.finish(),
        }
    }
}

/// Tells errors with their statements.
pub(super) struct Told(pub(super) Arc<Errors>);

impl Collector for Told {
    const NAME: &'static str = "logs";

    fn interval(&self) -> Duration {
        INTERVAL
    }

    async fn look(&mut self, teller: &Teller) -> Result<(), String> {
        let lines = lock(&self.0.failures).take();
        teller.tell(lines).await;
        Ok(())
    }
}

//! Counts errors in the PostgreSQL log, and optionally reports them with their statements.
//! `log_line_prefix` must be `%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a`.

use std::{
    collections::BTreeMap,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use jiff::{
    Timestamp,
    civil::DateTime,
    tz::{Offset, TimeZone},
};
use parking_lot::Mutex;
use regex::Regex;

use super::failures::{ErrorAssembler, LoggedError};
use crate::page::ExpositionWriter;

/// Maximum number of error series.
const KINDS: usize = 10_000;

static PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = concat!(
        r"^(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})?) ([A-Z]{3,4}|[+-]\d\d(?:\d\d)?):",
        r"([^@]*)@([^:]*):\[(\d*)\]:\d+:([A-Z0-9]{5}):"
    );
    Regex::new(pattern).expect("valid regular expression")
});

/// Matches the severity or field label that starts a message.
static LABEL: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = "(DEBUG[1-5]?|PANIC|FATAL|ERROR|WARNING|NOTICE|INFO|LOG|STATEMENT|DETAIL|HINT|CONTEXT|QUERY|\
                   LOCATION):  ";
    Regex::new(pattern).expect("valid regular expression")
});

/// The labels that an error is counted by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErrorLabels {
    pub(super) severity: String,
    pub(super) code: String,
    pub(super) database: String,
    pub(super) user: String,
}

/// A parsed log line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParsedLogLine {
    /// An error to count.
    Error(LoggedError),
    /// A probable error with an unexpected prefix.
    Unreadable,
    /// The statement that caused an error.
    Statement {
        /// The backend's process ID.
        process: String,
        /// The first line of the statement.
        text: String,
    },
    /// A continuation of the previous line.
    More(String),
    /// Anything else.
    Other,
}

/// The error counts of a server.
#[derive(Debug)]
pub struct ErrorCounts {
    excluded_databases: Vec<String>,
    settings: Mutex<ServerSettings>,
    /// Errors logged before this time are ignored.
    started_at: Timestamp,
    counts: Mutex<BTreeMap<ErrorLabels, u64>>,
    unreadable: AtomicU64,
    /// Whether to report errors with their statements.
    emits_entries: bool,
    pub(super) failures: Mutex<ErrorAssembler>,
}

/// Settings that are read from the server.
#[derive(Debug, Default)]
struct ServerSettings {
    excluded_users: Vec<String>,
    zone: Option<TimeZone>,
}

impl ErrorCounts {
    pub(super) fn new(
        excluded_databases: Vec<String>,
        excluded_users: Vec<String>,
        emits_entries: bool,
    ) -> Self {
        let session = ServerSettings {
            excluded_users,
            zone: None,
        };
        Self {
            excluded_databases,
            settings: Mutex::new(session),
            started_at: Timestamp::now(),
            counts: Mutex::default(),
            unreadable: AtomicU64::default(),
            emits_entries,
            failures: Mutex::default(),
        }
    }

    /// Sets the users to exclude and the time zone of the log.
    pub(super) fn know(&self, excluded_users: Vec<String>, zone: &str) {
        let zone = TimeZone::get(zone).ok();
        *self.settings.lock() = ServerSettings {
            excluded_users,
            zone,
        };
    }

    /// Parses a log line. Returns `None` if it is irrelevant.
    pub fn read(&self, line: &str) -> Option<ParsedLogLine> {
        let has = |words: &[&str]| words.iter().any(|word| line.contains(word));
        // Continuation lines are indented with a tab.
        if let Some(text) = line.strip_prefix('\t') {
            return self
                .emits_entries
                .then(|| ParsedLogLine::More(text.to_owned()));
        }

        let other = self.emits_entries.then_some(ParsedLogLine::Other);
        let is_error = has(&["ERROR:", "FATAL:", "PANIC:"]);
        let is_statement = self.emits_entries && has(&["STATEMENT:"]);
        if !is_error && !is_statement {
            return other;
        }

        let Some(parts) = PREFIX.captures(line) else {
            return if is_error {
                Some(ParsedLogLine::Unreadable)
            } else {
                other
            };
        };
        let (prefix, [time, zone, before, database, process, code]) = parts.extract();
        let Some((label, text)) = split_label(&line[prefix.len()..]) else {
            return other;
        };
        match label {
            "ERROR" | "FATAL" | "PANIC" => {}
            "STATEMENT" if self.emits_entries => {
                let process = process.to_owned();
                let text = text.to_owned();
                return Some(ParsedLogLine::Statement { process, text });
            }
            _ => return other,
        }

        let user = before.rsplit(':').next().unwrap_or_default().trim();
        let session = self.settings.lock();
        let is_excluded = session
            .excluded_users
            .iter()
            .any(|excluded| excluded == user)
            || self
                .excluded_databases
                .iter()
                .any(|excluded| excluded == database);
        let time = parse_timestamp(time, zone, session.zone.as_ref());
        if is_excluded || time.is_some_and(|time| time <= self.started_at) {
            return other;
        }

        Some(ParsedLogLine::Error(LoggedError {
            kind: ErrorLabels {
                severity: label.to_owned(),
                code: code.to_owned(),
                database: database.to_owned(),
                user: user.to_owned(),
            },
            process: process.to_owned(),
            time: time.and_then(|time| i64::try_from(time.as_nanosecond()).ok()),
        }))
    }

    /// Counts errors and associates them with their statements.
    pub fn count(&self, seen: &[ParsedLogLine]) {
        let mut counts = self.counts.lock();
        let mut failures = self.failures.lock();
        for seen in seen {
            match seen {
                ParsedLogLine::Unreadable => {
                    self.unreadable.fetch_add(1, Ordering::Relaxed);
                }
                ParsedLogLine::Error(failure) => {
                    if counts.len() < KINDS || counts.contains_key(&failure.kind) {
                        *counts.entry(failure.kind.clone()).or_default() += 1;
                    }
                    if self.emits_entries {
                        failures.begin(failure.clone());
                    }
                }
                ParsedLogLine::Statement { process, text } => failures.statement(process, text),
                ParsedLogLine::More(text) => failures.more(text),
                ParsedLogLine::Other => failures.end(),
            }
        }
    }

    pub(super) fn write(&self, page: &mut ExpositionWriter<'_>) {
        for (kind, count) in &*self.counts.lock() {
            let labels = [
                ("severity", &*kind.severity),
                ("sqlstate", &kind.code),
                ("sqlstate_class", &kind.code[..2]),
                ("datname", &kind.database),
                ("user", &kind.user),
            ];
            let help = "Number of errors in the server log.";
            page.counter(
                "database_observability_pg_errors_total",
                help,
                &labels,
                *count as f64,
            );
        }

        page.counter(
            "database_observability_pg_error_log_parse_failures_total",
            "Number of error lines in the server log with an unexpected prefix.",
            &[],
            self.unreadable.load(Ordering::Relaxed) as f64,
        );
        let help = "Whether errors are reported with their statements.";
        page.gauge(
            "database_observability_logs_processing_enabled",
            help,
            &[],
            f64::from(u8::from(self.emits_entries)),
        );
    }
}

/// Splits a message into its label and text. The application name precedes the label and can look
/// like one, so the last of consecutive labels is used.
fn split_label(text: &str) -> Option<(&str, &str)> {
    let mut found = LABEL.captures(text)?;
    loop {
        let label = found.get(1)?.as_str();
        let end = found.get(0)?.end();
        match LABEL.captures_at(text, end) {
            Some(next) if next.get(0).is_some_and(|next| next.start() == end) => found = next,
            _ => return Some((label, &text[end..])),
        }
    }
}

/// Parses a log timestamp. Returns `None` if the time zone is unknown.
fn parse_timestamp(time: &str, zone: &str, known: Option<&TimeZone>) -> Option<Timestamp> {
    let time: DateTime = time.parse().ok()?;
    let zone = match (zone, zone.split_at(1)) {
        ("UTC" | "GMT", _) => TimeZone::UTC,
        (_, (sign @ ("+" | "-"), digits)) => {
            let number = |part: Option<&str>| part.and_then(|part| part.parse::<i32>().ok());
            let hours = number(digits.get(..2))?;
            let minutes = number(digits.get(2..4)).unwrap_or(0);
            let seconds = (hours * 60 + minutes) * 60;
            let seconds = if sign == "-" { -seconds } else { seconds };
            TimeZone::fixed(Offset::from_seconds(seconds).ok()?)
        }
        (name, _) => {
            let zone = known?;
            let found = time.to_zoned(zone.clone()).ok()?.timestamp();
            let is_same = zone.to_offset_info(found).abbreviation() == name;
            return is_same.then_some(found);
        }
    };
    Some(time.to_zoned(zone).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use protos::prometheus::exposition::Exposition;

    use super::*;

    fn build_line(time: &str, session: &str, rest: &str) -> String {
        format!(
            "{time}:::1(5000):{session}:[77]:4:42P01:2026-12-20 10:29:59 UTC:25/112:0:693c34cb.2398:{rest}"
        )
    }

    #[test]
    fn errors_are_counted_by_kind() {
        let errors = ErrorCounts::new(vec!["hidden".to_owned()], vec!["me".to_owned()], false);
        let now = "2999-12-20 10:30:00.123 UTC";
        let seen = [
            build_line(
                now,
                "linus@app",
                "psqlERROR:  relation \"x\" does not exist",
            ),
            build_line(now, "linus@app", "FATAL:  ERROR:  twice"),
            build_line(now, "linus@app", "psqlSTATEMENT:  SELECT 'ERROR:  x'"),
            build_line(now, "linus@app", "psqlLOG:  no ERROR: here"),
            build_line(now, "linus@hidden", "ERROR:  x"),
            build_line(now, "me@app", "ERROR:  x"),
            build_line("2020-12-20 10:30:00 UTC", "linus@app", "ERROR:  old"),
            build_line("2020-12-20 10:30:00 -0330", "linus@app", "ERROR:  old"),
            build_line(
                "2020-12-20 10:30:00 PST",
                "linus@app",
                "ERROR:  with an unknown time zone",
            ),
            "\tERROR:  goes on".to_owned(),
            "2026-12-20 10:30:00.123 UTC [77] ERROR:  another prefix".to_owned(),
            "LOG:  checkpoint".to_owned(),
        ];

        let seen: Vec<ParsedLogLine> = seen.iter().filter_map(|line| errors.read(line)).collect();
        errors.count(&seen);

        let mut page = Exposition::new();
        errors.write(&mut ExpositionWriter::new(&mut page));
        let text = page.finish();
        let labels = "sqlstate=\"42P01\",sqlstate_class=\"42\",datname=\"app\",user=\"linus\"} 3";
        assert!(
            text.contains(&format!("{{severity=\"ERROR\",{labels}")),
            "{text}"
        );
        assert!(text.contains("parse_failures_total 1"), "{text}");
        assert_eq!(text.matches("pg_errors_total{").count(), 1, "{text}");
    }

    #[test]
    fn error_is_reported_with_its_statement() {
        let errors = ErrorCounts::new(Vec::new(), vec!["me".to_owned()], true);
        let read = |lines: &[String]| {
            let seen: Vec<ParsedLogLine> =
                lines.iter().filter_map(|line| errors.read(line)).collect();
            errors.count(&seen);
        };
        let take_lines = || {
            let lines = errors.failures.lock().take().into_iter();
            lines.map(|line| line.text).collect::<Vec<_>>()
        };
        let text = |statement: &str| {
            let number = super::super::super::fingerprint::fingerprint(statement).unwrap();
            format!(
                "level=\"info\" severity=ERROR datname=\"app\" query_fingerprint={number} user=\"linus\" pid=77 \
                 sqlstate=42P01 sqlstate_class=42"
            )
        };
        let now = "2999-12-20 10:30:00.123 UTC";

        read(&[
            build_line(
                now,
                "linus@app",
                "psqlERROR:  relation \"x\" does not exist at character 15",
            ),
            build_line(now, "linus@app", "psqlHINT:  look"),
            build_line(now, "linus@app", "psqlSTATEMENT:  SELECT *"),
            "\t  FROM x WHERE a = 1".to_owned(),
            build_line(now, "linus@app", "psqlERROR:  x"),
        ]);
        assert_eq!(take_lines(), [text("SELECT * FROM x WHERE a = $1")]);

        // This statement may still continue.
        read(&[build_line(
            now,
            "linus@app",
            "psqlSTATEMENT:  SELECT 'ERROR:  x'\n\tFROM y",
        )]);
        assert_eq!(take_lines(), [""; 0]);
        assert_eq!(take_lines(), [text("SELECT $1 FROM y")]);

        // An error without a statement, and the statement of an excluded user.
        read(&[
            build_line(now, "linus@app", "psqlFATAL:  too many"),
            build_line(now, "me@app", "ERROR:  x"),
            build_line(now, "me@app", "STATEMENT:  SELECT 1").replace("[77]", "[78]"),
            build_line(now, "linus@app", "psqlLOG:  x"),
        ]);
        assert_eq!((take_lines(), take_lines()), (Vec::new(), Vec::new()));
    }

    #[test]
    fn resolves_server_time_zone_abbreviation() {
        let zone = TimeZone::get("America/New_York").unwrap();
        let moment = |name| parse_timestamp("2026-01-01 00:00:00", name, Some(&zone));
        assert_eq!(moment("EST"), "2026-01-01T05:00:00Z".parse().ok());
        assert_eq!(moment("PST"), None);
    }
}

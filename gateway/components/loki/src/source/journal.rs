//! Reads the systemd journal by running `journalctl`.
//!
//! The cursor is stored in the same WAL commit as the entries. After a crash, reading resumes at
//! the first entry that was not ingested.
//!
//! ```alloy
//! loki.source.journal "default" {
//!     labels     = {job = "journal"}
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod export;

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    process::Stdio,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::{
    batch::{self, Labels, LokiPayload},
    graph::{self, ComponentContext, ComponentError},
    relabel::RelabelRules,
};
use export::{ENTRY_BYTES_MAX, ExportDecoder, JournalEntry, VALUE_BYTES_MAX};
use gocompat::go_json;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use protos::prometheus::LabelSet;
use stanza::journal_cursor::{self, JournalCursor};
use support::{
    ArgumentError,
    component_metrics::counter,
    rate_limited_log::RateLimitedLog,
    socket_listener::available::{self, read_more},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStderr, ChildStdout, Command},
};
use tokio_util::sync::CancellationToken;

use super::{
    labeler::EntryLabeler,
    positions::{PositionStore, TargetPosition},
    positions_file,
    source_output::{AttachedState, Drops, PipelineRefused, SourceOutput},
};
use crate::LogsReceiver;

/// Approximate batch size.
const BATCH_BYTES: usize = 1 << 20;

/// How far back reading starts without a cursor, unless `max_age` is set.
const DEFAULT_MAX_AGE: Duration = Duration::from_secs(7 * 3600);

/// The key of the component's only position.
const KEY: u64 = 1;

/// The file with the host's machine ID.
const MACHINE_ID: &str = "/etc/machine-id";

/// Directories that contain one journal directory per machine ID.
const JOURNALS: [&str; 2] = ["/var/log/journal", "/run/log/journal"];

/// Priority names, indexed by priority.
const PRIORITIES: [&str; 8] = [
    "emerg", "alert", "crit", "error", "warning", "notice", "info", "debug",
];

/// Arguments of `loki.source.journal`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Whether to use the whole journal entry as JSON for the line, instead of only its message.
    #[attr(default = false)]
    format_as_json: bool,
    /// Labels to add to every entry. `job` defaults to the component ID.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Journal matches to filter by, such as `_SYSTEMD_UNIT=nginx.service PRIORITY=3`. If a field
    /// is listed more than once, any of its values matches. A `+` separates alternatives, as in
    /// `journalctl`, which Alloy does not support.
    #[attr(default)]
    matches: String,
    /// Entries older than this are skipped when reading starts, even if they follow the saved cursor.
    /// 0 disables the limit. By default, reading resumes at the cursor, or starts seven hours ago if
    /// there is none.
    #[attr]
    max_age: Option<Duration>,
    /// Directory with journal files. Defaults to the host's journal.
    #[attr(default)]
    path: String,
    /// Relabeling rules to apply to each entry. They see each journal field as
    /// `__journal_<lowercase name>`, and the priority name as `__journal_priority_keyword`.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Imports the starting position, for use when the component has no saved cursor.
    #[block]
    legacy_position: Option<LegacyPosition>,
}

/// A position saved by Promtail or Grafana Agent in static mode.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct LegacyPosition {
    /// Path of the positions file.
    #[attr]
    file: String,
    /// Name of the journal job in that file.
    #[attr]
    name: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let is_name = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
        let is_match = |text: &&str| {
            let name = text.split_once('=').map(|(name, _)| name);
            name.is_some_and(|name| !name.is_empty() && name.bytes().all(is_name))
        };
        let alternatives = self.alternatives();
        if alternatives.len() > 1 && alternatives.iter().any(Vec::is_empty) {
            let reason = "needs a FIELD=value on both sides of each +";
            return Err(ArgumentError::new("matches", reason));
        }
        match alternatives
            .concat()
            .into_iter()
            .find(|text| !is_match(text))
        {
            None => Ok(()),
            Some(other) => {
                let reason = format!("contains {other:?}, which is not of the form FIELD=value");
                Err(ArgumentError::new("matches", reason))
            }
        }
    }

    /// The groups of matches, of which an entry must satisfy one. There is always at least one.
    fn alternatives(&self) -> Vec<Vec<&str>> {
        let words: Vec<&str> = self.matches.split_whitespace().collect();
        words.split(|word| *word == "+").map(Vec::from).collect()
    }

    /// The Unix time of the oldest entry to read.
    fn oldest_time(&self, has_cursor: bool, now: Duration) -> Duration {
        let max_age = self.max_age.or((!has_cursor).then_some(DEFAULT_MAX_AGE));
        let max_age = max_age.filter(|age| !age.is_zero());
        max_age.map_or(Duration::ZERO, |age| now.saturating_sub(age))
    }
}

/// The `loki.source.journal` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let positions =
            PositionStore::open(self.ctx.services(), self.ctx.id(), journal_cursor::NAMES).await?;
        let position = positions.for_key(KEY)?;
        let known = position.get().map(JournalCursor);
        let start = match (known, &self.arguments.legacy_position) {
            (Some(known), _) => Some(known),
            (None, legacy) => {
                let left = positions_file::cursors_of_alloy(&self.ctx).await?;
                let left = left.get(&**self.ctx.id());
                match (left.and_then(|left| JournalCursor::parse(left)), legacy) {
                    (None, Some(legacy)) => legacy.cursor(&self.ctx).await?,
                    (left, _) => left,
                }
            }
        };
        let mut process = self.start(start).await?;
        let (Some(entries), Some(stderr)) = (process.stdout.take(), process.stderr.take()) else {
            return Err("failed to capture the output of journalctl".into());
        };
        let reader = JournalConverter::new(&self.arguments, &self.ctx, position, start);
        let reads = async { tokio::join!(reader.read(entries), last_error(stderr)) };
        let state = support::journal_files::publish_state(
            &self.ctx,
            &self.arguments.path,
            &self.arguments.matches,
        );
        let (ended, last_error) = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            ended = reads => ended,
            never = state => match never {},
        };
        let status = process.wait().await.map_err(|error| error.to_string())?;
        ended.map_err(|error| format!("failed to read the output of journalctl: {error}"))?;
        Err(format!("journalctl exited with {status}: {last_error}").into())
    }
}

impl Component {
    /// Starts `journalctl` at the cursor, unless that is missing or older than an explicit `max_age`.
    async fn start(&self, start: Option<JournalCursor>) -> Result<Child, String> {
        let arguments = &self.arguments;
        let now = SystemTime::now();
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let oldest = arguments.oldest_time(start.is_some(), now);
        let cursor_time = start.map(|cursor| Duration::from_micros(cursor.microseconds()));
        let skipped_from = cursor_time.filter(|time| *time < oldest);
        if let Some(from) = skipped_from {
            let format = |time| humantime::format_rfc3339_seconds(UNIX_EPOCH + time);
            tracing::warn!(
                component = %self.ctx.id(),
                "skipping any journal entries from {} to {}, which are older than max_age; remove max_age to resume at the saved cursor",
                format(from),
                format(oldest)
            );
        }

        let mut command = Command::new("journalctl");
        // Without `--merge`, `--follow` omits entries from earlier boots.
        command.args(["--follow", "--merge", "--no-tail", "--no-pager", "--quiet"]);
        command.arg("--output=export");
        match start.filter(|_| skipped_from.is_none()) {
            Some(cursor) => command.arg(format!("--cursor={cursor}")),
            None => command.arg(format!("--since=@{}", oldest.as_secs())),
        };
        let mut machine = None;
        match arguments.path.as_str() {
            // `--merge` also includes entries from remote hosts, so filter by machine ID.
            "" => {
                let id = tokio::fs::read_to_string(MACHINE_ID).await;
                let id = id.unwrap_or_default();
                if has_journal(id.trim(), &JOURNALS) {
                    machine = Some(format!("_MACHINE_ID={}", id.trim()));
                }
            }
            path => {
                command.arg(format!("--directory={path}"));
            }
        }
        for (index, matches) in arguments.alternatives().into_iter().enumerate() {
            command.args((index > 0).then_some("+"));
            command.args(machine.as_deref()).args(matches);
        }

        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "journalctl not found: install systemd (on Debian and Ubuntu: apt-get install \
                 systemd)"
                    .to_owned()
            }
            _ => format!("cannot start journalctl: {error}"),
        })
    }
}

impl LegacyPosition {
    /// Returns the imported cursor, or `None` if the file or the job does not exist.
    async fn cursor(
        &self,
        ctx: &ComponentContext,
    ) -> Result<Option<JournalCursor>, ComponentError> {
        Ok(self.find(positions_file::read_named_file(ctx, &self.file).await?))
    }

    fn find(&self, entries: Vec<positions_file::PositionEntry>) -> Option<JournalCursor> {
        let name = format!("cursor-{}", self.name);
        let entry = entries.into_iter().find(|entry| entry.name == name);
        entry.and_then(|entry| JournalCursor::parse(&entry.value))
    }
}

/// Logs the stderr of `journalctl` and returns its last line.
async fn last_error(stderr: ChildStderr) -> String {
    let mut lines = BufReader::new(stderr).lines();
    let mut last = String::new();
    while let Ok(Some(line)) = lines.next_line().await {
        tracing::warn!("journalctl: {line}");
        last = line;
    }
    last
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    component_id: String,
    error: &'static str,
}

/// Converts journal entries to log entries.
struct JournalConverter {
    format_as_json: bool,
    labeler: EntryLabeler,
    output: SourceOutput,
    position: TargetPosition<8>,
    /// The last ingested entry, which `journalctl` outputs again.
    taken: Option<JournalCursor>,
    /// Scratch buffer for label names.
    name: String,
    lines: Counter,
    without_message: Counter,
    without_labels: Counter,
    limits: RateLimitedLog,
    drops: Drops,
}

impl JournalConverter {
    fn new(
        arguments: &Arguments,
        ctx: &ComponentContext,
        position: TargetPosition<8>,
        taken: Option<JournalCursor>,
    ) -> Self {
        let mut labels = arguments.labels.clone();
        let job = || ctx.id().to_string();
        labels.entry("job".to_owned()).or_insert_with(job);

        let errors: Family<ErrorLabels, Counter> = ctx.services().metrics().family(
            "loki_source_journal_target_parsing_errors",
            "Journal entries that were dropped because they have no message or no labels",
        );
        let error = |error| {
            let component_id = ctx.id().to_string();
            let labels = ErrorLabels {
                component_id,
                error,
            };
            errors.get_or_create(&labels).clone()
        };

        Self {
            format_as_json: arguments.format_as_json,
            labeler: EntryLabeler::new(labels, arguments.relabel_rules.clone()),
            output: SourceOutput::new(ctx, &arguments.forward_to)
                .with_pass(ctx.reload_gate().pass()),
            position,
            taken,
            name: String::new(),
            lines: counter(
                ctx,
                "loki_source_journal_target_lines",
                "Journal entries read",
            ),
            without_message: error("no_message"),
            without_labels: error("empty_labels"),
            limits: RateLimitedLog::for_component(ctx),
            drops: Drops::new(),
        }
    }

    /// Reads until end of input. Each batch is on disk before the next is read.
    async fn read(mut self, mut from: ChildStdout) -> io::Result<()> {
        let mut export = ExportDecoder::default();
        let mut entry = JournalEntry::default();
        loop {
            if available::read(&mut from, export.buffer()).await? == 0 {
                return Ok(());
            }
            read_more(&mut from, export.buffer(), BATCH_BYTES);
            let mut lines = Vec::new();
            let mut last = None;
            while export.next(&mut entry) {
                let is_known = entry.cursor.is_some() && entry.cursor == self.taken.take();
                if !is_known {
                    lines.extend(self.line(&mut entry));
                    last = entry.cursor.or(last);
                }
            }
            export.compact();
            self.forward(LokiPayload::gather(lines), last).await;
        }
    }

    async fn forward(&mut self, loki: LokiPayload, last: Option<JournalCursor>) {
        let notes = last.map(|cursor| self.position.to(cursor.0));
        let notes = notes.unwrap_or_default();
        let lines = loki.entries();
        let drops = std::mem::take(&mut self.drops);
        if lines == 0 && drops.is_empty() {
            for (counter, change) in notes {
                counter.add(change);
            }
            return;
        }
        let attached = AttachedState {
            notes,
            drops,
            ..AttachedState::default()
        };
        let forwarded = self.output.forward(loki, attached).await;
        forwarded.unwrap_or_else(PipelineRefused::skip);
        self.lines.inc_by(lines);
    }

    /// Converts one entry. Returns `None` if it has no message or relabeling drops it.
    fn line(&mut self, entry: &mut JournalEntry) -> Option<(Arc<Labels>, batch::LokiEntry)> {
        if entry.is_truncated {
            self.limits.limit_reached(
                "length",
                format_args!("a journal entry was truncated to {VALUE_BYTES_MAX} bytes for each field and {ENTRY_BYTES_MAX} in total"),
            );
        }
        let fields = &mut entry.fields;
        let line = if self.format_as_json {
            encode_json(fields)
        } else {
            fields.get("MESSAGE").to_owned()
        };
        if line.is_empty() {
            self.without_message.inc();
            return self.dropped("no_message");
        }

        let has_rules = self.labeler.has_rules();
        let set = self.labeler.begin();
        if has_rules {
            for (name, value) in fields.iter() {
                self.name.clear();
                self.name.push_str("__journal_");
                self.name.push_str(name);
                self.name.make_ascii_lowercase();
                set.push(&self.name, value);
                if name == "PRIORITY" {
                    let number = value.parse::<usize>().ok();
                    let keyword = number.and_then(|number| PRIORITIES.get(number));
                    set.push("__journal_priority_keyword", keyword.unwrap_or(&value));
                }
            }
        }
        let Some(labels) = self.labeler.finish() else {
            self.without_labels.inc();
            return self.dropped("relabel");
        };
        if labels.is_empty() {
            self.without_labels.inc();
            return self.dropped("empty_labels");
        }

        let microseconds = entry.cursor.map_or(0, JournalCursor::microseconds);
        let line = batch::LokiEntry {
            timestamp_nanoseconds: i64::try_from(microseconds.saturating_mul(1000))
                .unwrap_or(i64::MAX),
            line,
            metadata: Vec::new(),
        };
        Some((labels, line))
    }
}

impl JournalConverter {
    fn dropped<T>(&mut self, reason: &'static str) -> Option<T> {
        *self.drops.entry(reason).or_default() += 1;
        None
    }
}

/// Whether one of the directories has a journal for this machine ID. In a container, the ID is
/// missing or differs from that of the mounted host journal.
fn has_journal(id: &str, folders: &[&str]) -> bool {
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut folders = folders.iter();
    is_id && folders.any(|directory| Path::new(directory).join(id).is_dir())
}

/// Encodes fields as a JSON object, sorted by name.
fn encode_json(fields: &mut LabelSet) -> String {
    fields.settle();
    let members = fields
        .iter()
        .map(|(name, value)| format!("{}:{}", go_json::text(name), go_json::text(value)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_must_be_field_value_pairs() {
        let check = |matches: &str| {
            let text = format!("forward_to = []\nmatches = {matches:?}");
            support::testing::decode::<Arguments>(&text).map(drop)
        };
        assert_eq!(check("_SYSTEMD_UNIT=nginx.service PRIORITY=3"), Ok(()));
        assert_eq!(check("A=b + C=d"), Ok(()));
        for bad in ["_SYSTEMD_UNIT nginx", "--user", "a=b", "=x", "A=b +"] {
            let error = check(bad).unwrap_err();
            assert!(error.contains("FIELD=value"), "{bad}: {error}");
        }
    }

    #[test]
    fn only_an_explicit_max_age_overrides_a_cursor() {
        let hours = |count: u64| Duration::from_secs(count * 3600);
        for (argument, without_cursor, with_cursor) in [
            ("", 93, 0),
            ("max_age = \"7h\"", 93, 93),
            ("max_age = \"0s\"", 0, 0),
        ] {
            let text = format!("forward_to = []\n{argument}");
            let arguments = support::testing::decode::<Arguments>(&text).unwrap();
            let oldest =
                [false, true].map(|has_cursor| arguments.oldest_time(has_cursor, hours(100)));
            assert_eq!(
                oldest,
                [without_cursor, with_cursor].map(hours),
                "{argument}"
            );
        }
    }

    #[test]
    fn imports_promtail_cursor() {
        let legacy = LegacyPosition {
            file: String::new(),
            name: "journal".to_owned(),
        };
        let text = "positions:\n  /var/log/a: \"12\"\n  cursor-journal: s=1;i=2;b=3;m=4;t=5;x=6\n";
        assert_eq!(
            legacy.find(positions_file::parse_entries(text)),
            JournalCursor::parse("s=1;i=2;b=3;m=4;t=5;x=6")
        );
        assert_eq!(
            legacy.find(positions_file::parse_entries(
                "positions:\n  cursor-other: s=1\n"
            )),
            None
        );
    }

    #[test]
    fn machine_id_filter_needs_a_matching_journal() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        let id = "0b9fd9599a694576815d42c2598330b3";
        assert!(!has_journal(id, &[path]));
        std::fs::create_dir(directory.path().join(id)).unwrap();
        assert!(has_journal(id, &["/nowhere", path]));
        assert!(!has_journal("", &[path]));
        assert!(!has_journal("uninitialized", &[path]));
    }

    #[test]
    fn json_fields_are_sorted_by_name() {
        let mut fields: LabelSet = [("PRIORITY", "6"), ("MESSAGE", "a <b>"), ("PRIORITY", "7")]
            .into_iter()
            .collect();
        assert_eq!(
            encode_json(&mut fields),
            r#"{"MESSAGE":"a \u003cb\u003e","PRIORITY":"7"}"#
        );
    }
}

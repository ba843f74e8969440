//! Reads the systemd journal by running `journalctl`. Each entry's fields become the body of a record.
//!
//! The cursor is stored in the same WAL commit as the records, so reading resumes after a crash or
//! a reboot.
//!
//! ```alloy
//! otelcol.receiver.journald "default" {
//!     units = ["ssh"]
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod conventions;
mod reader;

use std::{
    collections::BTreeMap,
    process::{ExitStatus, Stdio},
    sync::Arc,
};

use engine::graph::{self, ComponentContext, ComponentError, ErrorContext, Health};
use otelcol_shared::OutputBlock;
use stanza::journal_cursor::{self, JournalCursor};
use support::{
    ArgumentError, clock,
    positions::{PositionStore, TargetPosition},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{ChildStderr, Command},
};
use tokio_util::sync::CancellationToken;

use super::{entry_settings::EntrySettings, filelog::StartAt};

const CURSOR_KEY: u64 = 1;

/// The position that holds the time of the first run, in Unix microseconds.
const FIRST_RUN_KEY: u64 = 2;

/// What one run of `journalctl` reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadMode {
    /// The existing entries of all boots. Since systemd 250, `--follow` omits earlier boots, which would
    /// skip the entries of a shutdown.
    CatchUp,
    Follow,
}

/// Arguments of `otelcol.receiver.journald`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether to include fields above 4 KiB, which are otherwise null. By default they are included,
    /// unlike in the Collector, and an entry above 8 MiB is dropped and reported. `true` has no limit.
    #[attr]
    all: Option<bool>,
    /// Whether a message with unprintable characters becomes a string instead of a list of bytes.
    #[attr(default = false)]
    convert_message_bytes: bool,
    /// Whether `MESSAGE` becomes the body, `PRIORITY` the severity, and the other fields attributes.
    /// A field without a semantic convention keeps its name, with the prefix `journald.`.
    #[attr(default = false)]
    convert_to_semantic_conventions: bool,
    /// The directory with the journal files. Defaults to the host's journal.
    #[attr]
    directory: Option<String>,
    /// Whether to read only kernel messages.
    #[attr(default = false)]
    dmesg: bool,
    /// The journal files to read if `directory` is not set.
    #[attr(default)]
    files: Vec<String>,
    /// A regular expression that messages must match.
    #[attr]
    grep: Option<String>,
    /// The syslog identifiers to read. By default, all are read.
    #[attr(default)]
    identifiers: Vec<String>,
    /// Whether to add the entry's JSON as the attribute `log.record.original`.
    #[attr(default = false)]
    include_log_record_original: bool,
    /// Selects the entries that have all field values of any of these objects.
    #[attr(default)]
    matches: Vec<BTreeMap<String, String>>,
    /// Whether to include all journals, such as those of remote hosts.
    #[attr(default = false)]
    merge: bool,
    /// The journal namespace to read.
    #[attr]
    namespace: Option<String>,
    /// The lowest priority to read, or a range such as `"emerg..err"`.
    #[attr(default = "info")]
    priority: String,
    /// Where to start when the component first runs: `"end"`, or `"beginning"`, which includes earlier boots.
    #[attr(default = StartAt::End)]
    start_at: StartAt,
    /// The systemd units to read. By default, all are read.
    #[attr(default)]
    units: Vec<String>,
    #[squash]
    entries: EntrySettings,
    /// Where to send the logs.
    #[block]
    output: OutputBlock,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let is_valid = |name: &str| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
        };
        match self
            .matches
            .iter()
            .flat_map(BTreeMap::keys)
            .find(|name| !is_valid(name))
        {
            Some(name) => Err(ArgumentError::new(
                "matches",
                format!("has {name:?}, which is not a journal field such as _PID"),
            )),
            None => Ok(()),
        }
    }

    fn build_command(
        &self,
        cursor: Option<JournalCursor>,
        first_run: u64,
        mode: ReadMode,
    ) -> Command {
        let mut command = Command::new("journalctl");
        command.args(["--utc", "--output=json", "--no-tail", "--quiet"]);
        // `--after-cursor` skips an unread entry if the cursor's own entry no longer matches.
        if let Some(cursor) = cursor {
            command.arg(format!("--cursor={cursor}"));
        } else if self.start_at == StartAt::End {
            command.arg(format!(
                "--since=@{}.{:06}",
                first_run / 1_000_000,
                first_run % 1_000_000
            ));
        }

        let files = if self.directory.is_some() {
            &[]
        } else {
            self.files.as_slice()
        };
        for (flag, values) in [
            ("directory", self.directory.as_slice()),
            ("file", files),
            ("grep", self.grep.as_slice()),
            ("identifier", &self.identifiers),
            ("namespace", self.namespace.as_slice()),
            ("priority", std::slice::from_ref(&self.priority)),
            ("unit", &self.units),
        ] {
            command.args(values.iter().map(|value| format!("--{flag}={value}")));
        }
        for (flag, is_set) in [
            ("--all", self.all.unwrap_or(true)),
            ("--follow", mode == ReadMode::Follow),
            ("--merge", self.merge),
        ] {
            command.args(is_set.then_some(flag));
        }
        // `--dmesg` omits earlier boots too, and systemd before 242 has no `--boot=all`.
        let kernel = self.dmesg.then_some("_TRANSPORT=kernel");
        command.args(kernel);
        for (index, fields) in self.matches.iter().enumerate() {
            if index > 0 {
                command.arg("+").args(kernel);
            }
            command.args(fields.iter().map(|(name, value)| format!("{name}={value}")));
        }

        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }
}

/// The `otelcol.receiver.journald` component.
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
        let position = positions.for_key(CURSOR_KEY)?;
        let saved_time = positions.for_key(FIRST_RUN_KEY)?;
        // The clock may have been ahead at the first run.
        let now = clock::nanoseconds() / 1000;
        let first_run = saved_time.get().map_or(now, |[time, ..]| now.min(time));
        saved_time.set([first_run; 8]);

        let reading = async {
            let (status, last_error) = self
                .run_journalctl(&position, first_run, ReadMode::CatchUp)
                .await?;
            let has_no_match = self.arguments.grep.is_some() && status.code() == Some(1);
            if !status.success() && !has_no_match {
                return Ok((status, last_error));
            }
            self.run_journalctl(&position, first_run, ReadMode::Follow)
                .await
        };
        let (status, last_error) = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            result = reading => result?,
            never = self.publish_state() => match never {},
        };
        let mut error = format!("journalctl exited with {status}: {last_error}");
        if self.arguments.files.is_empty() {
            let directory = self.arguments.directory.as_deref().unwrap_or_default();
            error = support::journal_files::explain_exit(directory, error);
        }
        Err(error.into())
    }
}

impl Component {
    /// Forwards the entries after `position` until `journalctl` exits. Returns its status and last error.
    async fn run_journalctl(
        &self,
        position: &TargetPosition<8>,
        first_run: u64,
        mode: ReadMode,
    ) -> Result<(ExitStatus, String), ComponentError> {
        let mut process = self
            .arguments
            .build_command(position.get().map(JournalCursor), first_run, mode)
            .spawn()
            .context("cannot start journalctl, which is part of systemd")?;
        let (stdout, stderr) = process
            .stdout
            .take()
            .zip(process.stderr.take())
            .ok_or("failed to capture the output of journalctl")?;

        let ((), last_error) = tokio::try_join!(
            self.forward_entries(stdout, position),
            self.log_errors(stderr)
        )?;
        Ok((process.wait().await?, last_error))
    }

    async fn publish_state(&self) -> std::convert::Infallible {
        let arguments = &self.arguments;
        // `journalctl` exits if a named file is missing.
        if arguments.directory.is_none() && !arguments.files.is_empty() {
            self.ctx.report(Health::healthy(format!(
                "reading {}",
                arguments.files.join(", ")
            )));
            return std::future::pending().await;
        }

        let units = match arguments.units.as_slice() {
            [] => "all units".to_owned(),
            units => units.join(", "),
        };
        let filters = format!("{units} from priority {}", arguments.priority);
        let directory = arguments.directory.as_deref().unwrap_or_default();
        support::journal_files::publish_state(&self.ctx, directory, &filters).await
    }

    /// Returns the last line.
    async fn log_errors(&self, stderr: ChildStderr) -> Result<String, ComponentError> {
        let mut lines = BufReader::new(stderr).lines();
        let mut last_line = String::new();
        while let Some(line) = lines.next_line().await? {
            tracing::warn!(component = &**self.ctx.id(), "journalctl: {line}");
            last_line = line;
        }
        Ok(last_line)
    }
}

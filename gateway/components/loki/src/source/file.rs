//! Tails log files and reads compressed ones.
//!
//! Each file's offset is stored in the same WAL commit as its entries. After a crash, reading
//! resumes at the first line that was not ingested.
//!
//! ```alloy
//! loki.source.file "shop" {
//!     targets    = [{__path__ = "/var/log/shop/app.log", job = "shop"}]
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod lines;
mod metrics;

use std::{collections::HashMap, sync::Arc, time::Duration};

use encoding_rs::UTF_8;
use engine::{
    batch::Labels,
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, UpdateResult},
};
use lines::FileLines;
use metrics::FileSourceMetrics;
use support::{
    ArgumentError,
    charset::Charset,
    clock,
    files::{
        FilePositions, FileTargets, GlobSearch, LabeledPattern, StartPosition, TailContext,
        TailSource, TailedFiles,
    },
    rate_limited_log::RateLimitedLog,
    targets::{ReaderSubscription, TargetFeed},
};
use tail::TailStart;
use tokio_util::sync::CancellationToken;

use super::{positions::TargetPosition, positions_file, source_output::SourceOutput};
use crate::{LogsReceiver, labels::INTERNAL};

/// Arguments of `loki.source.file`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Files to read. `__path__` is the path; the other labels are added to each entry.
    #[attr]
    targets: Vec<Target>,
    /// IANA name of the character encoding, such as `windows-1252`. Defaults to UTF-8. A byte order
    /// mark takes precedence.
    #[attr(default)]
    encoding: String,
    /// Promtail or Alloy positions file to take starting offsets from, for files that Corten has
    /// not read before.
    #[attr(default)]
    legacy_positions_file: String,
    /// What to do if an offset in `legacy_positions_file` is invalid. This does not apply to
    /// Corten's own offsets, which are in the WAL.
    #[attr(default = OnError::RestartFromBeginning)]
    on_positions_file_error: OnError,
    /// Whether to skip the existing content of files when they are first configured. Files created
    /// later are read from the beginning.
    #[attr(default = false)]
    tail_from_end: bool,
    /// Configures reading of compressed files.
    #[block]
    decompression: Option<DecompressionBlock>,
    /// Configures glob matching of paths.
    #[block]
    file_match: Option<FileMatch>,
    /// Configures how often files are polled for new data.
    #[block(default)]
    file_watch: FileWatch,
}

/// What to do if an imported offset is invalid.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// Skip the file.
    #[keyword("skip")]
    Skip,
    /// Read from the end of the file.
    #[keyword("restart_from_end")]
    RestartFromEnd,
    /// Read from the beginning of the file.
    #[keyword("restart_from_beginning")]
    RestartFromBeginning,
}

/// A compression format.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionFormat {
    /// gzip (RFC 1952).
    #[keyword("gz")]
    Gzip,
    /// zlib (RFC 1950).
    #[keyword("z")]
    Zlib,
    /// bzip2.
    #[keyword("bz2")]
    Bzip2,
}

impl From<CompressionFormat> for tail::ArchiveFormat {
    fn from(format: CompressionFormat) -> Self {
        match format {
            CompressionFormat::Gzip => Self::Gzip,
            CompressionFormat::Zlib => Self::Zlib,
            CompressionFormat::Bzip2 => Self::Bzip2,
        }
    }
}

/// Configures reading of compressed files.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DecompressionBlock {
    /// Whether the files are compressed.
    #[attr]
    enabled: bool,
    /// Compression format: `gz`, `z` or `bz2`.
    #[attr]
    format: CompressionFormat,
    /// How long to wait before reading a new file, which may still be being written.
    #[attr(default = "0s")]
    initial_delay: Duration,
}

/// Configures glob matching of paths.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct FileMatch {
    /// Whether to treat `__path__` as a glob pattern.
    #[attr(default = false)]
    enabled: bool,
    /// Skips files that were last modified longer ago than this. `"0s"` disables the check.
    #[attr(default = "0s")]
    ignore_older_than: Duration,
    /// How often to search for matching files.
    #[attr(default = "10s")]
    sync_period: Duration,
}

impl FileMatch {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.sync_period.is_zero() {
            Err(ArgumentError::new("sync_period", "must be greater than 0"))
        } else {
            Ok(())
        }
    }
}

/// Configures how often files are polled for new data.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct FileWatch {
    /// Maximum polling interval, reached when a file is idle.
    #[attr(default = "250ms")]
    max_poll_frequency: Duration,
    /// Minimum polling interval.
    #[attr(default = "250ms")]
    min_poll_frequency: Duration,
}

impl FileWatch {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.min_poll_frequency.is_zero() {
            return Err(ArgumentError::new(
                "min_poll_frequency",
                "must be greater than 0",
            ));
        }
        Ok(())
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        self.charset()
            .map_err(|error| ArgumentError::new("encoding", error))?;
        if self.file_match.as_ref().is_some_and(|block| block.enabled) {
            LabeledPattern::all(&self.targets)
                .map_err(|error| ArgumentError::new("targets", error))?;
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let archives = self
            .decompression
            .as_ref()
            .is_some_and(|block| block.enabled);
        let from_end = [
            ("tail_from_end", self.tail_from_end),
            (
                "on_positions_file_error",
                self.on_positions_file_error == OnError::RestartFromEnd,
            ),
        ];
        let why = "has no effect when decompression is enabled: compressed files are read from the \
             beginning";
        let enabled = from_end
            .into_iter()
            .filter(|(_, enabled)| archives && *enabled);
        let mut warnings: Vec<_> = enabled.map(|(argument, _)| (argument, why)).collect();

        let mut paths = self.targets.iter().filter_map(LabeledPattern::path);
        if self.file_match.as_ref().is_none_or(|block| !block.enabled)
            && paths.any(|path| path.contains('*'))
        {
            warnings.push((
                "targets",
                "has a pattern in __path__, which needs file_match { enabled = true }",
            ));
        }
        warnings
    }

    fn charset(&self) -> Result<Charset, String> {
        match self.encoding.as_str() {
            "" => Ok(UTF_8.into()),
            name => Charset::named(name)
                .ok_or_else(|| format!("is {name:?}, which is not a known encoding")),
        }
    }
}

/// The `loki.source.file` component.
pub struct Component {
    /// The arguments other than `targets`, which is empty.
    arguments: Arguments,
    targets: TargetFeed<()>,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let targets = TargetFeed::new((), std::mem::take(&mut arguments.targets), &ctx);
        Ok(Self {
            arguments,
            targets,
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        self.targets
            .prepare_update(&change, |arguments| &mut arguments.targets, |_| Ok(None))
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let files = TailerContext::new(&self.arguments, &self.ctx).await?;
        let mut logs = TailedFiles::new(Arc::new(files));
        let file_match = self
            .arguments
            .file_match
            .as_ref()
            .filter(|block| block.enabled);
        let mut search = file_match
            .map(|block| GlobSearch::new(&[], block.ignore_older_than, block.sync_period));
        let states = self.ctx.states().publisher();
        let mut changes = ReaderSubscription::new(&self.targets, &self.ctx);
        loop {
            let files = tokio::select! {
                () = stop.cancelled() => break,
                targets = changes.next_list() => {
                    let targets = FileTargets::accept(&targets, &states);
                    if let Some(search) = &mut search {
                        search.set_targets(targets);
                        continue;
                    }
                    targets
                }
                files = next_search(search.as_mut(), &self.ctx) => files?,
                () = logs.until_due() => {
                    logs.poll_files().await?;
                    continue;
                }
            };
            logs.follow(labeled_paths(&files.list), &files).await?;
        }
        logs.end().await;
        Ok(())
    }
}

/// Waits for the next glob search. Never returns if glob matching is disabled.
async fn next_search(
    patterns: Option<&mut GlobSearch>,
    ctx: &ComponentContext,
) -> Result<FileTargets, ComponentError> {
    match patterns {
        Some(patterns) => patterns.find(ctx).await,
        None => std::future::pending().await,
    }
}

/// State shared by the tailers of a component.
struct TailerContext {
    work: TailContext,
    metrics: FileSourceMetrics,
    limits: Arc<RateLimitedLog>,
    charset: Charset,
    options: tail::TailOptions,
    legacy: LegacyOffsets,
    on_legacy_error: OnError,
    /// Unread files created before this time are read from the end.
    from_end_before: Option<u64>,
}

impl TailerContext {
    async fn new(arguments: &Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let positions = FilePositions::open(ctx, ctx.id()).await?;
        let archives = arguments.decompression.as_ref();
        let archives = archives.filter(|block| block.enabled);
        let first_run = positions.first_run(clock::nanoseconds())?;
        let poll_intervals = [
            arguments.file_watch.min_poll_frequency,
            arguments.file_watch.max_poll_frequency,
        ];
        let charset = arguments.charset()?;
        let output = SourceOutput::new(ctx, &arguments.forward_to);
        Ok(Self {
            work: TailContext::new(positions, output, poll_intervals, ctx.clone()),
            metrics: FileSourceMetrics::new(ctx),
            limits: Arc::new(RateLimitedLog::for_component(ctx)),
            options: tail::TailOptions {
                encoding: charset.encoding,
                format: archives.map(|block| block.format.into()),
                initial_delay: archives.map_or(Duration::ZERO, |block| block.initial_delay),
                rest_after: None,
                line_bytes_max: tail::LINE_BYTES_MAX,
            },
            charset,
            legacy: LegacyOffsets::find(&arguments.legacy_positions_file, ctx, first_run).await?,
            on_legacy_error: arguments.on_positions_file_error,
            from_end_before: arguments.tail_from_end.then_some(first_run),
        })
    }
}

impl TailSource for TailerContext {
    type Lines = FileLines;

    fn work(&self) -> &TailContext {
        &self.work
    }

    fn options(&self, _: &str) -> tail::TailOptions {
        self.options
    }

    fn labels(&self, target: &Target, path: &str) -> Labels {
        entry_labels(target, path)
    }

    fn first(&self, path: &str, labels: &Labels) -> StartPosition {
        match self.legacy.find_offset(path, labels) {
            Some(Some(offset)) => {
                let before = self.legacy.before;
                StartPosition::At(TailStart::Offset { offset, before })
            }
            Some(None) => match self.on_legacy_error {
                OnError::Skip => StartPosition::Never,
                OnError::RestartFromEnd => StartPosition::At(TailStart::End { before: u64::MAX }),
                OnError::RestartFromBeginning => StartPosition::Beginning,
            },
            None => self
                .from_end_before
                .map_or(StartPosition::Beginning, |first_run| StartPosition::End {
                    first_run,
                }),
        }
    }

    fn lines(&self, path: &str, labels: &Labels, _: &TargetPosition<5>) -> FileLines {
        let memory = self.work.output.batch_memory();
        FileLines::new(
            labels.clone(),
            memory,
            self.charset.clone(),
            self.metrics.for_path(path),
            self.limits.clone(),
        )
    }

    fn count(&self, logs: usize) {
        let logs = i64::try_from(logs).unwrap_or(i64::MAX);
        self.metrics.active.set(logs);
    }

    fn forget(&self, path: &str) {
        self.metrics.forget(path);
    }
}

/// Offsets imported from Promtail or Alloy.
#[derive(Debug, Default)]
struct LegacyOffsets {
    /// The target labels and offset per path. The offset is `None` if it is invalid.
    offsets: HashMap<String, Vec<(String, Option<u64>)>>,
    /// The offsets apply only to files created before this time.
    before: u64,
}

impl LegacyOffsets {
    /// Imports offsets from Alloy's storage directory, or else from `legacy_positions_file`.
    async fn find(
        path: &str,
        ctx: &ComponentContext,
        first_run: u64,
    ) -> Result<Self, ComponentError> {
        let left = positions_file::of_alloy(ctx).await?;
        if !left.is_empty() {
            return Ok(Self::new(left, first_run));
        }
        let named = positions_file::read_named_file(ctx, path).await?;
        Ok(Self::new(named, clock::nanoseconds()))
    }

    fn new(entries: Vec<positions_file::PositionEntry>, before: u64) -> Self {
        let mut offsets: HashMap<String, Vec<(String, Option<u64>)>> = HashMap::new();
        for entry in entries {
            let offset = entry.value.trim().parse().ok();
            let known = offsets.entry(entry.name).or_default();
            known.push((entry.labels, offset));
        }
        Self { offsets, before }
    }

    /// Returns the offset for a path. The inner value is `None` if the offset is invalid.
    fn find_offset(&self, path: &str, labels: &Labels) -> Option<Option<u64>> {
        let offsets = self.offsets.get(path)?;
        // Alloy's keys do not include `filename`.
        let mut labels = labels.clone();
        labels.remove("filename");
        let labels = labels.to_string();
        let same = offsets.iter().find(|(known, _)| *known == labels);
        // If the labels changed, the largest offset is the most recent one.
        let last = offsets.iter().max_by_key(|(_, offset)| *offset);
        same.or(last).map(|(_, offset)| *offset)
    }
}

/// Returns each target's path and entry labels.
fn labeled_paths(targets: &[Target]) -> Vec<(String, Labels)> {
    let named = targets.iter().filter_map(|target| {
        let path = target.get("__path__").filter(|path| !path.is_empty());
        if path.is_none() {
            tracing::error!("skipping target without a __path__ label");
        }
        path.map(|path| (path.to_owned(), entry_labels(target, path)))
    });
    named.collect()
}

/// Returns the labels of a file's entries.
fn entry_labels(target: &Target, path: &str) -> Labels {
    let shown = target
        .iter()
        .filter(|(name, _)| !name.starts_with(INTERNAL));
    shown.chain([("filename", path)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_offsets_match_by_path_and_labels() {
        let text = "positions:\n  /a: \"123\"\n  /bad: \"x\"\n  \
                    ? path: /b\n    labels: '{job=\"x\"}'\n  : \"7\"\n  \
                    ? path: /b\n    labels: '{job=\"y\"}'\n  : \"9\"\n";
        let legacy = LegacyOffsets::new(positions_file::parse_entries(text), 0);
        let of = |path, job| {
            let labels = [("filename", path), ("job", job)].into_iter().collect();
            legacy.find_offset(path, &labels)
        };
        assert_eq!(of("/a", "x"), Some(Some(123)));
        assert_eq!(of("/bad", "x"), Some(None));
        assert_eq!(of("/b", "x"), Some(Some(7)));
        assert_eq!(of("/b", "new"), Some(Some(9)));
        assert_eq!(of("/c", "x"), None);
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        let check = |text: &str| {
            let text = format!("targets = []\nforward_to = []\n{text}");
            support::testing::decode::<Arguments>(&text)
                .map(drop)
                .unwrap_err()
        };
        for (text, words) in [
            ("encoding = \"bogus\"", "encoding"),
            ("on_positions_file_error = \"x\"", "on_positions_file_error"),
            (
                "file_watch { min_poll_frequency = \"0s\" }",
                "min_poll_frequency",
            ),
            (
                "decompression {\n enabled = true\n format = \"zip\"\n}",
                "format",
            ),
        ] {
            let error = check(text);
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn entries_get_target_labels_and_filename() {
        let target = Target::new([("__path__", "/a"), ("job", "x"), ("__meta", "y")]);
        let labels = entry_labels(&target, "/a");
        assert_eq!(labels.to_string(), r#"{filename="/a", job="x"}"#);
    }
}

//! Reads log records from files, and parses them with the Collector's operators.
//!
//! File offsets are committed to the WAL together with the records, so after a crash reading
//! resumes at the first line that was not accepted. An incomplete multiline entry holds the offset
//! back.
//!
//! ```alloy
//! otelcol.receiver.filelog "shop" {
//!     include  = ["/var/log/shop/*.log"]
//!     start_at = "beginning"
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

mod filebeat;
mod legacy;
mod order;
mod owner;
mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::Labels,
    discovery::Target,
    graph::{self, ComponentContext, ComponentError, ErrorContext, StateKind},
    relabel::search,
};
use filebeat::{FileInputs, FileSelector, FilebeatBlock};
use legacy::{LegacyPositions, LegacyPositionsBlock};
use order::OrderingCriteria;
use otelcol_shared::{
    AuthHandler, DebugMetrics, OutputBlock, statements, storage::known_files::KnownFiles,
};
use owner::FileAttributes;
use protos::Signal;
use records::PendingRecords;
use stanza::{AttributeTemplates as Attributes, ConfigError, OperatorPipeline, SplitConfig};
use support::{
    ArgumentError, clock,
    files::{
        FilePositions, FileTargets, Glob, GlobSearch, LabeledPattern, ListOrigin, RetainedFiles,
        StartPosition, TailContext, TailSource, TailedFiles,
    },
    positions::TargetPosition,
    rate_limited_log::RateLimitedLog,
    source_output::SourceOutput,
    targets::ListVersion,
};
use syntax::{ByteSize, Object};
use tokio_util::sync::CancellationToken;

use super::operators::{
    DefaultScope, MultilineBlock, RetryOnFailure, TextEncoding, WhitespaceTrimming, pipeline,
};

/// The longest polling interval for idle files.
const QUIET_PAUSE: Duration = Duration::from_secs(1);

/// The arguments of `otelcol.receiver.filelog`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Glob patterns of the files to read.
    #[attr]
    include: Vec<String>,
    /// Glob patterns of the files to exclude.
    #[attr(default)]
    exclude: Vec<String>,
    /// Excludes files that were last modified longer ago than this. `"0s"` disables the check.
    #[attr(default = "0s")]
    exclude_older_than: Duration,
    /// Whether files are locked while they are read.
    #[attr(
        default = false,
        unused = "no lock is needed, because a line is only read once it is complete"
    )]
    acquire_fs_lock: bool,
    /// Attributes to add to every record. `EXPR(...)` in a value is evaluated as an expression.
    #[attr(default)]
    attributes: BTreeMap<String, String>,
    /// `"gzip"` if all files are gzip-compressed, or `"auto"` to decompress those whose names end
    /// in `.gz`.
    #[attr(default = FileCompression::None)]
    compression: FileCompression,
    /// Whether to delete a file after all of its records are accepted. Requires
    /// `start_at = "beginning"`.
    #[attr(default = false)]
    delete_after_read: bool,
    /// The IANA name of the files' encoding. `"nop"` keeps each line as bytes. A byte order mark
    /// takes precedence.
    #[attr(default = "utf-8")]
    encoding: String,
    /// Whether to advise the kernel that files are read sequentially.
    #[attr(default = false, unused = "the kernel detects sequential reads")]
    file_cache_advise: bool,
    /// The number of bytes that identify a file.
    #[attr(
        default = "1KiB",
        unused = "files are identified by their first bytes and by the last bytes read"
    )]
    fingerprint_size: ByteSize,
    /// How long after a file's last change an incomplete entry at its end is flushed. `"0s"`
    /// disables flushing.
    #[attr(default = "500ms")]
    force_flush_period: Duration,
    #[squash]
    about: FileAttributes,
    /// Maximum number of files that are read concurrently.
    #[attr(default = 1024, unused = "files are read in turn, a few at a time")]
    max_concurrent_files: i64,
    /// Maximum number of batches of files per poll.
    #[attr(default = 0, unused = "files are read in turn, a few at a time")]
    max_batches: i64,
    /// Maximum size of an entry.
    #[attr(default = "1MiB")]
    max_log_size: ByteSize,
    /// Whether to `"split"` or `"truncate"` a longer entry. Specific to Corten.
    #[attr(default = OversizeAction::Split)]
    max_log_size_behavior: OversizeAction,
    /// The Collector operators to apply to entries, each with its `type` and settings.
    #[attr(default)]
    operators: Vec<Object>,
    /// How often to check for new files and new lines. A directory whose timestamps are unchanged is
    /// listed only every ten seconds.
    #[attr(default = "200ms")]
    poll_interval: Duration,
    /// Whether empty lines become entries, for example for a `recombine` operator. It cannot be used
    /// with the `multiline` block. Specific to Corten.
    #[attr(default = false)]
    preserve_empty_lines: bool,
    /// Resource attributes to add to every record. `EXPR(...)` in a value is evaluated as an
    /// expression.
    #[attr(default)]
    resource: BTreeMap<String, String>,
    /// Whether to store offsets under the ID of the `loki.source.file` with the same label, so that
    /// either component can replace the other. Do not run both. A symbolic link without an offset
    /// resumes at the offset of the path that it points to. Specific to Corten.
    #[attr(default = false)]
    use_loki_positions: bool,
    /// Where to start in files that already exist when the component first runs: `"end"` or
    /// `"beginning"`. New files are always read from the beginning.
    #[attr(default = StartAt::End)]
    start_at: StartAt,
    /// The handler of an `otelcol.storage.file` component, from which the offsets of a Collector or
    /// Alloy are imported. Offsets are durable with or without it.
    #[attr]
    storage: Option<AuthHandler>,
    #[squash]
    trimming: WhitespaceTrimming,
    #[squash]
    scope: DefaultScope,
    /// Selects files and collects metadata like a Filebeat input. Specific to Corten.
    #[block]
    filebeat: Option<FilebeatBlock>,
    /// Configures header lines at the start of a file, whose metadata applies to all of its
    /// records.
    #[block]
    header: Option<HeaderBlock>,
    /// Imports the offsets of another agent. Specific to Corten.
    #[block]
    legacy_positions: Option<LegacyPositionsBlock>,
    /// Configures entries that span several lines.
    #[block]
    multiline: Option<MultilineBlock>,
    /// Selects a subset of the matching files by sorting them.
    #[block]
    ordering_criteria: Option<OrderingCriteria>,
    /// Configures retries when downstream components refuse entries.
    #[block(unused = "lines stay in their files until they are accepted")]
    retry_on_failure: Option<RetryOnFailure>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Configures where to send the records.
    #[block]
    output: OutputBlock,
}

/// The compression of files.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileCompression {
    /// No compression.
    #[keyword("")]
    None,
    /// gzip (RFC 1952).
    #[keyword("gzip")]
    Gzip,
    /// Detected from the file name.
    #[keyword("auto")]
    Auto,
}

/// What happens to an entry above the maximum size.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum OversizeAction {
    Split,
    Truncate,
}

/// Where to start reading existing files.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// At the first line.
    #[keyword("beginning")]
    Beginning,
    /// At the next line that is written.
    #[keyword("end")]
    End,
}

/// Header lines at the start of a file, whose metadata applies to all of its records. They are not
/// emitted as records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HeaderBlock {
    /// A regular expression that matches header lines.
    #[attr]
    pattern: String,
    /// Operators that parse header lines into attributes for every record of the file.
    #[attr]
    metadata_operators: Vec<Object>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if let Err(ConfigError { index, source }) = pipeline(&self.operators) {
            let why = format!("is invalid: operator {}: {source}", index + 1);
            return Err(ArgumentError::new("operators", why));
        }

        let is_below = |number: i64, least: i64| number < least;
        let from_end = self.start_at == StartAt::End;
        let checks = [
            (
                "max_concurrent_files",
                is_below(self.max_concurrent_files, 1),
                "must be positive",
            ),
            (
                "max_batches",
                is_below(self.max_batches, 0),
                "must not be negative",
            ),
            (
                "delete_after_read",
                self.delete_after_read && from_end,
                "cannot be used with start_at = \"end\"",
            ),
            (
                "header",
                self.header.is_some() && from_end,
                "cannot be used with start_at = \"end\"",
            ),
            (
                "preserve_empty_lines",
                self.preserve_empty_lines && self.multiline.is_some(),
                "cannot be used with a multiline block",
            ),
            ("include", self.include.is_empty(), "must not be empty"),
            (
                "poll_interval",
                self.poll_interval.is_zero(),
                "must be greater than zero",
            ),
        ];

        if let Some((name, _, why)) = checks.into_iter().find(|(_, is_invalid, _)| *is_invalid) {
            return Err(ArgumentError::new(name, why));
        }
        FilelogSettings::new(self).map(drop)
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let pipeline = pipeline(&self.operators);
        let unknown = pipeline.iter().flat_map(OperatorPipeline::unknown);
        unknown
            .map(|setting| {
                (
                    "operators",
                    format!("has {setting}, which is unknown and has no effect"),
                )
            })
            .collect()
    }
}

/// The compiled settings that all files share.
struct FilelogSettings {
    split: SplitConfig,
    scope: DefaultScope,
    text: TextEncoding,
    pipeline: OperatorPipeline,
    /// The attributes of every record.
    attributes: Attributes,
    /// Resource attributes that are written after the operators.
    pinned_resource: BTreeMap<String, String>,
    header: Option<(regex::Regex, OperatorPipeline)>,
    about: FileAttributes,
    flush_after: Option<Duration>,
    deletes: bool,
    keeps_empty_lines: bool,
}

impl FilelogSettings {
    fn new(arguments: &Arguments) -> Result<Self, ArgumentError> {
        let bytes_max = usize::try_from(arguments.max_log_size.bytes()).unwrap_or(usize::MAX);
        if bytes_max == 0 {
            return Err(ArgumentError::new(
                "max_log_size",
                "must be greater than zero",
            ));
        }

        let split = arguments
            .trimming
            .split(arguments.multiline.as_ref(), bytes_max);
        fn string_pairs(map: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
            map.iter()
                .map(|(name, value)| (name.as_str(), value.as_str()))
        }
        let attributes = string_pairs(&arguments.attributes);
        let resource = string_pairs(&arguments.resource);
        let attributes = Attributes::new(attributes, resource, statements::pattern);

        let header = arguments.header.as_ref().map(|header| {
            let pattern = search(&header.pattern).map_err(|error| {
                ArgumentError::new("header", format!("has an invalid pattern: {error}"))
            })?;
            if header.metadata_operators.is_empty() {
                return Err(ArgumentError::new(
                    "header",
                    "requires at least one metadata_operator",
                ));
            }
            let operators = pipeline(&header.metadata_operators).map_err(|error| {
                let why = error.source;
                ArgumentError::new("header", format!("has an invalid metadata_operator: {why}"))
            })?;
            Ok((pattern, operators))
        });

        Ok(Self {
            split: SplitConfig {
                truncates: match arguments.max_log_size_behavior {
                    OversizeAction::Split => false,
                    OversizeAction::Truncate => true,
                },
                ..split.map_err(|why| ArgumentError::new("multiline", why))?
            },
            scope: arguments.scope.clone(),
            text: TextEncoding::new(&arguments.encoding)
                .map_err(|why| ArgumentError::new("encoding", why))?,
            pipeline: pipeline(&arguments.operators)
                .map_err(|error| ArgumentError::new("operators", error.source))?,
            attributes: attributes.map_err(|error| ArgumentError::new("attributes", error))?,
            pinned_resource: BTreeMap::new(),
            header: header.transpose()?,
            about: arguments.about,
            flush_after: Some(arguments.force_flush_period).filter(|period| !period.is_zero()),
            deletes: arguments.delete_after_read,
            keeps_empty_lines: arguments.preserve_empty_lines,
        })
    }
}

/// The `otelcol.receiver.filelog` component.
pub struct Component {
    arguments: Arguments,
    /// The name under which the read positions are stored.
    positions: String,
    /// The identity of a container. It can determine the tenant, so the operators in the pod's
    /// annotations must not change it.
    pinned_resource: BTreeMap<String, String>,
    /// Once cancelled, the receiver reads the rest of its files and ends.
    drain: CancellationToken,
    /// The open files of a container, which outlive its receiver.
    retained: Option<RetainedFiles>,
    ctx: ComponentContext,
}

impl Component {
    /// Adapts the receiver to one of several containers that share a component ID.
    #[must_use]
    pub fn for_container(
        mut self,
        output: &OutputBlock,
        resource: &BTreeMap<String, String>,
        positions: String,
        drain: CancellationToken,
        retained: RetainedFiles,
    ) -> Self {
        self.arguments.output = output.clone();
        self.arguments.resource.extend(resource.clone());
        self.pinned_resource.clone_from(resource);
        Self {
            positions,
            drain,
            retained: Some(retained),
            ..self
        }
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        if let Some(storage) = &arguments.storage {
            let storage = storage.storage();
            storage.context("storage cannot be used")?;
        }
        FilelogSource::found(&arguments, ListVersion::default())?;
        let positions = if arguments.use_loki_positions {
            ctx.id()
                .replace("otelcol.receiver.filelog.", "loki.source.file.")
        } else {
            ctx.id().to_string()
        };
        Ok(Self {
            arguments,
            drain: CancellationToken::new(),
            retained: None,
            pinned_resource: BTreeMap::new(),
            positions,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let (mut search, exclude) =
            FilelogSource::found(&self.arguments, ListVersion::of_instance(&self.ctx))?;
        let order = self.arguments.ordering_criteria.as_ref();
        let order = order.map(OrderingCriteria::order).transpose()?;
        let mut files = FilelogSource::new(
            &self.arguments,
            &self.positions,
            &self.pinned_resource,
            &self.ctx,
        )
        .await?;
        if let Some(retained) = &self.retained {
            files.work.retain_files_in(retained.clone());
        }
        let rotated_away = files.find_rotated_away(&compile_globs(&self.arguments.include)?);

        let mut selector = None;
        if let Some(block) = &self.arguments.filebeat {
            let operators = &self.arguments.operators;
            let inputs = files.inputs.clone();
            let start = Box::pin(FileSelector::start(
                block,
                operators,
                &self.ctx,
                files.first_run,
                inputs,
            ));
            let Some(started) = stop.run_until_cancelled(start).await else {
                return Ok(());
            };
            selector = Some(started?);
        }

        let mut logs = TailedFiles::new(Arc::new(files));
        let mut known = None;
        // Ordering and the filebeat block can select other files from an unchanged list.
        let is_selected_by_path = order.is_none() && selector.is_none();
        let mut last_list = None;
        let states = self.ctx.states().publisher();
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                found = search.find(&self.ctx) => {
                    let searched = found?;
                    if !is_selected_by_path || last_list.as_ref() != Some(&searched.list) {
                        let is_excluded = |path: &String| exclude.iter().any(|glob| glob.is_match(path));
                        let found = searched.list.iter();
                        let found = found.filter_map(|target| Some(target.get("__path__")?.to_owned()));
                        let found = found.chain(rotated_away.iter().cloned());
                        let found: BTreeSet<String> = found.filter(|path| !is_excluded(path)).collect();
                        let found: Vec<String> = found.into_iter().collect();
                        let has_candidates = !found.is_empty();
                        let found = match &order {
                            Some(order) => order.choose(found),
                            None => found,
                        };
                        let found = match &mut selector {
                            Some(selector) => selector.select(found),
                            None => found.into_iter().map(|path| (path, Labels::default())).collect(),
                        };
                        if has_candidates && found.is_empty() {
                            let message = "ordering_criteria or the filebeat block selects none of the matching files";
                            states.set("", StateKind::NoMatch, message);
                        } else {
                            states.remove("");
                        }
                        if known.as_ref() != Some(&found) {
                            logs.follow(found.clone(), &searched).await?;
                            known = Some(found);
                        }
                        last_list = Some(searched.list);
                    }
                    if self.drain.is_cancelled() {
                        stop.run_until_cancelled(logs.drain()).await;
                        break;
                    }
                }
                () = logs.until_due() => logs.poll_files().await?,
            }
        }

        logs.end().await;
        Ok(())
    }
}

/// Compiles patterns that match absolute paths.
fn compile_globs(patterns: &[String]) -> Result<Vec<Glob>, ComponentError> {
    let mut globs = Vec::new();
    for pattern in patterns {
        let absolute = std::path::absolute(pattern)
            .ok()
            .filter(|_| !pattern.starts_with("**"));
        globs.push(Glob::new(
            absolute
                .as_deref()
                .and_then(Path::to_str)
                .unwrap_or(pattern),
        )?);
    }
    Ok(globs)
}

/// The files of a component.
struct FilelogSource {
    work: TailContext,
    settings: Arc<FilelogSettings>,
    compression: FileCompression,
    /// Files created before this time are read from their end, unless they have a stored offset.
    from_end_before: Option<u64>,
    /// Offsets imported from a Collector.
    known: KnownFiles,
    legacy: LegacyPositions,
    uses_loki_positions: bool,
    filebeat: Option<FilebeatBlock>,
    inputs: FileInputs,
    first_run: u64,
    component: Arc<str>,
    failures: Arc<RateLimitedLog>,
}

impl FilelogSource {
    /// Compiles the include and exclude patterns.
    fn found(
        arguments: &Arguments,
        version: ListVersion,
    ) -> Result<(GlobSearch, Vec<Glob>), ComponentError> {
        let include = arguments.include.iter();
        let include: Vec<Target> = include
            .map(|pattern| Target::new([("__path__", pattern.as_str())]))
            .collect();
        let exclude = arguments.exclude.iter().map(|pattern| Glob::new(pattern));
        LabeledPattern::all(&include)?;
        let exclude: Vec<Glob> = exclude.collect::<Result<_, _>>()?;
        let mut search = GlobSearch::new(
            &exclude,
            arguments.exclude_older_than,
            arguments.poll_interval,
        );
        search.set_targets(FileTargets::new(include, ListOrigin::NewTargets, version));
        Ok((search, exclude))
    }

    /// Returns the included logs that were rotated during the switch and have no new file yet.
    fn find_rotated_away(&self, globs: &[Glob]) -> Vec<String> {
        self.legacy
            .rotated
            .keys()
            .filter(|path| !path.exists())
            .map(|path| path.to_string_lossy().into_owned())
            .filter(|path| globs.iter().any(|glob| glob.is_match(path)))
            .collect()
    }

    async fn new(
        arguments: &Arguments,
        positions: &str,
        pinned_resource: &BTreeMap<String, String>,
        ctx: &ComponentContext,
    ) -> Result<Self, ComponentError> {
        let file_positions = FilePositions::open(ctx, positions).await?;
        let now = clock::nanoseconds();
        let first_run = file_positions.first_run(now)?;

        let block = arguments.legacy_positions.clone();
        let id = ctx.id().clone();
        let mut legacy = match block {
            Some(block) => {
                let include = compile_globs(&arguments.include)?;
                let exclude = compile_globs(&arguments.exclude)?;
                let is_included = move |path: &Path| {
                    let path = path.to_string_lossy().into_owned();
                    let matches = |glob: &Glob| glob.is_match(&path);
                    include.iter().any(matches) && !exclude.iter().any(matches)
                };
                let loaded = engine::task::run_blocking(move || block.load(&id, is_included)).await;
                loaded.context("failed to import legacy_positions")??
            }
            None => LegacyPositions::default(),
        };

        // After the first run, a rotated file may be one that this component has read.
        for (path, offset) in legacy.missing.drain(..).filter(|_| first_run == now) {
            tracing::warn!(
                component = &**ctx.id(),
                "{} was moved, truncated or deleted after its legacy position was saved; any lines that followed byte {offset} are not read",
                path.display()
            );
        }

        let outputs = arguments.output.outputs(ctx);
        let output = SourceOutput::with_own_buffers(ctx, outputs.for_signal(Signal::Logs).clone())
            .counted_in_batches();
        let pauses = [
            arguments.poll_interval,
            arguments.poll_interval.max(QUIET_PAUSE),
        ];
        let mut work = TailContext::new(file_positions, output, pauses, ctx.clone());
        // A deleted container has no hints or metadata, so its lines could bypass their filters.
        if arguments.filebeat.is_none() {
            work.enable_line_backups();
        }
        Ok(Self {
            work,
            settings: Arc::new(FilelogSettings {
                pinned_resource: pinned_resource.clone(),
                ..FilelogSettings::new(arguments)?
            }),
            compression: arguments.compression,
            known: KnownFiles::left_in(
                arguments
                    .storage
                    .as_ref()
                    .and_then(|storage| storage.storage().ok()?),
                ctx.id(),
            ),
            legacy,
            uses_loki_positions: arguments.use_loki_positions,
            filebeat: arguments.filebeat.clone(),
            inputs: FileInputs::default(),
            first_run,
            from_end_before: (arguments.start_at == StartAt::End).then_some(first_run),
            component: ctx.id().clone(),
            failures: Arc::new(RateLimitedLog::for_component(ctx)),
        })
    }
}

impl TailSource for FilelogSource {
    type Lines = PendingRecords;

    fn work(&self) -> &TailContext {
        &self.work
    }

    fn options(&self, path: &str) -> tail::TailOptions {
        let is_packed = match self.compression {
            FileCompression::None => false,
            FileCompression::Gzip => true,
            FileCompression::Auto => path.ends_with(".gz"),
        };
        tail::TailOptions {
            encoding: self.settings.text.charset.encoding,
            format: is_packed.then_some(tail::ArchiveFormat::Gzip),
            initial_delay: Duration::ZERO,
            rest_after: self.settings.flush_after,
            line_bytes_max: self.settings.split.bytes_max.max(tail::LINE_BYTES_MAX),
        }
    }

    fn first(&self, path: &str, _: &Labels) -> StartPosition {
        // Pod discovery names the files in /var/log/pods, to which those in /var/log/containers link.
        if self.uses_loki_positions
            && let Some(position) = self.work.positions.of_link_target(path)
        {
            return StartPosition::At(tail::TailStart::At(position));
        }
        if self.compression == FileCompression::None
            && let Some(offset) = self.known.offset(path)
        {
            let before = u64::MAX;
            return StartPosition::At(tail::TailStart::Offset { offset, before });
        }
        if let Some(position) = self.legacy.rotated.get(Path::new(path)) {
            return StartPosition::At(tail::TailStart::At(*position));
        }
        if let Some(offset) = self.legacy.offset(path) {
            let before = self.first_run;
            return StartPosition::At(tail::TailStart::Offset { offset, before });
        }
        if self.filebeat.as_ref().is_some_and(|it| it.is_too_old(path)) {
            let before = clock::nanoseconds();
            return StartPosition::At(tail::TailStart::End { before });
        }
        self.from_end_before
            .map_or(StartPosition::Beginning, |first_run| StartPosition::End {
                first_run,
            })
    }

    fn lines(&self, path: &str, _: &Labels, position: &TargetPosition<5>) -> PendingRecords {
        PendingRecords::new(self, path, position.clone())
    }
}

#[cfg(test)]
mod tests;

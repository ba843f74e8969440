//! Reads log records from files, and takes them apart with the Collector's operators.
//!
//! How far a file was read is on disk with its records: after a crash reading goes on with the first line that was
//! not taken. An entry of which a part is still to come holds it back.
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

mod order;
mod owner;
mod records;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use common::{
    clock,
    files::{First, Logs, Places, Search, Source, Work},
    local::glob::Glob,
    outlet::Outlet,
    positions::Position,
};
use engine::{
    batch::Labels,
    discovery::Target,
    graph::{self, ComponentContext},
    relabel::search,
};
use order::OrderingCriteria;
use owner::FileAttributes;
use protos::Signal;
use records::Records;
use stanza::{Labels as Attributes, Pipeline, Split};
use syntax::{ByteSize, Object};
use tokio_util::sync::CancellationToken;

use super::{
    super::{DebugMetrics, Handler, Output, failures::Failures, storage::known_files::KnownFiles},
    operators::{Multiline, RetryOnFailure, Text, Trimming, pipeline},
};

/// How seldom quiet files are looked at, at most.
const QUIET_PAUSE: Duration = Duration::from_secs(1);

/// Which files to read, and what is made of their lines.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Patterns of the paths of files that are read.
    #[attr]
    include: Vec<String>,
    /// Patterns of paths that are left out.
    #[attr(default)]
    exclude: Vec<String>,
    /// The age of the last change of a file above which it is passed by; `"0s"` is never.
    #[attr(default = "0s")]
    exclude_older_than: Duration,
    /// Whether files are locked while they are read.
    #[attr(
        default = false,
        unused = "writers need not be kept out: a line counts when it has its end"
    )]
    acquire_fs_lock: bool,
    /// Attributes of all records. `EXPR(...)` in a value is an expression.
    #[attr(default)]
    attributes: BTreeMap<String, String>,
    /// `"gzip"` if all files are packed so, `"auto"` if those are whose names end with `.gz`.
    #[attr(default = Compression::None)]
    compression: Compression,
    /// Whether a file is removed when all of it was taken. It needs `start_at = "beginning"`.
    #[attr(default = false)]
    delete_after_read: bool,
    /// The encoding of the files by its name at IANA; `"nop"` makes bytes of each line. A mark at the beginning of a
    /// file wins.
    #[attr(default = "utf-8")]
    encoding: String,
    /// Whether the system is told that files are read from front to back.
    #[attr(default = false, unused = "the system finds that out by itself")]
    file_cache_advise: bool,
    /// How many bytes tell one file from another.
    #[attr(
        default = "1KiB",
        unused = "files are known by their first bytes and by the last ones that were read"
    )]
    fingerprint_size: ByteSize,
    /// How long after the last change what is left at the end of a file is an entry, whether it is whole or not;
    /// `"0s"` is never.
    #[attr(default = "500ms")]
    force_flush_period: Duration,
    #[squash]
    about: FileAttributes,
    /// Files that are read at the same time.
    #[attr(
        default = 1024,
        unused = "few files are read at the same time, and each has its turn"
    )]
    max_concurrent_files: i64,
    /// Groups of files that are read in one go.
    #[attr(
        default = 0,
        unused = "few files are read at the same time, and each has its turn"
    )]
    max_batches: i64,
    /// Bytes above which an entry is cut in two.
    #[attr(default = "1MiB")]
    max_log_size: ByteSize,
    /// What is done to entries: a list of the Collector's operators, each with its `type` and its settings.
    #[attr(default)]
    operators: Vec<Object>,
    /// How often to look for new files and new lines.
    #[attr(default = "200ms")]
    poll_interval: Duration,
    /// Attributes of the resource of all records. `EXPR(...)` in a value is an expression.
    #[attr(default)]
    resource: BTreeMap<String, String>,
    /// Where files begin that are there when the configuration first names them: at their `"end"` or at their
    /// `"beginning"`. New files are read whole.
    #[attr(default = StartAt::End)]
    start_at: StartAt,
    /// A handler of `otelcol.storage.file`. How far files were read is durable with and without it; files that a Collector
    /// or Alloy has read go on where that ended.
    #[attr]
    storage: Option<Handler>,
    #[squash]
    trimming: Trimming,
    /// Lines at the beginning of a file that say something about all others.
    #[block]
    header: Option<Header>,
    /// Where an entry ends that is not a line.
    #[block]
    multiline: Option<Multiline>,
    /// Which of the files are read that patterns find.
    #[block]
    ordering_criteria: Option<OrderingCriteria>,
    /// What the Collector does with entries that components downstream do not take.
    #[block(unused = "lines wait in their files until they are taken")]
    retry_on_failure: Option<RetryOnFailure>,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Where the records go.
    #[block]
    output: Output,
}

/// How files are packed.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    #[keyword("")]
    None,
    /// RFC 1952.
    #[keyword("gzip")]
    Gzip,
    /// As their names say.
    #[keyword("auto")]
    Auto,
}

/// Where files begin.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// With their first line.
    #[keyword("beginning")]
    Beginning,
    /// With the next line that is written.
    #[keyword("end")]
    End,
}

/// Lines at the beginning of a file that say something about all others. They are no records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Header {
    /// A regular expression that such a line matches.
    #[attr]
    pattern: String,
    /// Operators that make attributes of them, which all records of the file get.
    #[attr]
    metadata_operators: Vec<Object>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if let Err((place, why)) = pipeline(&self.operators) {
            let why = format!("cannot be used: the operator at place {}: {why}", place + 1);
            return Err(("operators", why));
        }
        let is_below = |number: i64, least: i64| number < least;
        let from_end = self.start_at == StartAt::End;
        let wrong = [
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
            ("include", self.include.is_empty(), "must name a pattern"),
            (
                "poll_interval",
                self.poll_interval.is_zero(),
                "must be above zero",
            ),
        ];
        if let Some((name, _, why)) = wrong.into_iter().find(|(_, is_wrong, _)| *is_wrong) {
            return Err((name, why.to_owned()));
        }
        Settings::new(self).map(drop)
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let pipeline = pipeline(&self.operators);
        let unknown = pipeline.iter().flat_map(Pipeline::unknown);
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

/// What is made of the lines of all files.
struct Settings {
    split: Split,
    text: Text,
    pipeline: Pipeline,
    /// What every record has.
    attributes: Attributes,
    header: Option<(regex::Regex, Pipeline)>,
    about: FileAttributes,
    flush_after: Option<Duration>,
    deletes: bool,
}

impl Settings {
    fn new(arguments: &Arguments) -> Result<Self, (&'static str, String)> {
        let bytes_max = usize::try_from(arguments.max_log_size.bytes()).unwrap_or(usize::MAX);
        if bytes_max == 0 {
            return Err(("max_log_size", "must be above zero".to_owned()));
        }
        let split = arguments
            .trimming
            .split(arguments.multiline.as_ref(), bytes_max);
        fn texts(map: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
            map.iter()
                .map(|(name, value)| (name.as_str(), value.as_str()))
        }
        let (attributes, resource) = (texts(&arguments.attributes), texts(&arguments.resource));
        let attributes = Attributes::new(attributes, resource, |source| {
            search(source).map_err(|error| error.to_string())
        });
        let header = arguments.header.as_ref().map(|header| {
            let pattern = search(&header.pattern)
                .map_err(|error| ("header", format!("has a pattern that is none: {error}")))?;
            if header.metadata_operators.is_empty() {
                return Err((
                    "header",
                    "requires at least one metadata_operator".to_owned(),
                ));
            }
            let operators = pipeline(&header.metadata_operators)
                .map_err(|(_, why)| ("header", format!("has a bad metadata_operator: {why}")))?;
            Ok((pattern, operators))
        });
        Ok(Self {
            split: split.map_err(|why| ("multiline", why))?,
            text: Text::new(&arguments.encoding).map_err(|why| ("encoding", why))?,
            pipeline: pipeline(&arguments.operators).map_err(|(_, why)| ("operators", why))?,
            attributes: attributes.map_err(|why| ("attributes", why))?,
            header: header.transpose()?,
            about: arguments.about,
            flush_after: Some(arguments.force_flush_period).filter(|period| !period.is_zero()),
            deletes: arguments.delete_after_read,
        })
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A reader of files.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        if let Some(storage) = &arguments.storage {
            let storage = storage.storage();
            storage.map_err(|why| format!("storage cannot be used: {why}"))?;
        }
        Files::found(&arguments)?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (mut search, exclude) = Files::found(&self.arguments)?;
        let order = self.arguments.ordering_criteria.as_ref();
        let order = order.map(OrderingCriteria::order).transpose()?;
        let files = Files::new(&self.arguments, &self.ctx).await?;
        let mut logs = Logs::new(Arc::new(files));
        let mut known = None;
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                found = search.find() => {
                    let is_excluded = |path: &String| exclude.iter().any(|glob| glob.is_match(path));
                    let found = found?.into_iter();
                    let found = found.filter_map(|target| Some(target.get("__path__")?.to_owned()));
                    let found: BTreeSet<String> = found.filter(|path| !is_excluded(path)).collect();
                    let found: Vec<String> = found.into_iter().collect();
                    let found = match &order {
                        Some(order) => order.choose(found),
                        None => found,
                    };
                    if known.as_ref() != Some(&found) {
                        let paths = found.iter().map(|path| (path.clone(), Labels::default()));
                        logs.follow(paths.collect()).await?;
                        known = Some(found);
                    }
                }
                () = logs.until_due() => logs.look().await?,
            }
        }
        logs.end().await;
        Ok(())
    }
}

/// The files of a component.
struct Files {
    work: Work,
    settings: Arc<Settings>,
    outlet: Outlet,
    compression: Compression,
    /// Files that were made before are read from their end on, if they were not read before.
    from_end_before: Option<u64>,
    /// Files that a Collector has read before.
    known: KnownFiles,
    component: Arc<str>,
    failures: Arc<Failures>,
}

impl Files {
    /// Finds what the patterns mean.
    fn found(arguments: &Arguments) -> Result<(Search, Vec<Glob>), String> {
        let include = arguments.include.iter();
        let include: Vec<Target> = include
            .map(|pattern| Target::new([("__path__", pattern.as_str())]))
            .collect();
        let exclude = arguments.exclude.iter().map(|pattern| Glob::new(pattern));
        let search = Search::new(
            &include,
            arguments.exclude_older_than,
            arguments.poll_interval,
        );
        Ok((search?, exclude.collect::<Result<_, _>>()?))
    }

    async fn new(arguments: &Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let places = Places::open(ctx.services().log(), ctx.id()).await?;
        let first_run = places.first_run(clock::nanoseconds())?;
        let outputs = arguments.output.outputs(ctx);
        let pauses = [
            arguments.poll_interval,
            arguments.poll_interval.max(QUIET_PAUSE),
        ];
        Ok(Self {
            work: Work::new(places, pauses),
            settings: Arc::new(
                Settings::new(arguments).map_err(|(name, why)| format!("{name} {why}"))?,
            ),
            outlet: Outlet::to(ctx, outputs.of(Signal::Logs).clone()),
            compression: arguments.compression,
            known: KnownFiles::left_in(
                arguments
                    .storage
                    .as_ref()
                    .and_then(|storage| storage.storage().ok()?),
                ctx.id(),
            ),
            from_end_before: (arguments.start_at == StartAt::End).then_some(first_run),
            component: ctx.id().clone(),
            failures: Arc::default(),
        })
    }
}

impl Source for Files {
    type Lines = Records;

    fn work(&self) -> &Work {
        &self.work
    }

    fn options(&self, path: &str) -> tail::Options {
        let is_packed = match self.compression {
            Compression::None => false,
            Compression::Gzip => true,
            Compression::Auto => path.ends_with(".gz"),
        };
        tail::Options {
            encoding: self.settings.text.charset.encoding,
            format: is_packed.then_some(tail::Format::Gzip),
            initial_delay: Duration::ZERO,
            rest_after: self.settings.flush_after,
            line_bytes_max: self.settings.split.bytes_max.max(tail::LINE_BYTES_MAX),
        }
    }

    fn first(&self, path: &str, _: &Labels) -> First {
        if self.compression == Compression::None
            && let Some(offset) = self.known.offset(path)
        {
            let before = u64::MAX;
            return First::At(tail::Start::Offset { offset, before });
        }
        let from_end = self.from_end_before;
        from_end.map_or(First::Beginning, |before| {
            First::At(tail::Start::End { before })
        })
    }

    fn lines(&self, path: &str, _: &Labels, position: Position<5>) -> Records {
        Records::new(self, path, position)
    }
}

#[cfg(test)]
mod tests;

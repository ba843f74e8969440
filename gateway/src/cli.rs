//! Command-line parsing. Flags shared with Alloy keep Alloy's names, defaults and meaning. Alloy
//! flags that have no effect in Corten are accepted with a warning.

mod cluster;
mod collector;
mod compare;
mod connection;
mod convert;
mod cost;
mod fleet;
mod ignored;
mod ottl;
mod queue;
mod replay;
mod storage;
mod test;
mod wal;
mod watch;

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgAction, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum,
    builder::{ArgPredicate, BoolishValueParser},
    parser::ValueSource,
};

pub use self::compare::{CompareOptions, ComparedSignal};
pub use self::convert::{ConvertOptions, SourceFormat};
pub use self::ottl::OttlOptions;
pub use self::replay::ReplayOptions;
pub use self::test::{TestFormat, TestOptions};
pub use cluster::{ClusterCommand, ClusterCommandOptions, ClusterOptions, DecommissionOptions};
pub(crate) use connection::CONNECTION_HEADING;
pub use connection::ConnectionOptions;
pub use cost::{CostCommand, CostOptions, CostReportFormat, CostReportOptions, CostSuggestOptions};
pub use fleet::{FleetCommand, FleetOptions, FleetWaitOptions};
pub use queue::{
    DestinationOptions, LiveDeadLetterFilter, LiveDeadLettersCommand, LiveDeadLettersOptions,
    QueueChange, QueueCommand, QueueFilter, QueueOptions,
};
pub use wal::{
    AdoptOptions, DeadLetterFilter, DeadLettersCommand, DeadLettersOptions, ExportOptions,
    WalCommand, WalLocation, WalOptions,
};
pub use watch::{GatewayStatusOptions, NodeOptions, StatusOptions, TapOptions, TopOptions};

use crate::{graph::Stability, net::ListenAddress, telemetry::build_info};

/// Corten is a telemetry gateway. It collects logs, metrics, traces and profiles, fsyncs them to a
/// write-ahead log before acknowledging them, and forwards them to backends.
#[derive(Debug, Parser)]
#[command(
    name = "corten",
    version,
    max_term_width = 100,
    args_override_self = true
)]
pub struct Cli {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: Command,

    /// One warning for each flag that was set but has no effect.
    #[arg(skip)]
    pub warnings: Vec<String>,
}

impl Cli {
    /// Parses a command line whose first element is the program name.
    ///
    /// # Errors
    /// Returns a usage error, or the help text if it was requested.
    pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut arguments: Vec<_> = arguments.into_iter().collect();
        let is_collector = collector::add_run_command(&mut arguments)?;
        let program = arguments.first().map(PathBuf::from).unwrap_or_default();
        // clap accepts only static defaults.
        let path = storage::default_path(&program, is_collector).leak();
        let mut definition = storage::with_default(command(), path);

        let (arguments, mut warnings) = ignored::remove_ignored(arguments);
        let arguments = ignored::remove_run_flags(arguments, &definition);
        let matches = definition
            .try_get_matches_from_mut(&arguments)
            .map_err(|error| {
                let printable = arguments
                    .iter()
                    .map(|argument| connection::hide_credentials(&argument.to_string_lossy()));
                definition
                    .try_get_matches_from(printable)
                    .err()
                    .unwrap_or(error)
            })?;
        let mut cli = Self::from_arg_matches(&matches)?;
        if let (Command::Run(options), Some((_, flags))) = (&mut cli.command, matches.subcommand())
        {
            options.is_storage_default =
                flags.value_source("storage") == Some(ValueSource::DefaultValue);
        }
        warnings.extend(collector::check_feature_gates(&cli.command));
        Ok(Self { warnings, ..cli })
    }
}

/// Returns the clap definition, for generating documentation and completions.
pub(crate) fn command() -> clap::Command {
    let version: &'static str = match build_info::commit() {
        "" => build_info::VERSION,
        // clap accepts only a static string.
        commit => format!("{} ({commit})", build_info::VERSION).leak(),
    };
    Cli::command().version(version)
}

pub(crate) use ignored::flags as ignored_flags;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the gateway with a configuration
    Run(Box<RunOptions>),
    /// Check a configuration for errors without running it
    Validate(ValidateOptions),
    /// Run unit tests against a configuration, offline and with a simulated clock
    Test(TestOptions),
    /// Run a dry-run request from the web UI, read from standard input
    #[command(hide = true)]
    Rehearse,
    /// Format configuration files
    #[command(alias = "format")]
    Fmt(FmtOptions),
    /// Convert a Collector, Prometheus, Promtail, Grafana Agent, Filebeat, Fluentd, Vector or Fluent Bit configuration
    Convert(ConvertOptions),
    /// Compare the data in two backends or tenants, or the results of your queries on them
    Compare(CompareOptions),
    /// Find and report savings in the telemetry that backends receive
    Cost(CostOptions),
    /// Send unsent samples from a Prometheus or Alloy WAL to a remote write endpoint
    Replay(ReplayOptions),
    /// Print the reference page of a component, or write all pages to a directory
    Docs(DocsOptions),
    /// Generate a shell completion script
    #[command(after_long_help = COMPLETION_HELP)]
    Completion(CompletionOptions),
    /// Run a Language Server Protocol (LSP) server on standard input and output, with diagnostics,
    /// hover, completion, formatting and go-to-definition
    Lsp(LspOptions),
    /// Apply an OpenTelemetry Transformation Language (OTTL) statement to a file and print the diff
    Ottl(OttlOptions),
    /// Show the health, rates, queues and delivery totals of a running gateway. Exits 1 if a
    /// component or the node is unhealthy; retrying and paused destinations exit 0
    Status(GatewayStatusOptions),
    /// Reload the configuration of a running gateway. Exits 1 if the new configuration cannot be
    /// loaded; the previous one then keeps running
    Reload(NodeOptions),
    /// Show a continuously refreshing view of `corten status`. Press q to quit
    Top(TopOptions),
    /// Stream the data passing through a component of a running gateway
    Tap(TapOptions),
    /// List, pause, skip, drop, move or retag the queued data of a running gateway
    Queue(QueueOptions),
    /// List, show, replay or delete the dead letters of a running gateway
    DeadLetters(LiveDeadLettersOptions),
    /// Generate a cluster key, show the cluster's status, or remove nodes
    Cluster(ClusterCommandOptions),
    /// List the edges of a fleet.server component, or wait for the verdict of its canaries
    Fleet(FleetOptions),
    /// Inspect or repair the write-ahead log (WAL) of a stopped gateway
    Wal(WalOptions),
    /// Run three nodes that deliver four signals to stand-in backends, stop a backend, kill a node,
    /// and verify that no acknowledged data is lost
    Demo(DemoOptions),
}

/// `corten run`
#[derive(Debug, Args)]
pub struct RunOptions {
    /// Configuration file, directory of *.alloy files, or - for standard input. Standard input is
    /// read once and reused on reload. If omitted, Corten receives OTLP on ports 4317 and 4318 and
    /// forwards each signal to $CORTEN_LOGS_ENDPOINT, $CORTEN_METRICS_ENDPOINT or
    /// $CORTEN_TRACES_ENDPOINT. A signal whose variable is unset is refused
    pub path: Option<PathBuf>,

    #[command(flatten)]
    pub config: ConfigOptions,

    #[command(flatten)]
    pub cluster: ClusterOptions,

    /// File or directory with the rules, dashboards or query logs against which the Cost page checks
    /// its suggestions. May be repeated
    #[arg(long, value_name = "PATH")]
    pub queries: Vec<PathBuf>,

    /// Listen address of the admin server, which serves the web UI, API, metrics and health probes
    #[arg(
        long = "server.http.listen-addr",
        default_value = "127.0.0.1:12345",
        value_name = "ADDRESS",
        value_parser = address
    )]
    pub listen: ListenAddress,

    /// Path prefix for the web UI and its API (/api/v0/web)
    #[arg(
        long = "server.http.ui-path-prefix",
        default_value = "/",
        value_name = "PATH",
        value_parser = prefix
    )]
    pub prefix: String,

    /// File with the password of the admin server's user `admin`, which is read at startup. Without
    /// it, $CORTEN_ADMIN_PASSWORD sets the password. A user in the http block replaces this one
    #[arg(
        long = "server.http.password-file",
        env = "CORTEN_ADMIN_PASSWORD_FILE",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub password_file: Option<PathBuf>,

    /// Comma-separated path prefixes that do not need that password. An entry applies under
    /// --server.http.ui-path-prefix only if it continues past that prefix, as in /PREFIX/graph
    #[arg(
        long = "server.http.public-paths",
        env = "CORTEN_ADMIN_PUBLIC_PATHS",
        hide_env_values = true,
        default_value = "/-/ready,/-/healthy,/metrics",
        value_delimiter = ',',
        value_name = "PATHS"
    )]
    pub public_paths: Vec<String>,

    /// Disable the support bundle endpoint, /-/support
    #[arg(
        long = "server.http.disable-support-bundle",
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        value_parser = BoolishValueParser::new(),
        action = ArgAction::Set,
        value_name = "BOOL"
    )]
    pub no_support: bool,

    /// Serve CPU and heap profiles under /debug/pprof
    #[arg(
        long = "server.http.enable-pprof",
        default_value_t = true,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        value_parser = BoolishValueParser::new(),
        action = ArgAction::Set,
        value_name = "BOOL"
    )]
    pub has_pprof: bool,

    /// Directory for the write-ahead log (WAL). $CORTEN_STORAGE_PATH replaces the default for all
    /// commands, unless the default directory exists. If the default has no WAL, a Collector file
    /// uses the subdirectory `corten` of its `file_storage` directory
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "DIR"
    )]
    pub storage: PathBuf,

    /// Whether --storage.path was omitted.
    #[arg(skip)]
    pub is_storage_default: bool,

    /// Maximum disk space for all queues together, such as 20GiB. At the limit, new data is refused
    /// and clients are told to retry later. Default: the file system's free space, minus a reserve
    #[arg(long = "storage.budget", value_name = "BYTES", value_parser = bytes)]
    pub storage_budget: Option<u64>,

    /// Maximum disk space for all queues together if --storage.budget is not set. It does not apply
    /// if --storage.path is the root of a whole file system. Default: $CORTEN_STORAGE_DEFAULT_BUDGET
    #[arg(
        long = "storage.default-budget",
        env = "CORTEN_STORAGE_DEFAULT_BUDGET",
        value_name = "BYTES",
        value_parser = bytes
    )]
    pub storage_default_budget: Option<u64>,

    /// Space to leave free on a shared file system, such as 16% or 10GiB. At the limit, new data is
    /// refused, but the queues may always hold 128MiB in all. It does not apply if --storage.path is
    /// the root of a whole file system. Default: $CORTEN_STORAGE_MIN_FREE, or else 16% in Kubernetes
    #[arg(
        long = "storage.min-free",
        env = "CORTEN_STORAGE_MIN_FREE",
        value_name = "SIZE",
        value_parser = storage::free_space
    )]
    pub storage_min_free: Option<::wal::FreeSpace>,

    /// Deletes dead letters whose data was accepted longer ago than this, such as 168h, even if a
    /// replay could deliver them. With 0s, they do not expire
    #[arg(
        long = "storage.dead-letter-max-age",
        default_value = "0s",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub dead_letter_max_age: Duration,

    /// How long to remember all OTLP and profile requests for deduplication, such as 10m. If a
    /// client resends a request because it missed the response, Corten acknowledges it again but
    /// delivers it only once. Requests are duplicates if their tenant, retained headers and body
    /// are identical. By default, only requests with timestamped delta points, and spans that reach
    /// a connector that counts them, are deduplicated, for 10m. 0s turns that off. Retries from
    /// another Corten are always deduplicated
    #[arg(
        long = "storage.deduplication-window",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub repeat_window: Option<Duration>,

    /// How long to keep delivering queued data during shutdown, such as 2m. Shutdown ends as soon as
    /// nothing is queued, and undelivered data stays in the WAL. 0s does not flush or wait. Default:
    /// 20s (12s before the default handoff to other cluster members), without waiting for a
    /// destination that has delivered nothing for 8s (5s in a cluster)
    #[arg(long = "storage.drain-timeout", value_name = "DURATION", value_parser = duration)]
    pub drain_timeout: Option<Duration>,

    /// Memory that the process may use, such as 512MiB. Requests, connections, the WAL's buffers and
    /// the state of components share it. The default is the memory limit of the container, or the
    /// memory of the host
    #[arg(long = "memory.limit", value_name = "BYTES", value_parser = bytes)]
    pub memory_limit: Option<u64>,

    /// Overrides the memory for in-flight requests, above which clients get a retryable error. The
    /// default is an eighth of --memory.limit, and at most 256MiB
    #[arg(long = "memory.budget", value_name = "BYTES", value_parser = bytes)]
    pub memory_budget: Option<u64>,

    /// Overrides the memory for the series and buffers that components keep between requests. By
    /// default, they can use the free memory below --memory.limit
    #[arg(long = "memory.state-budget", value_name = "BYTES", value_parser = bytes)]
    pub state_budget: Option<u64>,

    /// Maximum time to wait for components to stop
    #[arg(
        long = "feature.component-shutdown-deadline",
        default_value = "10m",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub shutdown_deadline: Duration,
}

/// Flags that control how a configuration is loaded.
#[derive(Clone, Debug, Args)]
pub struct ConfigOptions {
    /// Minimum stability level of the components that a configuration may use. With
    /// `--config.format=otelcol`, the default is experimental
    #[arg(
        long = "stability.level",
        default_value = "generally-available",
        default_value_if("format", "otelcol", "experimental"),
        default_value_if("collector_files", ArgPredicate::IsPresent, "experimental"),
        value_name = "LEVEL"
    )]
    pub stability: StabilityLevel,

    /// Format of the configuration. Other formats than alloy are converted on load, as by
    /// `corten convert`
    #[arg(
        long = "config.format",
        default_value = "alloy",
        default_value_if("collector_files", ArgPredicate::IsPresent, "otelcol"),
        value_name = "FORMAT"
    )]
    pub format: ConfigFormat,

    /// OpenTelemetry Collector configuration: a file, file:PATH, env:VARIABLE or yaml:TEXT. Repeat
    /// the flag to merge several in order, as the Collector does. Implies `--config.format=otelcol`
    #[arg(long = "config", value_name = "FILE", conflicts_with = "extra_args")]
    pub collector_files: Vec<PathBuf>,

    /// Override a setting of the Collector configuration, such as processors.batch.timeout=2s
    #[arg(long = "set", value_name = "KEY=VALUE", conflicts_with = "extra_args")]
    pub collector_overrides: Vec<String>,

    /// Comma-separated Collector feature gates. Corten implements confmap.enableMergeAppendOption and
    /// connector.spanmetrics.includeCollectorInstanceID, and reports the gates that have no effect
    #[arg(
        long,
        value_name = "GATES",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    pub feature_gates: Vec<String>,

    /// Skip the parts that cannot be converted and run the rest
    #[arg(
        long = "config.bypass-conversion-errors",
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        value_parser = BoolishValueParser::new(),
        action = clap::ArgAction::Set,
        value_name = "BOOL"
    )]
    pub bypass_conversion_errors: bool,

    /// Space-separated command-line flags of the program whose configuration is converted
    #[arg(
        long = "config.extra-args",
        default_value = "",
        hide_default_value = true,
        allow_hyphen_values = true,
        value_name = "FLAGS"
    )]
    pub extra_args: String,
}

/// Alloy's stability levels.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum StabilityLevel {
    /// Allow all components
    Experimental,
    /// Allow components that are here to stay but may still change
    PublicPreview,
    /// Allow only stable components
    GenerallyAvailable,
}

impl From<StabilityLevel> for Stability {
    fn from(level: StabilityLevel) -> Self {
        match level {
            StabilityLevel::Experimental => Self::Experimental,
            StabilityLevel::PublicPreview => Self::PublicPreview,
            StabilityLevel::GenerallyAvailable => Self::GenerallyAvailable,
        }
    }
}

/// The values of `--config.format`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ConfigFormat {
    /// Alloy configuration syntax
    Alloy,
    /// Filebeat
    Filebeat,
    /// Fluent Bit, in classic or YAML format
    Fluentbit,
    /// Fluentd, in classic format
    Fluentd,
    /// OpenTelemetry Collector
    Otelcol,
    /// Prometheus
    Prometheus,
    /// Promtail
    Promtail,
    /// Grafana Agent in static mode
    Static,
    /// Vector, in YAML, TOML or JSON format
    Vector,
}

impl ConfigFormat {
    /// Returns the format to convert from, or `None` if no conversion is needed.
    pub(crate) fn converted(self) -> Option<::convert::Format> {
        Some(match self {
            Self::Alloy => return None,
            Self::Filebeat => ::convert::Format::Filebeat,
            Self::Fluentbit => ::convert::Format::Fluentbit,
            Self::Fluentd => ::convert::Format::Fluentd,
            Self::Otelcol => ::convert::Format::Otelcol,
            Self::Prometheus => ::convert::Format::Prometheus,
            Self::Promtail => ::convert::Format::Promtail,
            Self::Static => ::convert::Format::Static,
            Self::Vector => ::convert::Format::Vector,
        })
    }
}

/// `corten docs`
#[derive(Debug, Args)]
pub struct DocsOptions {
    /// Component name, such as otelcol.exporter.otlp, a nested block, such as stage.json, or cli for the command-line reference. If
    /// omitted, lists all pages
    #[arg(conflicts_with = "output")]
    pub name: Option<String>,

    /// Write all pages to this directory
    #[arg(long, value_name = "DIR")]
    pub output: Option<PathBuf>,

    /// Write the man pages to this directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["name", "output"])]
    pub man: Option<PathBuf>,
}

/// Installation instructions for the completion scripts.
const COMPLETION_HELP: &str = "\
The packages install the completion scripts. To install them manually for the current user:

    corten completion bash > ~/.local/share/bash-completion/completions/corten
    corten completion fish > ~/.config/fish/completions/corten.fish
    corten completion zsh > ~/.zfunc/_corten    # with ~/.zfunc in fpath, before compinit";

/// `corten completion`
#[derive(Debug, Args)]
pub struct CompletionOptions {
    /// Shell to generate the script for
    pub shell: clap_complete::Shell,
}

/// `corten lsp`
#[derive(Debug, Args)]
pub struct LspOptions {
    #[command(flatten)]
    pub config: ConfigOptions,

    /// Treat all *.alloy files in a file's directory as one configuration
    #[arg(long)]
    pub folder: bool,

    /// Ignored. Some editors pass this flag, and standard I/O is the only transport
    #[arg(long, hide = true)]
    pub stdio: bool,
}

/// The output format and exit codes of `validate`, for its help and reference page.
const VALIDATE_HELP: &str = "\
Evaluates the configuration and builds every component, but starts nothing: it opens no sockets, sends \
no data and does not touch the WAL. Because the configuration may be meant for another host, a missing \
file or environment variable is only a warning, and values that depend on it are not checked. The flags \
of `run` are also accepted, so both commands can share a command line.

It warns about each connection whose target does not accept the signal, or has no output for it.

Exits 1 if the configuration has errors or cannot be read, and 0 otherwise, even with warnings.

With `--report`, the diagnostics are followed by one line per component. It states whether the \
component is the same as in Alloy, better, different or missing, and what to do about it.

With `--output=json`, the output is an array of diagnostics in source order, with these fields:

    severity  \"error\" or \"warning\"
    file      the path as given, or \"standard input\"
    start     { \"line\", \"column\", \"offset\" } of the first character
    end       the position after the last character
    message   a description of the problem
    notes     an array of hints

Lines and columns start at 1, and columns count characters. Offsets count bytes and start at 0.";

/// `corten validate`
#[derive(Debug, Args)]
#[command(after_long_help = VALIDATE_HELP)]
pub struct ValidateOptions {
    /// Configuration file, directory of *.alloy files, or - for standard input
    #[arg(required_unless_present = "collector_files")]
    pub path: Option<PathBuf>,

    #[command(flatten)]
    pub config: ConfigOptions,

    /// Output format
    #[arg(long, default_value = "text")]
    pub output: OutputFormat,

    /// Report whether each component is the same as in Alloy, better, different or missing
    #[arg(long, conflicts_with = "output")]
    pub report: bool,

    /// File or directory with rules, dashboards or query logs. An aggregation or relabelling rule
    /// that can change the result of one of their queries is an error. May be repeated
    #[arg(long, value_name = "PATH")]
    pub queries: Vec<PathBuf>,
}

/// Output formats of `validate` and `wal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text
    Text,
    /// JSON
    Json,
}

/// `corten fmt`
#[derive(Debug, Args)]
pub struct FmtOptions {
    /// Files, directories of *.alloy files, or - for standard input
    #[arg(default_value = "-", value_name = "PATH")]
    pub paths: Vec<PathBuf>,

    /// Overwrite the files with the formatted output
    #[arg(short, long, conflicts_with = "test")]
    pub write: bool,

    /// Only check the formatting, and exit 1 if a file would change
    #[arg(short, long)]
    pub test: bool,
}

/// `corten demo`
#[derive(Debug, Args)]
pub struct DemoOptions {
    /// How long the demo sends load. On a slow host it takes longer
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub duration: Duration,

    /// Log records, data points and spans that the demo sends per second, each. Defaults to 1000
    #[arg(long)]
    pub rate: Option<f64>,

    /// Random seed for the generated data
    #[arg(long)]
    pub seed: Option<u64>,

    /// Keep the gateway and the backends running afterwards for inspection
    #[arg(long)]
    pub keep: bool,

    /// Also print the addresses, the counters each second, and the full counts of each backend
    #[arg(long)]
    pub verbose: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    syntax::parse_duration(text)
}

fn bytes(text: &str) -> Result<u64, String> {
    text.parse().map(syntax::ByteSize::bytes)
}

/// Parses `host:port`. As in Alloy, an empty host means all interfaces.
fn address(text: &str) -> Result<ListenAddress, String> {
    ListenAddress::new("tcp", text).map_err(|error| error.to_string())
}

/// Normalises a path prefix: it is empty, or has a leading slash and no trailing slash.
fn prefix(text: &str) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._~/".contains(letter);
    if !text.chars().all(is_plain) {
        return Err(
            "the path may contain only letters, digits, slashes and the characters -._~".to_owned(),
        );
    }
    let steps = text.split('/').filter(|step| !step.is_empty());
    Ok(steps.flat_map(|step| ["/", step]).collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    fn parse_flag(flag: &str) -> Result<Cli, String> {
        let arguments = ["corten", "run", flag].map(OsString::from);
        Cli::read(arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn ignored_flags_are_accepted_with_a_warning() {
        let flag = "--cluster.discover-peers=provider=aws";
        let warnings = parse_flag(flag).unwrap().warnings;
        assert!(
            warnings[0].contains("--cluster.join-addresses"),
            "{warnings:?}"
        );
        for flag in [
            "--cluster.enabled=false",
            "--cluster.enabled=True",
            "--cluster.enabled=0",
            "--cluster.enabled",
            "--disable-reporting",
            "--stability.level=experimental",
        ] {
            assert!(parse_flag(flag).unwrap().warnings.is_empty());
        }
        assert!(parse_flag("--config.format=yaml").is_err());
        assert!(parse_flag("--nonsense").unwrap_err().contains("unexpected"));
    }

    #[test]
    fn conversion_flags_are_parsed() {
        let flags = [
            "--config.format=promtail",
            "--config.bypass-conversion-errors",
            "--config.extra-args=-config.expand-env",
            "promtail.yaml",
        ];
        let options = run_options(&[&["corten", "run"][..], &flags].concat());
        assert!(options.config.format.converted().is_some());
        assert!(options.config.bypass_conversion_errors);
        assert_eq!(options.config.extra_args, "-config.expand-env");
        assert_eq!(options.path, Some("promtail.yaml".into()));
    }

    fn run_options(arguments: &[&str]) -> RunOptions {
        let cli = Cli::read(arguments.iter().map(OsString::from)).unwrap();
        assert_eq!(cli.warnings, [""; 0]);
        match cli.command {
            Command::Run(options) => *options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn accepts_flags_of_alloy_helm_chart() {
        let found = run_options(&[
            "/bin/alloy",
            "run",
            "/etc/alloy/config.alloy",
            "--storage.path=/tmp/alloy",
            "--server.http.listen-addr=0.0.0.0:12345",
            "--server.http.ui-path-prefix=/alloy/",
            "--disable-reporting",
            "--cluster.enabled=true",
            "--cluster.join-addresses=alloy-cluster",
            "--cluster.name=alloy",
            "--stability.level=generally-available",
            // The chart's extraArgs may repeat a flag that the chart already sets.
            "--stability.level=experimental",
        ]);
        assert_eq!(found.storage, Path::new("/tmp/alloy"));
        assert_eq!(found.prefix, "/alloy");
        assert_eq!(found.cluster.join, ["alloy-cluster"]);
        assert!(matches!(
            found.config.stability,
            StabilityLevel::Experimental
        ));
    }

    #[test]
    fn storage_path_defaults_to_alloys_when_invoked_as_alloy() {
        for (program, expected) in [
            ("/usr/bin/alloy", "data-alloy/"),
            ("corten", "data-corten/"),
        ] {
            assert_eq!(
                run_options(&[program, "run", "a"]).storage,
                Path::new(expected)
            );
        }
        assert_eq!(run_options(&["corten", "run", "a"]).prefix, "");
        for bad in ["/{x}", "a b", "/*"] {
            assert!(parse_flag(&format!("--server.http.ui-path-prefix={bad}")).is_err());
        }
    }

    #[test]
    fn accepts_flags_of_alloy_convert() {
        let flags = [
            "-f",
            "promtail",
            "-b",
            "-e",
            "-config.expand-env=true",
            "-o",
            "c.alloy",
        ];
        let arguments = ["alloy", "convert"].into_iter().chain(flags);
        let cli = Cli::read(arguments.map(OsString::from)).unwrap();
        let Command::Convert(options) = cli.command else {
            panic!("expected the convert command");
        };
        assert!(matches!(options.source_format, SourceFormat::Promtail));
        assert!(options.bypass_errors && options.file == Path::new("-"));
        assert_eq!(options.extra_args, "-config.expand-env=true");
        assert_eq!(options.output.as_deref(), Some(Path::new("c.alloy")));
    }

    #[test]
    fn listen_address_accepts_alloy_formats() {
        for address in ["127.0.0.1:12345", ":12345", "localhost:12345", "[::1]:0"] {
            let cli = parse_flag(&format!("--server.http.listen-addr={address}")).unwrap();
            let Command::Run(options) = cli.command else {
                panic!("expected the run command");
            };
            assert_eq!(options.listen, ListenAddress::Tcp(address.to_owned()));
        }
        for address in ["12345", "localhost", "localhost:http"] {
            assert!(
                parse_flag(&format!("--server.http.listen-addr={address}")).is_err(),
                "{address}"
            );
        }
    }
}

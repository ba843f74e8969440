//! The command line. Flags that Alloy has keep Alloy's names, defaults and meaning; those that have no
//! effect here are taken with a warning that says why.

mod cluster;
mod compare;
mod convert;
mod ottl;
mod replay;
mod test;
mod unused;
mod wal;
mod watch;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{
    ArgAction, Args, CommandFactory, Parser, Subcommand, ValueEnum, builder::BoolishValueParser,
};

pub use self::compare::{CompareOptions, Compared};
pub use self::convert::{ConvertOptions, SourceFormat};
pub use self::ottl::OttlOptions;
pub use self::replay::ReplayOptions;
pub use self::test::{TestFormat, TestOptions};
pub use cluster::{ClusterCommand, ClusterCommandOptions, ClusterOptions};
pub use wal::{
    AdoptOptions, DeadLettersCommand, DeadLettersOptions, ExportOptions, LetterOptions, LogOptions,
    WalCommand, WalOptions,
};
pub use watch::{ChosenQueue, QueueCommand, QueueOptions, StatusOptions, TapOptions, TopOptions};

use crate::{graph::Stability, net::Address};

/// Corten, a telemetry gateway: takes OTLP, keeps it in a log on disk before it answers, and
/// forwards it.
#[derive(Debug, Parser)]
#[command(
    name = "corten",
    version,
    max_term_width = 100,
    args_override_self = true
)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,

    /// Flags that were given and have no effect: a sentence each.
    #[arg(skip)]
    pub warnings: Vec<String>,
}

impl Cli {
    /// Reads a command line, the program's name first.
    ///
    /// # Errors
    /// What is wrong with it; also the help, if that was asked for.
    pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let (arguments, warnings) = unused::sift(arguments.into_iter().collect());
        let mut arguments = unused::sift_for_validate(arguments, &command());
        let is = |at: usize, word: &str| arguments.get(at).is_some_and(|found| found == word);
        if is(1, "run") && arguments.first().is_some_and(is_alloy) {
            // Before what was given, so that this goes first.
            let storage = format!("--storage.path={ALLOY_STORAGE}");
            arguments.insert(2, storage.into());
        }
        let cli = Self::try_parse_from(arguments)?;
        Ok(Self { warnings, ..cli })
    }
}

/// Where Alloy keeps its data, unless told otherwise: a program that takes its place is expected there, for
/// that is what is mounted or backed up.
const ALLOY_STORAGE: &str = "data-alloy/";

/// Whether the program was called by Alloy's name, as by a link that stands in its place.
fn is_alloy(program: &OsString) -> bool {
    Path::new(program)
        .file_name()
        .is_some_and(|name| name == "alloy")
}

/// What parses the command line, to be described.
pub(crate) fn command() -> clap::Command {
    Cli::command()
}

pub(crate) use unused::flags as unused_flags;

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a configuration
    Run(Box<RunOptions>),
    /// Say what is wrong with a configuration, without running it
    Validate(ValidateOptions),
    /// Say whether a configuration does what its tests want, without a socket and without waiting
    Test(TestOptions),
    /// Try out what the web interface asks for on standard input
    #[command(hide = true)]
    Rehearse,
    /// Print a configuration in its canonical form
    #[command(alias = "format")]
    Fmt(FmtOptions),
    /// Make a configuration of one that another program has
    Convert(ConvertOptions),
    /// Say whether two programs have delivered the same, by what their backends count
    Compare(CompareOptions),
    /// Send what Prometheus or Alloy has in its log and has not sent
    Replay(ReplayOptions),
    /// Print the reference of a component, or write all of it into a folder
    Docs(DocsOptions),
    /// Print what a shell needs to complete this command line
    #[command(after_long_help = COMPLETION_HELP)]
    Completion(CompletionOptions),
    /// Serve an editor, by the Language Server Protocol on standard input and output: diagnostics,
    /// hover, completion, formatting, definitions
    Lsp(LspOptions),
    /// Show what a statement of the OpenTelemetry Transformation Language does to telemetry in a file
    Ottl(OttlOptions),
    /// Show how a running gateway is: problems, rates, queues, and what became of the data; exits 1 if
    /// somebody has to do something
    Status(StatusOptions),
    /// Show the same again and again
    Top(TopOptions),
    /// Show the data that go through a component of a running gateway
    Tap(TapOptions),
    /// Pause the delivery to a destination of a running gateway, or let it go on
    Queue(QueueOptions),
    /// Make keys for a cluster, or show how one stands
    Cluster(ClusterCommandOptions),
    /// Look after the write-ahead log (WAL) of a gateway that does not run
    Wal(WalOptions),
    /// Run the gateway between a load and stand-in backends, kill it, and settle the account
    Demo(DemoOptions),
}

/// `corten run`
#[derive(Debug, Args)]
pub struct RunOptions {
    /// A file, a folder whose *.alloy files are read as one, or - for standard input, which is read
    /// once: a reload takes the same text again. Without it: OTLP on 4317 and 4318, each signal to
    /// $CORTEN_LOGS_ENDPOINT, $CORTEN_METRICS_ENDPOINT, $CORTEN_TRACES_ENDPOINT, and to the log
    /// where none is set
    pub path: Option<PathBuf>,

    #[command(flatten)]
    pub config: ConfigOptions,

    #[command(flatten)]
    pub cluster: ClusterOptions,

    /// Where the admin server listens: API, metrics, probes
    #[arg(
        long = "server.http.listen-addr",
        default_value = "127.0.0.1:12345",
        value_name = "ADDRESS",
        value_parser = address
    )]
    pub listen: Address,

    /// The path below which the admin server has its pages and what they are made of, /api/v0/web
    #[arg(
        long = "server.http.ui-path-prefix",
        default_value = "/",
        value_name = "PATH",
        value_parser = prefix
    )]
    pub prefix: String,

    /// Make no support bundles at /-/support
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

    /// Where the write-ahead log (WAL) is kept
    #[arg(
        long = "storage.path",
        default_value = "data-corten/",
        value_name = "FOLDER"
    )]
    pub storage: PathBuf,

    /// Bytes that all queues together may hold on disk, such as 20GiB. At the bound new data is
    /// refused with a delay. Default: all but a reserve of the file system's free space
    #[arg(long = "storage.budget", value_name = "BYTES", value_parser = bytes)]
    pub storage_budget: Option<u64>,

    /// How long a request of OTLP or with profiles is remembered, such as 10m, so that one that its
    /// client sends again, because it did not hear the answer, is answered with success and delivered
    /// once. Requests are the same if their tenant, the headers that are kept and every byte of their
    /// bodies are. 0s: not at all
    #[arg(
        long = "storage.deduplication-window",
        alias = "storage.repeat-window",
        default_value = "0s",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub repeat_window: Duration,

    /// How long a node that is told to end goes on sending what is queued for destinations, such as 2m. It
    /// takes nothing new meanwhile. What is left stays in the WAL. 0s: it does not wait
    #[arg(
        long = "storage.drain-timeout",
        default_value = "0s",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub drain_timeout: Duration,

    /// Bytes that requests in flight may hold in memory, such as 256MiB. Above it new requests are
    /// refused with a delay
    #[arg(long = "memory.budget", default_value = "256MiB", value_name = "BYTES", value_parser = bytes)]
    pub memory_budget: u64,

    /// How long components may take to stop
    #[arg(
        long = "feature.component-shutdown-deadline",
        default_value = "10m",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub shutdown_deadline: Duration,
}

/// What says how a configuration is read.
#[derive(Clone, Debug, Args)]
pub struct ConfigOptions {
    /// The least stable components that may be used
    #[arg(
        long = "stability.level",
        default_value = "generally-available",
        value_name = "LEVEL"
    )]
    pub stability: StabilityLevel,

    /// The language of the configuration. What another program has is converted first, as `corten convert` does it
    #[arg(long = "config.format", default_value = "alloy", value_name = "FORMAT")]
    pub format: ConfigFormat,

    /// Run what can be converted, and leave out the rest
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

    /// Flags with which the other program was started, in one text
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
    /// Everything
    Experimental,
    /// What will stay, but may change
    PublicPreview,
    /// What stays as it is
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

/// The languages that `--config.format` can name.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ConfigFormat {
    /// Alloy's language
    Alloy,
    /// That of Fluent Bit, or its YAML
    Fluentbit,
    /// That of the OpenTelemetry Collector
    Otelcol,
    /// That of Prometheus
    Prometheus,
    /// That of Promtail
    Promtail,
    /// That of the Grafana Agent in static mode
    Static,
    /// That of Vector: YAML, TOML or JSON
    Vector,
}

impl ConfigFormat {
    /// What it is converted from, if it has to be.
    pub(crate) fn converted(self) -> Option<::convert::Format> {
        Some(match self {
            Self::Alloy => return None,
            Self::Fluentbit => ::convert::Format::Fluentbit,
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
    /// A component, such as otelcol.exporter.otlp, or cli for the command line. Without it, a line
    /// for each page
    #[arg(conflicts_with = "output")]
    pub name: Option<String>,

    /// Write every page into this folder
    #[arg(long, value_name = "FOLDER")]
    pub output: Option<PathBuf>,

    /// Write the manual pages of the command line into this folder, for man
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["name", "output"])]
    pub man: Option<PathBuf>,
}

/// Where the shells look for it.
const COMPLETION_HELP: &str = "\
Packages bring it along. Without one, for the current user:

    corten completion bash > ~/.local/share/bash-completion/completions/corten
    corten completion fish > ~/.config/fish/completions/corten.fish
    corten completion zsh > ~/.zfunc/_corten    # with ~/.zfunc in fpath, before compinit";

/// `corten completion`
#[derive(Debug, Args)]
pub struct CompletionOptions {
    /// The shell
    pub shell: clap_complete::Shell,
}

/// `corten lsp`
#[derive(Debug, Args)]
pub struct LspOptions {
    #[command(flatten)]
    pub config: ConfigOptions,

    /// Take the *.alloy files of a file's folder as one configuration
    #[arg(long)]
    pub folder: bool,

    /// Let pass: some editors say so, and it is what happens anyway
    #[arg(long, hide = true)]
    pub stdio: bool,
}

/// What `validate` prints and how it exits, for its help and its page.
const VALIDATE_HELP: &str = "\
Everything is evaluated and built, and nothing runs: no socket is opened, nothing is sent, and the log \
is not touched. A file or a variable of the environment that the configuration names and that this \
machine does not have is a warning, and what depends on it is not checked: the configuration may be \
for another machine.

It takes the flags of `run`, too, so that both can be given the same.

It exits 1 if there is an error or the configuration cannot be read, and 0 otherwise, also with warnings.

With `--report` a line for each component follows what was found: whether it does the same as in Alloy, does it \
better, does something different, or is missing, and what to do then.

With `--output=json` it prints an array, empty if nothing was found, in the order of the text. Each \
element has:

    severity  \"error\" or \"warning\"
    file      the file's path as it was given, or \"standard input\"
    start     { \"line\", \"column\", \"offset\" } of its first character
    end       the same, behind its last character
    message   a sentence
    notes     an array of sentences that may help

Lines and columns count from 1, columns in characters; offsets count bytes from 0.";

/// `corten validate`
#[derive(Debug, Args)]
#[command(after_long_help = VALIDATE_HELP)]
pub struct ValidateOptions {
    /// A file, a folder whose *.alloy files are read as one, or - for standard input
    pub path: PathBuf,

    #[command(flatten)]
    pub config: ConfigOptions,

    /// How to say what was found
    #[arg(long, default_value = "text")]
    pub output: Output,

    /// Say for each component whether it is the same as in Alloy, better, different or missing
    #[arg(long, conflicts_with = "output")]
    pub report: bool,
}

/// The forms of what `validate` and `wal` find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people
    Text,
    /// For programs
    Json,
}

/// `corten fmt`
#[derive(Debug, Args)]
pub struct FmtOptions {
    /// Files, folders whose *.alloy files are meant, or - for standard input
    #[arg(default_value = "-", value_name = "PATH")]
    pub paths: Vec<PathBuf>,

    /// Write the results back to the files
    #[arg(short, long, conflicts_with = "test")]
    pub write: bool,

    /// Print no result; the exit code says whether all are in their canonical form
    #[arg(short, long)]
    pub test: bool,
}

/// `corten demo`
#[derive(Debug, Args)]
pub struct DemoOptions {
    /// How long to send
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub duration: Duration,

    /// Items a second, for each signal
    #[arg(long)]
    pub rate: Option<f64>,

    /// The seed from which the faults' moments follow
    #[arg(long)]
    pub seed: Option<u64>,

    /// Leave the gateway and its backends running afterwards, to look at
    #[arg(long)]
    pub keep: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    syntax::parse_duration(text)
}

fn bytes(text: &str) -> Result<u64, String> {
    text.parse().map(syntax::ByteSize::bytes)
}

/// `host:port`, where an empty host is every interface, as with Alloy.
fn address(text: &str) -> Result<Address, String> {
    Address::new("tcp", text)
}

/// A path as it stands before others: empty, or with a slash before it and none behind.
fn prefix(text: &str) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._~/".contains(letter);
    if !text.chars().all(is_plain) {
        return Err("a path has letters, digits, slashes and any of -._~ here".to_owned());
    }
    let steps = text.split('/').filter(|step| !step.is_empty());
    Ok(steps.flat_map(|step| ["/", step]).collect())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    fn read(flag: &str) -> Result<Cli, String> {
        let arguments = ["corten", "run", flag].map(OsString::from);
        Cli::read(arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn what_has_no_effect_is_taken_with_a_reason() {
        for (flag, reason) in [(
            "--cluster.discover-peers=provider=aws",
            "--cluster.join-addresses",
        )] {
            let warnings = read(flag).unwrap().warnings;
            assert!(warnings[0].contains(reason), "{flag}: {warnings:?}");
        }
        for flag in [
            "--cluster.enabled=false",
            "--cluster.enabled=True",
            "--cluster.enabled=0",
            "--cluster.enabled",
            "--disable-reporting",
            "--stability.level=experimental",
        ] {
            assert!(read(flag).unwrap().warnings.is_empty());
        }
        assert!(read("--config.format=yaml").is_err());
        assert!(read("--nonsense").unwrap_err().contains("unexpected"));
    }

    #[test]
    fn other_languages_are_taken_with_their_flags() {
        let flags = [
            "--config.format=promtail",
            "--config.bypass-conversion-errors",
            "--config.extra-args=-config.expand-env",
            "promtail.yaml",
        ];
        let options = options(&[&["corten", "run"][..], &flags].concat());
        assert!(options.config.format.converted().is_some());
        assert!(options.config.bypass_conversion_errors);
        assert_eq!(options.config.extra_args, "-config.expand-env");
        assert_eq!(options.path, Some("promtail.yaml".into()));
    }

    fn options(arguments: &[&str]) -> RunOptions {
        let cli = Cli::read(arguments.iter().map(OsString::from)).unwrap();
        assert_eq!(cli.warnings, [""; 0]);
        match cli.command {
            Command::Run(options) => *options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn what_the_chart_of_alloy_passes_is_taken() {
        let found = options(&[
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
            // The chart's extraArgs may say again what it says itself.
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
    fn a_program_in_the_place_of_alloy_keeps_its_data_there() {
        for (program, expected) in [
            ("/usr/bin/alloy", "data-alloy/"),
            ("corten", "data-corten/"),
        ] {
            assert_eq!(options(&[program, "run", "a"]).storage, Path::new(expected));
        }
        assert_eq!(options(&["corten", "run", "a"]).prefix, "");
        for bad in ["/{x}", "a b", "/*"] {
            assert!(read(&format!("--server.http.ui-path-prefix={bad}")).is_err());
        }
    }

    #[test]
    fn what_alloy_convert_takes_is_taken() {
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
            panic!("not a convert");
        };
        assert!(matches!(options.source_format, SourceFormat::Promtail));
        assert!(options.bypass_errors && options.file == Path::new("-"));
        assert_eq!(options.extra_args, "-config.expand-env=true");
        assert_eq!(options.output.as_deref(), Some(Path::new("c.alloy")));
    }

    #[test]
    fn the_admin_server_listens_where_alloy_can() {
        for address in ["127.0.0.1:12345", ":12345", "localhost:12345", "[::1]:0"] {
            let cli = read(&format!("--server.http.listen-addr={address}")).unwrap();
            let Command::Run(options) = cli.command else {
                panic!("not a run");
            };
            assert_eq!(options.listen, Address::Tcp(address.to_owned()));
        }
        for address in ["12345", "localhost", "localhost:http"] {
            assert!(
                read(&format!("--server.http.listen-addr={address}")).is_err(),
                "{address}"
            );
        }
    }
}

//! Options of `corten test`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::ConfigOptions;

/// An example and the exit codes of `test`, for its help and reference page.
const HELP: &str = "\
A test names a configuration, sends input to one component, and states the expected output of another:

    test \"errors_get_a_label\" {
    \tconfig  = \"config.alloy\"
    \tinputs  = {\"loki.process.app\" = [\"level=error msg=full\"]}
    \toutputs = {\"loki.write.default\" = [`{level=\"error\"} level=error msg=full`]}
    }

See docs/process/test-a-configuration.md for details. Tests open no sockets: they check the data that exporters would send. The \
clock is simulated and advances only as the test specifies.

Exits 1 if a test fails, 2 if a file or configuration cannot be loaded or no test is found, and 0 otherwise.";

/// `corten test`
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub struct TestOptions {
    /// Test files, or directories of *.test files
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,

    /// Run only tests whose names match this regular expression
    #[arg(long, value_name = "PATTERN")]
    pub run: Option<String>,

    /// Output format
    #[arg(long = "format", default_value = "text", value_name = "FORMAT")]
    pub output: TestFormat,

    #[command(flatten)]
    pub config: ConfigOptions,
}

/// Output formats of `test`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TestFormat {
    /// Human-readable text
    Text,
    /// JSON array with one object per test
    Json,
    /// JUnit XML for CI servers
    Junit,
}

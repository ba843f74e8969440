//! Options of the command that tests a configuration.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::ConfigOptions;

/// What a test is, for the help and the page of `test`.
const HELP: &str = "\
A test names a configuration, gives a component something, and says what must come out of another:

    test \"errors_get_a_label\" {
    \tconfig  = \"config.alloy\"
    \tinputs  = {\"loki.process.app\" = [\"level=error msg=full\"]}
    \toutputs = {\"loki.write.default\" = [`{level=\"error\"} level=error msg=full`]}
    }

docs/process/test-a-configuration.md has the rest. No socket is opened and nothing is sent: what exporters would send is compared. Time \
passes only where a test says so.

It exits 1 if a test fails, 2 if a file or a configuration cannot be read or there is no test, and 0 otherwise.";

/// `corten test`
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub struct TestOptions {
    /// Files with tests, or folders whose *.test files are read
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,

    /// Run only tests whose names match this regular expression
    #[arg(long, value_name = "PATTERN")]
    pub run: Option<String>,

    /// How to say what was found
    #[arg(long = "format", default_value = "text", value_name = "FORMAT")]
    pub output: TestFormat,

    #[command(flatten)]
    pub config: ConfigOptions,
}

/// The forms of what `test` finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TestFormat {
    /// For people
    Text,
    /// An array with an object for each test
    Json,
    /// The XML that CI servers read
    Junit,
}

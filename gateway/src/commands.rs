//! Implementations of the subcommands.

mod admin;
mod admin_password;
mod allocator;
mod cluster;
mod collector_sources;
mod collector_storage;
mod compare;
mod completion;
mod connection;
mod convert;
mod cost;
mod critical_tasks;
mod dead_letters;
mod demo;
mod diff;
mod direct_conversion;
mod docs;
mod engine_flags;
mod ephemeral_storage;
mod fleet;
mod fmt;
mod handoff;
mod huge_pages;
mod label_history;
mod live_dead_letters;
mod log_settings;
mod lsp;
mod memory_cgroup;
mod memory_limit;
mod offline;
mod ottl;
mod progress;
mod query_api;
mod queue;
mod reload;
mod replay;
mod run;
mod sources;
mod status;
mod tap;
mod test;
mod top;
mod validate;
mod wal;

pub use self::convert::convert;
pub use self::ottl::ottl;
pub use self::test::{run_trial, test};
pub use cluster::cluster;
pub use compare::compare;
pub use completion::completion;
pub use cost::cost;
pub use demo::demo;
pub use docs::docs;
pub use engine_flags::read_command_line;
pub use fleet::fleet;
pub use fmt::fmt;
pub use huge_pages::disable_huge_pages;
pub use live_dead_letters::live_dead_letters;
pub use lsp::lsp;
pub use queue::queue;
pub use reload::reload;
pub use replay::replay;
pub use run::run;
pub use status::status;
pub use tap::tap;
pub use top::top;
pub use validate::validate;
pub use wal::wal;

use std::{
    fmt::Display,
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
};

use crate::{error::CommandError, query_check::QueryFiles};

/// Reads the files of `--queries`, and warns about the queries that are in doubt.
fn read_queries(paths: &[PathBuf]) -> Result<QueryFiles, CommandError> {
    let files = progress::during("reading queries", || QueryFiles::read(paths))?;
    for doubt in &files.doubts {
        let _ = writeln!(io::stderr(), "warning: {}", admin::escape_control(doubt));
    }
    Ok(files)
}

/// Writes to standard output. A closed pipe is not an error.
fn write_out(text: &str) -> Result<(), CommandError> {
    write_streaming(text).map(drop)
}

/// Writes streaming output. Returns `false` if the reader closed the pipe.
fn write_streaming(text: &str) -> Result<bool, CommandError> {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!("cannot write to standard output: {error}").into()),
    }
}

/// Prints an error to standard error and returns the failure exit code.
fn fail(reason: impl Display) -> ExitCode {
    let _ = writeln!(io::stderr(), "{reason}");
    ExitCode::FAILURE
}

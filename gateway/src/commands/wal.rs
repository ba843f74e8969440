//! `corten wal`: works on the WAL of a stopped gateway.

use std::process::ExitCode;

use super::{dead_letters::dead_letters, offline};
use crate::cli::{WalCommand, WalOptions};

/// Dispatches a `wal` subcommand.
pub fn wal(options: &WalOptions) -> ExitCode {
    match &options.command {
        WalCommand::List(options) => offline::list(options),
        WalCommand::Check(options) => offline::check(options),
        WalCommand::Export(options) => offline::export(options),
        WalCommand::Repair(options) => offline::repair(options),
        WalCommand::Adopt(options) => offline::adopt(options),
        WalCommand::DeadLetters(options) => dead_letters(&options.command),
    }
}

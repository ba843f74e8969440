//! `corten cost`: finds and reports savings.

mod report;
mod series;
mod suggest;

use std::process::ExitCode;

use super::fail;
use crate::cli::{CostCommand, CostOptions};

/// Runs a subcommand of `corten cost`.
pub fn cost(options: &CostOptions) -> ExitCode {
    let result = match &options.command {
        CostCommand::Suggest(options) => suggest::print_suggestions(options),
        CostCommand::Report(options) => report::print_report(options),
    };
    result.unwrap_or_else(fail)
}

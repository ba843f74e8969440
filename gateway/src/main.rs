//! The `corten` binary: parses the command line and runs the subcommand.

use std::process::ExitCode;

use corten::{cli::Command, telemetry::build_info};
use pprof_alloc::{Allocator, PprofAlloc};

/// Heap sampling for `/debug/pprof/heap` is off unless enabled through the environment, because it
/// adds a lookup to every deallocation.
#[global_allocator]
static ALLOCATOR: PprofAlloc = PprofAlloc::new()
    .with_default(Allocator::Mimalloc)
    .with_pprof_sample_rate_from_env(0);

fn main() -> ExitCode {
    corten::commands::disable_huge_pages();
    build_info::init_commit(option_env!("CORTEN_COMMIT").unwrap_or_default());
    let cli = corten::commands::read_command_line(std::env::args_os().collect())
        .unwrap_or_else(|error| error.exit());
    match cli.command {
        Command::Run(options) => corten::commands::run(*options, &cli.warnings),
        Command::Validate(options) => corten::commands::validate(&options, &cli.warnings),
        Command::Test(options) => corten::commands::test(&options),
        Command::Rehearse => corten::commands::run_trial(),
        Command::Fmt(options) => corten::commands::fmt(&options),
        Command::Convert(options) => corten::commands::convert(&options),
        Command::Compare(options) => corten::commands::compare(&options),
        Command::Cost(options) => corten::commands::cost(&options),
        Command::Replay(options) => corten::commands::replay(&options),
        Command::Docs(options) => corten::commands::docs(&options),
        Command::Completion(options) => corten::commands::completion(&options),
        Command::Lsp(options) => corten::commands::lsp(&options),
        Command::Ottl(options) => corten::commands::ottl(&options),
        Command::Status(options) => corten::commands::status(&options),
        Command::Reload(node) => corten::commands::reload(&node),
        Command::Top(options) => corten::commands::top(&options),
        Command::Tap(options) => corten::commands::tap(&options),
        Command::DeadLetters(options) => corten::commands::live_dead_letters(&options),
        Command::Queue(options) => corten::commands::queue(&options),
        Command::Cluster(options) => corten::commands::cluster(&options),
        Command::Fleet(options) => corten::commands::fleet(&options),
        Command::Wal(options) => corten::commands::wal(&options),
        Command::Demo(options) => corten::commands::demo(options),
    }
}

//! The `loadtest` command: load generators, mock backends and the oracle.

mod commands;

use std::{io::Write, process::ExitCode};

use clap::Parser;

/// Use the gateway's allocator, so that comparisons with the bare server are fair.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    match commands::Command::parse().run().await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            // A failure to write to stderr cannot be reported.
            drop(writeln!(std::io::stderr(), "error: {error}"));
            ExitCode::FAILURE
        }
    }
}

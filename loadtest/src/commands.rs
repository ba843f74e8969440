//! The subcommands, one per file.

mod backend;
mod bench;
mod faults;
mod pipelines;
mod relay;
mod run;
mod scrape;
mod send;
mod tenants;
mod throughput;
mod tonic_server;

use clap::Parser;
use loadtest::Error;

/// Test and benchmark the delivery of an OTLP gateway.
#[derive(Parser)]
#[command(version)]
pub(crate) enum Command {
    /// Run a scenario against any OTLP gateway, and verify that nothing was lost.
    Run(run::Arguments),
    /// Inject process, disk, network or backend faults, and verify that nothing was lost.
    Faults(faults::Arguments),
    /// Send OTLP.
    Send(send::Arguments),
    /// Run mock OTLP backends with injectable faults.
    Backend(backend::Arguments),
    /// Measure gateways against each other and against a bare server.
    Bench(bench::Arguments),
    /// Measure common pipelines as multiples of the CPU cost of plain forwarding.
    Pipelines(pipelines::Arguments),
    /// Measure the cost of scraping many targets and sending remote write.
    Scrape(scrape::Arguments),
    /// Measure the isolation between tenants, and the cost of many tenants.
    Tenants(tenants::Arguments),
    /// Measure log and profile throughput per CPU second.
    Throughput(throughput::Arguments),
    /// Run a minimal gateway that forwards OTLP and responds once all backends have.
    Relay(relay::Arguments),
    /// Serve OTLP/gRPC with tonic and discard the data, to measure the cost of receiving alone.
    TonicServer(tonic_server::Arguments),
}

impl Command {
    /// Runs the command, and returns whether the test passed.
    pub(crate) async fn run(self) -> Result<bool, Error> {
        match self {
            Self::Run(arguments) => arguments.run().await,
            Self::Faults(arguments) => arguments.run().await,
            Self::Send(arguments) => arguments.run().await,
            Self::Backend(arguments) => arguments.run().await,
            Self::Bench(arguments) => arguments.run().await,
            Self::Pipelines(arguments) => arguments.run().await,
            Self::Scrape(arguments) => arguments.run().await,
            Self::Tenants(arguments) => arguments.run().await,
            Self::Throughput(arguments) => arguments.run().await,
            Self::Relay(arguments) => arguments.run().await,
            Self::TonicServer(arguments) => arguments.run().await,
        }
    }
}

/// This program's executable.
fn this_program() -> Result<std::path::PathBuf, Error> {
    std::env::current_exe().map_err(|error| Error::new(format!("find this program: {error}")))
}

/// Writes a line to standard output.
fn print(line: &str) -> Result<(), Error> {
    use std::io::Write;
    writeln!(std::io::stdout(), "{line}").map_err(|error| Error::new(format!("print: {error}")))
}

//! `loadtest bench`

use std::{io::stdout, path::PathBuf, time::Duration};

use clap::Args;
use loadtest::{
    BodyEncoding, Error, Signal,
    bench::{self, BenchSystem, SystemKind, UiClient},
    units,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Corten's executable, measured as `pass-through` and as `durable`.
    #[arg(long)]
    gateway: Option<PathBuf>,
    /// Another system, as name=command with placeholders such as {grpc} and {backend_grpc}. Can be
    /// repeated.
    #[arg(long, value_parser = system)]
    sut: Vec<BenchSystem>,
    /// Skip the bare tonic server.
    #[arg(long)]
    no_tonic: bool,
    /// Signals.
    #[arg(long, value_delimiter = ',', default_value = "logs,traces")]
    signals: Vec<Signal>,
    /// Items per request.
    #[arg(long, value_delimiter = ',', default_value = "512,10", value_parser = units::count)]
    items: Vec<usize>,
    /// Encodings.
    #[arg(long, value_delimiter = ',', default_value = "none,gzip")]
    encodings: Vec<BodyEncoding>,
    /// Repeats of each measurement. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = units::count)]
    repeats: usize,
    /// How long each load lasts.
    #[arg(long, default_value = "5s", value_parser = units::duration)]
    duration: Duration,
    /// Connections.
    #[arg(long, default_value_t = 4, value_parser = units::count)]
    connections: usize,
    /// Requests in flight per connection.
    #[arg(long, default_value_t = 8, value_parser = units::count)]
    in_flight: usize,
    /// Items per second. The default is the maximum rate.
    #[arg(long)]
    rate: Option<f64>,
    /// Send multi-span traces with random IDs and Kubernetes attributes instead of numbered items.
    #[arg(long)]
    realistic: bool,
    /// Measure only Corten with this many nodes: independent (`apart`), and routing data to its
    /// owner (`clustered`).
    #[arg(long, requires = "gateway", value_parser = units::count)]
    nodes: Option<usize>,
    /// Measure Corten as `durable`, with its `overview` open, and with a `live` view of every
    /// batch.
    #[arg(long, requires = "gateway", conflicts_with = "nodes")]
    watched: bool,
    /// Measure only startup time and drain rate after Corten is killed with a backlog of this many
    /// gigabytes.
    #[arg(long, requires = "gateway")]
    backlog: Option<f64>,
    /// Measure only a plain file in the temporary directory, with one fsync per group of this many
    /// KiB. This is the upper bound for a WAL.
    #[arg(long, value_delimiter = ',', value_parser = units::count)]
    plain_file: Vec<usize>,
    /// Write every sample to this file, as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
}

fn system(text: &str) -> Result<BenchSystem, Error> {
    let (name, command) = text
        .split_once('=')
        .ok_or_else(|| Error::new(format!("invalid system {text:?}: expected name=command")))?;
    Ok(BenchSystem::new(
        name,
        SystemKind::Command(command.parse()?),
    ))
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        if let (Some(gigabytes), Some(program)) = (self.backlog, &self.gateway) {
            let bytes = (gigabytes * 1e9) as u64;
            let results = bench::backlog(program.clone(), bytes, &mut stdout()).await?;
            super::print(&results.to_string())?;
            return Ok(results.lost == 0);
        }
        if !self.plain_file.is_empty() {
            return self.write_plain_files();
        }

        let mut systems = self.sut;
        if let Some(program) = self.gateway {
            let gateway = |name: &str, durable, clustered| BenchSystem {
                name: name.into(),
                kind: SystemKind::Gateway {
                    program: program.clone(),
                    durable,
                    clustered,
                },
                nodes: self.nodes.unwrap_or(1),
                visitor: None,
            };
            let durable = |name| gateway(name, true, false);
            let watched = |name, visitor| BenchSystem {
                visitor: Some(visitor),
                ..durable(name)
            };
            systems.extend(match (self.nodes, self.watched) {
                (Some(_), _) => vec![durable("apart"), gateway("clustered", true, true)],
                (None, false) => vec![gateway("pass-through", false, false), durable("durable")],
                (None, true) => vec![
                    durable("durable"),
                    watched("overview", UiClient::Overview),
                    watched("live", UiClient::Live),
                ],
            });
        }
        if !self.no_tonic && self.nodes.is_none() {
            let program = super::this_program()?;
            systems.push(BenchSystem::new(
                "tonic",
                SystemKind::TonicServer { program },
            ));
        }

        let options = bench::BenchOptions {
            systems,
            signals: self.signals,
            items: self.items,
            encodings: self.encodings,
            repeats: self.repeats,
            duration: self.duration,
            connections: self.connections,
            in_flight: self.in_flight,
            rate: self.rate,
            is_realistic: self.realistic,
        };

        let table = bench::run(&options, &mut stdout()).await?;
        super::print(&format!("\n{}", table.to_markdown()))?;
        if let Some(file) = self.json {
            std::fs::write(&file, format!("{:#}\n", table.to_json()))
                .map_err(|error| Error::new(format!("write {}: {error}", file.display())))?;
        }
        Ok(table.lost() == 0)
    }

    /// Measures each group size in turn, once per repeat.
    fn write_plain_files(&self) -> Result<bool, Error> {
        for _ in 0..self.repeats {
            for kibibytes in &self.plain_file {
                let written =
                    bench::plain_file(&std::env::temp_dir(), kibibytes << 10, self.duration)?;
                super::print(&written.to_string())?;
            }
        }
        Ok(true)
    }
}

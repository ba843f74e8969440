//! `loadtest backend`

use std::{net::SocketAddr, time::Duration};

use clap::Args;
use loadtest::{
    CheckLevel, Error,
    backend::{BackendFault, BackendOptions, MockBackend},
    client::OtlpProtocol,
};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};

/// The number of commands from standard input that can be buffered.
const ORDERS_WAITING_MAX: usize = 16;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The gRPC listen address.
    #[arg(long)]
    grpc: Option<SocketAddr>,
    /// The HTTP listen address.
    #[arg(long)]
    http: Option<SocketAddr>,
    /// The initial fault. To replace it at run time, type a line such as `http 503:2s` or
    /// `grpc down`.
    #[arg(long, default_value = "healthy")]
    fault: BackendFault,
    /// Scan bodies instead of decoding them, for benchmarks.
    #[arg(long)]
    skim: bool,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let check = if self.skim {
            CheckLevel::Skim
        } else {
            CheckLevel::Verify
        };

        let mut backends = Vec::new();
        for (protocol, address) in [
            (OtlpProtocol::Grpc, self.grpc),
            (OtlpProtocol::Http, self.http),
        ] {
            let Some(address) = address else { continue };
            let options = BackendOptions {
                protocol,
                address,
                check,
                destination: None,
            };
            let backend = MockBackend::start(options).await?;
            backend.inject(self.fault.clone()).await?;
            super::print(&format!("{protocol} on {}", backend.address()))?;
            backends.push((protocol, backend));
        }
        if backends.is_empty() {
            return Err(Error::new("no listen address: set --grpc or --http"));
        }

        let mut orders = read_orders();
        let mut second = interval(Duration::from_secs(1));
        second.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut before = String::new();
        loop {
            tokio::select! {
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted.map_err(|error| Error::new(format!("wait: {error}")))?;
                    return Ok(true);
                }
                Some(command) = orders.recv() => {
                    if let Err(error) = apply_command(&command, &backends).await {
                        super::print(&error.to_string())?;
                    }
                }
                _ = second.tick() => {
                    let lines: Vec<_> = backends.iter().map(format_counts).collect();
                    let lines = lines.join("\n");
                    if lines != before {
                        super::print(&lines)?;
                    }
                    before = lines;
                }
            }
        }
    }
}

/// Reads standard input by lines, on a thread that runs until the input or the process ends.
fn read_orders() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(ORDERS_WAITING_MAX);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines() {
            let Ok(line) = line else { return };
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

async fn apply_command(
    command: &str,
    backends: &[(OtlpProtocol, MockBackend)],
) -> Result<(), Error> {
    let (protocol, fault) = command
        .split_once(' ')
        .ok_or_else(|| Error::new(format!("{command:?} is not a protocol and a fault")))?;
    let protocol: OtlpProtocol = protocol.parse()?;
    let fault: BackendFault = fault.trim().parse()?;
    match backends.iter().find(|(known, _)| *known == protocol) {
        Some((_, backend)) => backend.inject(fault).await,
        None => Err(Error::new(format!("there is no {protocol} backend"))),
    }
}

fn format_counts((protocol, backend): &(OtlpProtocol, MockBackend)) -> String {
    let counts = backend.counts();
    format!(
        "{protocol}: items {}  requests {}  bytes {}  undecodable {}  refused {}  hung {}  \
         slowed {}  answers lost {}  connections {} (cut {}, refused {})",
        counts.items,
        counts.requests,
        counts.bytes,
        counts.undecodable,
        counts.refused,
        counts.hung,
        counts.slowed,
        counts.responses_lost,
        counts.connections,
        counts.connections_reset,
        counts.connections_refused
    )
}

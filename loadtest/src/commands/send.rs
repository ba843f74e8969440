//! `loadtest send`

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use clap::Args;
use loadtest::{
    BodyEncoding, DeliveryOracle, Error, Signal,
    client::{ClientTarget, OtlpProtocol},
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters},
    units,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, interval, sleep_until},
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Where to send over gRPC, as host:port; may be repeated.
    #[arg(long)]
    grpc: Vec<String>,
    /// Where to send over HTTP, as host:port; may be repeated.
    #[arg(long)]
    http: Vec<String>,
    /// Signals to send.
    #[arg(long, value_delimiter = ',', default_value = "logs,metrics,traces")]
    signals: Vec<Signal>,
    /// How bodies are encoded.
    #[arg(long, default_value = "gzip")]
    encoding: BodyEncoding,
    /// The tenant to send as.
    #[arg(long)]
    tenant: Option<String>,
    /// Items per request.
    #[arg(long, default_value_t = 50, value_parser = units::count)]
    items: usize,
    /// Items per second for each signal and address. 0 sends at the maximum rate.
    #[arg(long, default_value_t = 500.0)]
    rate: f64,
    /// Connections to each address for each signal.
    #[arg(long, default_value_t = 1, value_parser = units::count)]
    connections: usize,
    /// Requests in flight per connection.
    #[arg(long, default_value_t = 1, value_parser = units::count)]
    in_flight: usize,
    /// How long to send. The default is until interrupted.
    #[arg(long, value_parser = units::duration)]
    duration: Option<Duration>,
    /// Stop after this many items for each signal and address.
    #[arg(long)]
    limit: Option<u64>,
    /// The seed for generated data.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Send multi-span traces with random IDs, continuing series and Kubernetes attributes instead
    /// of numbered items. Generating them takes more CPU.
    #[arg(long)]
    realistic: bool,
}

impl Arguments {
    pub(crate) async fn run(self) -> Result<bool, Error> {
        let grpc = self
            .grpc
            .iter()
            .map(|address| (OtlpProtocol::Grpc, address));
        let http = self
            .http
            .iter()
            .map(|address| (OtlpProtocol::Http, address));
        let addresses: Vec<_> = grpc.chain(http).collect();
        if addresses.is_empty() {
            return Err(Error::new("no destination: set --grpc or --http"));
        }

        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let oracle = DeliveryOracle::new(now.as_secs() as u32, &[]);
        let gauge = Arc::new(LoadCounters::default());
        let stop = watch::Sender::new(false);
        let mut loads = JoinSet::new();

        for signal in &self.signals {
            let profile = RequestProfile {
                seed: self.seed,
                ..RequestProfile::new(*signal, self.items)
            };
            let generator = Arc::new(if self.realistic {
                RequestGenerator::realistic(profile)
            } else {
                RequestGenerator::new(profile)
            });
            for (protocol, address) in &addresses {
                let target =
                    ClientTarget::new(*protocol, *address).as_tenant(self.tenant.as_deref());
                let load = self.load(target);
                let generator = Arc::clone(&generator);
                let oracle = Arc::clone(&oracle);
                let gauge = Arc::clone(&gauge);
                let stop = stop.subscribe();
                loads.spawn(async move { load.run(&generator, &oracle, &gauge, &stop).await });
            }
        }

        self.watch(&mut loads, &gauge).await?;
        stop.send_replace(true);
        while let Some(load) = loads.join_next().await {
            load.map_err(|error| Error::new(format!("a load task failed: {error}")))??;
        }
        print_summary(&gauge)
    }

    fn load(&self, target: ClientTarget) -> LoadConfig {
        LoadConfig {
            encoding: self.encoding,
            connections: self.connections,
            in_flight: self.in_flight,
            pace: (self.rate > 0.0).then_some(self.rate),
            limit: self.limit,
            ..LoadConfig::new(target)
        }
    }

    /// Prints a line every second until the duration ends, all loads finish, or the process is
    /// interrupted.
    async fn watch(
        &self,
        loads: &mut JoinSet<Result<(), Error>>,
        gauge: &LoadCounters,
    ) -> Result<(), Error> {
        let end = self.duration.map(|duration| Instant::now() + duration);
        let up = async {
            match end {
                Some(end) => sleep_until(end).await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(up);
        let mut second = interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                () = &mut up => return Ok(()),
                interrupted = tokio::signal::ctrl_c() => {
                    return interrupted.map_err(|error| Error::new(format!("wait: {error}")));
                }
                load = loads.join_next() => match load {
                    Some(ended) => {
                        ended.map_err(|error| Error::new(format!("a load task failed: {error}")))??;
                    }
                    None => return Ok(()),
                },
                _ = second.tick() => super::print(&format_progress(gauge))?,
            }
        }
    }
}

fn format_progress(gauge: &LoadCounters) -> String {
    let sent = gauge.sent();
    let latency = |share| gauge.latency().quantile(share);
    format!(
        "sent {}  acknowledged {}  refused {}  abandoned {}  throttled {}  unreachable {}  unanswered {}  p50 {:.1?}  p99 {:.1?}  p99.9 {:.1?}",
        sent.items,
        sent.acked,
        sent.refused + sent.rejected,
        sent.abandoned,
        sent.refusals,
        sent.unreachable,
        sent.responses_lost,
        latency(0.5),
        latency(0.99),
        latency(0.999)
    )
}

/// Prints a summary, and returns whether all items were acknowledged.
fn print_summary(gauge: &LoadCounters) -> Result<bool, Error> {
    super::print(&format_progress(gauge))?;
    if let Some(refusal) = gauge.refusal() {
        super::print(&format!("first permanent error: {refusal}"))?;
    }
    let sent = gauge.sent();
    Ok(sent.acked == sent.items)
}

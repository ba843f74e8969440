//! `loadtest run`

use std::{io::stdout, time::Duration};

use clap::Args;
use loadtest::{
    BodyEncoding, CheckLevel, Error, Signal,
    action::{ScenarioAction, ScheduledAction},
    client::OtlpProtocol,
    process::ReadinessCheck,
    scenario::Scenario,
    sut::{CommandTemplate, SutAddresses},
    test_bed::TestBed,
    traffic::{ClientProfile, TrafficMix},
    units,
};
use rand::{Rng, SeedableRng, rngs::StdRng};

/// The part of the duration in which random kills occur, so that there is load before and after
/// each.
const KILL_SHARES: std::ops::Range<f64> = 0.03..0.97;

#[derive(Args)]
pub(crate) struct Arguments {
    /// The command of the system under test. The placeholders {grpc}, {http}, {admin},
    /// {backend_grpc}, {backend_http} and {storage} are also available as environment variables
    /// such as LOADTEST_GRPC.
    #[arg(last = true, required = true)]
    command: Vec<String>,
    /// The readiness path at {admin}. By default, the system is ready when {grpc} accepts
    /// connections, or {http} if gRPC is not used.
    #[arg(long)]
    ready: Option<String>,
    /// How long to send.
    #[arg(long, default_value = "30s", value_parser = units::duration)]
    duration: Duration,
    /// The timeout for acknowledged items to arrive afterwards.
    #[arg(long, default_value = "60s", value_parser = units::duration)]
    drain: Duration,
    /// The backends that must receive all items.
    #[arg(long, value_delimiter = ',', default_value = "grpc,http")]
    backends: Vec<OtlpProtocol>,
    /// Protocols to send over.
    #[arg(long, value_delimiter = ',', default_value = "grpc,http")]
    protocols: Vec<OtlpProtocol>,
    /// Encodings to send in, each over each protocol.
    #[arg(long, value_delimiter = ',', default_value = "none,gzip")]
    encodings: Vec<BodyEncoding>,
    /// Signals to send.
    #[arg(long, value_delimiter = ',', default_value = "logs,metrics,traces")]
    signals: Vec<Signal>,
    /// The tenant to send as, which must reach the backends.
    #[arg(long)]
    tenant: Option<String>,
    /// Items per second for each signal.
    #[arg(long, default_value_t = 3000.0)]
    rate: f64,
    /// Items per request.
    #[arg(long, default_value_t = 50, value_parser = units::count)]
    items: usize,
    /// Requests in flight for each signal, protocol and encoding.
    #[arg(long, default_value_t = 2, value_parser = units::count)]
    in_flight: usize,
    /// A scheduled action, such as 5s=kill, 8s=restart, 9s=pause:2s, 10s=http=down, 15s=grpc=503:2s
    /// or 20s=http=healthy. Can be repeated.
    #[arg(long)]
    act: Vec<ScheduledAction>,
    /// Additional kills at random times.
    #[arg(long, default_value_t = 0)]
    kills: usize,
    /// The component of Corten's ledger for a backend, as in grpc=otelcol.exporter.otlp.default.
    #[arg(long, value_parser = component)]
    ledger: Vec<(OtlpProtocol, String)>,
    /// The seed for generated data and kill times.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn component(text: &str) -> Result<(OtlpProtocol, String), Error> {
    let (protocol, component) = text.split_once('=').ok_or_else(|| {
        Error::new(format!(
            "invalid value {text:?}: expected protocol=component"
        ))
    })?;
    Ok((protocol.parse()?, component.into()))
}

impl Arguments {
    pub(crate) async fn run(mut self) -> Result<bool, Error> {
        let template = CommandTemplate::new(std::mem::take(&mut self.command))?;
        let prepare = |wiring: &SutAddresses| {
            let directory = wiring.storage.parent().unwrap_or(&wiring.storage);
            Ok((
                template.fill(wiring, &directory.join("system.log")),
                self.ready(wiring),
            ))
        };
        let mut test_bed = TestBed::set(
            self.seed as u32,
            &self.backends,
            CheckLevel::Verify,
            prepare,
        )
        .await?;
        super::print(&test_bed.addresses())?;
        let report = self.scenario().play(&mut test_bed, &mut stdout()).await?;
        super::print(&format!("\n{report}"))?;
        if !report.passed() {
            let directory = test_bed.keep_directory();
            super::print(&format!("data and logs are in {}", directory.display()))?;
        }
        Ok(report.passed())
    }

    fn ready(&self, wiring: &SutAddresses) -> ReadinessCheck {
        if let Some(path) = &self.ready {
            return ReadinessCheck::Http {
                address: wiring.admin.to_string(),
                path: path.clone(),
            };
        }
        let grpc = self.protocols.contains(&OtlpProtocol::Grpc);
        ReadinessCheck::Tcp(if grpc { wiring.grpc } else { wiring.http }.to_string())
    }

    fn scenario(self) -> Scenario {
        let mut senders = Vec::new();
        for protocol in &self.protocols {
            for encoding in &self.encodings {
                let protocol = *protocol;
                let encoding = *encoding;
                let tenant = self.tenant.clone();
                senders.push(ClientProfile {
                    protocol,
                    tenant,
                    encoding,
                });
            }
        }

        let mut script = self.act;
        let mut rng = StdRng::seed_from_u64(self.seed);
        for _ in 0..self.kills {
            let at = self.duration.mul_f64(rng.random_range(KILL_SHARES));
            script.push(ScheduledAction {
                at,
                act: ScenarioAction::Kill,
            });
        }
        script.sort_by_key(|due| due.at);

        Scenario {
            traffic: TrafficMix {
                signals: self.signals,
                senders,
                items: self.items,
                rate: self.rate,
                in_flight: self.in_flight,
                seed: self.seed,
            },
            duration: self.duration,
            acked_min: loadtest::ACKED_MIN,
            script,
            drain: self.drain,
            ledger: self.ledger,
            keep: false,
        }
    }
}

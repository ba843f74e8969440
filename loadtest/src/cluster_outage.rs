//! A gateway cluster between a load generator and two backends. Two nodes are killed, one joins and
//! one backend has an outage, after which it rate-limits the backlog. At the end, all items are
//! counted.
//!
//! The traffic has all three signals from two tenants, over gRPC and HTTP, uncompressed and with
//! gzip and zstd. Both backends must store every acknowledged item. One client sends through an
//! edge node, whose gateway is among the killed nodes.

pub(crate) mod config;
mod edge;

use std::{io::Write, num::NonZeroU32, path::PathBuf, time::Duration};

use crate::{
    BodyEncoding, CheckLevel, Error, Signal,
    action::{ScenarioAction, ScheduledAction},
    backend::BackendFault,
    client::OtlpProtocol,
    cluster::ClusterLauncher,
    report::TestReport,
    scenario::{Scenario, print_progress},
    sut::SutAddresses,
    test_bed::TestBed,
    traffic::{ClientProfile, TrafficMix},
};
use config::{GRPC_EXPORTER, HTTP_EXPORTER};

/// Items per request, between typical SDK and collector batch sizes.
const ITEMS: usize = 50;

/// The fraction of the duration with load. The rest is for draining.
const LOAD_SHARE: f64 = 0.7;

/// The minimum time allowed for draining. The nodes take turns, once for each change of ownership.
const DRAIN_MIN: Duration = Duration::from_secs(120);

/// The protocol, tenant and encoding of each sender, for each signal.
pub(crate) const SENDERS: [(OtlpProtocol, &str, BodyEncoding); 4] = [
    (OtlpProtocol::Grpc, "red", BodyEncoding::Identity),
    (OtlpProtocol::Grpc, "blue", BodyEncoding::Gzip),
    (OtlpProtocol::Http, "red", BodyEncoding::Gzip),
    (OtlpProtocol::Http, "blue", BodyEncoding::Zstd),
];

/// The actions, each at a fraction of the duration. The kills and the join happen during the
/// outage, so that the backlog must survive them. The backend soon switches from a closed port to
/// resetting connections, because it can count those.
const SCRIPT: [(f64, ScenarioAction); 5] = [
    (
        0.08,
        ScenarioAction::Fault(OtlpProtocol::Http, BackendFault::Down),
    ),
    (
        0.15,
        ScenarioAction::Fault(OtlpProtocol::Http, BackendFault::RefuseConnections),
    ),
    (0.25, ScenarioAction::KillPeer),
    (0.45, ScenarioAction::Kill),
    (0.55, ScenarioAction::Join),
];

/// The fraction of the duration at which the outage ends and the rate limit starts.
const RECOVERY_SHARE: f64 = 0.68;

/// Nodes at the start. One more joins later.
const NODES: usize = 3;

/// Settings for the scenario.
#[derive(Clone, Debug)]
pub struct OutageOptions {
    /// The gateway's executable, which is started as `run <file>` with Alloy's flags.
    pub gateway: PathBuf,
    /// The total duration, if the gateway keeps up.
    pub duration: Duration,
    /// Items per second for each signal.
    pub rate: f64,
    /// The seed for generated data.
    pub seed: u64,
}

/// Runs the scenario, and writes its progress and report to `progress`. An error means that it
/// could not run. The report states whether the gateway passed.
pub async fn run(
    options: &OutageOptions,
    progress: &mut (dyn Write + Send),
) -> Result<TestReport, Error> {
    let destinations = [OtlpProtocol::Grpc, OtlpProtocol::Http];
    let mut launcher = ClusterLauncher::default();
    let mut prepare = |wiring: &SutAddresses| {
        launcher.prepare(&options.gateway, wiring, &config::render_config(wiring, 0))
    };
    let mut test_bed = TestBed::set(
        options.seed as u32,
        &destinations,
        CheckLevel::Store,
        &mut prepare,
    )
    .await?;
    // This backend stays up, so a killed node repeats samples that it has already stored. The other
    // backend has no out-of-order window: the cluster must deliver its backlog in order.
    test_bed.backend(OtlpProtocol::Grpc)?.accept_late_samples();

    for number in 1..=NODES {
        let wiring = test_bed.wiring().another(&format!("data-{number}"))?;
        let command = prepare(&wiring)?;
        test_bed.add_peer(wiring, command, number < NODES).await?;
    }

    // Clients are assigned to the running nodes in order, so the last one uses the edge node.
    let wiring = test_bed.wiring().another("data-edge")?;
    let edge = wiring.admin;
    let gateway = test_bed.wiring().grpc;
    let command = edge::prepare_node(&options.gateway, &wiring, gateway)?;
    test_bed.add_peer(wiring, command, true).await?;

    let addresses = format!(
        "{}\nedge      the node at http://{edge}/ forwards to {gateway}",
        test_bed.addresses()
    );
    print_progress(progress, &format!("{addresses}\n"))?;

    let report = match build_scenario(options).play(&mut test_bed, progress).await {
        Ok(report) => report,
        Err(error) => {
            let directory = test_bed.keep_directory();
            let directory = directory.display();
            return Err(Error::new(format!(
                "{error} (configuration and logs are in {directory})"
            )));
        }
    };
    print_progress(progress, &format!("\n{report}"))?;
    if !report.passed() {
        let directory = test_bed.keep_directory();
        print_progress(
            progress,
            &format!("configuration and logs are in {}", directory.display()),
        )?;
    }
    Ok(report)
}

fn build_scenario(options: &OutageOptions) -> Scenario {
    let senders = SENDERS.map(|(protocol, tenant, encoding)| ClientProfile {
        protocol,
        tenant: Some(tenant.into()),
        encoding,
    });

    // Each of the two tenants may send at four times its usual rate.
    let limit = NonZeroU32::new((2.0 * options.rate) as u32).unwrap_or(NonZeroU32::MIN);
    let recovery = ScenarioAction::Fault(OtlpProtocol::Http, BackendFault::RateLimit(limit));
    let script = SCRIPT
        .into_iter()
        .chain([(RECOVERY_SHARE, recovery)])
        .map(|(share, act)| ScheduledAction {
            at: options.duration.mul_f64(share),
            act,
        });
    Scenario {
        traffic: TrafficMix {
            signals: Signal::ALL.into(),
            senders: senders.into(),
            items: ITEMS,
            rate: options.rate,
            in_flight: 2,
            seed: options.seed,
        },
        duration: options.duration.mul_f64(LOAD_SHARE),
        acked_min: crate::ACKED_MIN,
        script: script.collect(),
        drain: options.duration.mul_f64(1.0 - LOAD_SHARE).max(DRAIN_MIN),
        ledger: vec![
            (OtlpProtocol::Grpc, GRPC_EXPORTER.into()),
            (OtlpProtocol::Http, HTTP_EXPORTER.into()),
        ],
        keep: false,
    }
}

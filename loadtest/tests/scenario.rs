//! Runs complete scenarios against real processes. This package's relay, which responds only after
//! both backends have, must pass. A system that acknowledges without forwarding must fail.

use std::time::Duration;

use loadtest::{
    BodyEncoding, CheckLevel, Error, Signal,
    action::ScenarioAction,
    client::OtlpProtocol,
    process::ReadinessCheck,
    report::TestReport,
    scenario::Scenario,
    sut::{CommandTemplate, SutAddresses},
    test_bed::TestBed,
    traffic::{ClientProfile, TrafficMix},
};

/// The number of items of each signal that a run must cover.
const ITEMS_MIN: u64 = 300;

fn build_scenario(script: &[&str]) -> Scenario {
    let sender = |protocol, encoding| ClientProfile {
        protocol,
        tenant: Some("red".into()),
        encoding,
    };
    Scenario {
        traffic: TrafficMix {
            signals: Signal::ALL.into(),
            senders: vec![
                sender(OtlpProtocol::Grpc, BodyEncoding::Gzip),
                sender(OtlpProtocol::Http, BodyEncoding::Identity),
            ],
            items: 10,
            rate: 400.0,
            in_flight: 2,
            seed: 5,
        },
        duration: Duration::from_secs(4),
        acked_min: ITEMS_MIN,
        script: script.iter().filter_map(|due| due.parse().ok()).collect(),
        drain: Duration::from_millis(300),
        ledger: Vec::new(),
        keep: false,
    }
}

async fn run_scenario(command: &str, script: &[&str]) -> Result<(TestReport, String), Error> {
    let command = command.replace("loadtest", env!("CARGO_BIN_EXE_loadtest"));
    let template: CommandTemplate = command.parse()?;
    let prepare = |wiring: &SutAddresses| {
        let log = wiring.storage.with_extension("log");
        Ok((
            template.fill(wiring, &log),
            ReadinessCheck::Tcp(wiring.grpc.to_string()),
        ))
    };
    let destinations = [OtlpProtocol::Grpc, OtlpProtocol::Http];
    let mut test_bed = TestBed::set(5, &destinations, CheckLevel::Verify, prepare).await?;
    let mut progress = Vec::new();
    let report = build_scenario(script)
        .play(&mut test_bed, &mut progress)
        .await?;
    Ok((report, String::from_utf8_lossy(&progress).into_owned()))
}

const RELAY: &str = "loadtest relay --listen {grpc} --listen {http} --to-grpc {backend_grpc} \
                     --to-http {backend_http}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synchronous_relay_loses_nothing() {
    let script = [
        "400ms=kill",
        "1700ms=http=down",
        "1900ms=http=refuse-connections",
        "2100ms=http=healthy",
        "2300ms=pause:200ms",
        "2700ms=grpc=503",
        "2900ms=grpc=healthy",
        "3100ms=restart",
    ];
    let (report, progress) = run_scenario(RELAY, &script).await.unwrap();
    assert!(report.passed(), "{progress}\n{report}");
    assert_eq!(report.planned.len(), script.len());
    assert_eq!(report.rows.len(), 6);
    assert!(
        report
            .rows
            .iter()
            .all(|row| row.outcomes.delivered >= ITEMS_MIN),
        "{report}"
    );
    assert!(report.rows[0].sent.unreachable > 0, "{report}");
    assert!(report.outage >= Duration::from_millis(500), "{report}");
    assert!(report.usage.cpu > Duration::ZERO && report.usage.resident_peak > 0);
    assert!(
        progress.contains("acknowledged") && progress.contains("SIGKILL"),
        "{progress}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn system_that_discards_data_fails() {
    let swallow = "loadtest backend --grpc {grpc} --http {http}";
    let (report, progress) = run_scenario(swallow, &["500ms=http=503"]).await.unwrap();
    let failures = report.failures();
    let has_failure = |text: &str| failures.iter().any(|failure| failure.contains(text));
    assert!(
        has_failure("the grpc backend is missing"),
        "{progress}\n{report}"
    );
    assert!(has_failure("a fresh request was not delivered"), "{report}");
    // The backend that was set to refuse received nothing.
    assert!(matches!(report.planned[..], [ScenarioAction::Fault(..)]));
    assert!(
        has_failure("a planned action had no effect: the http backend"),
        "{report}"
    );
    assert!(
        report
            .rows
            .iter()
            .all(|row| row.outcomes.missing == row.outcomes.acked),
        "{report}"
    );
}

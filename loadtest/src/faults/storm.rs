//! Backends that throttle or are unavailable, with every form of `Retry-After`: seconds, a date, in
//! the past, absurdly long, or missing.
//!
//! No data may be lost, and the gateway must wait for the delay that the backend asks for.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{
    FaultOptions, ScenarioOutcome,
    harness::{DESTINATIONS, FaultHarness, HarnessOptions, READY_LIMIT},
};
use crate::{
    Error,
    backend::{BackendFault, ErrorStatus, RetryHint},
    client::OtlpProtocol,
    scenario::print_progress,
};

/// How long the load runs undisturbed before each kind of refusal.
const BEFORE: Duration = Duration::from_millis(400);

/// How long requests can still be in flight after the first refusal.
const IN_FLIGHT_TIME: Duration = Duration::from_millis(700);

/// The delay that refusals ask for.
const DELAY: RetryHint = RetryHint::Seconds(2.0);

/// The delay as a date. Dates have whole seconds, so it can be up to one second shorter.
const DATE: RetryHint = RetryHint::Date(Duration::from_secs(3));

/// Slightly less than the shortest delay, so that no request may be sent twice in this time.
const DELAY_WINDOW: Duration = Duration::from_millis(1900);

/// The time from the start of a storm by which every queue backs off as a whole.
const BACKED_OFF_AFTER: Duration = Duration::from_secs(4);

/// Three signals of two tenants.
const QUEUES: usize = 6;

/// At first, only the refused request waits. A queue backs off once this many more have failed.
const REQUESTS_BEFORE_BACKOFF: usize = 4;

/// The data can be the cause of a 503, so one probe of each kind precedes the retry after the delay.
const PROBES: usize = 3;

/// Time limit for the backlog to drain once the backend accepts data again.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

/// A kind of refusal. `quiet` means that it asks for a delay, `absurd` that the delay is
/// unreasonably long.
struct ThrottleKind {
    name: &'static str,
    refusal: fn() -> ErrorStatus,
    quiet: bool,
    absurd: bool,
}

const fn kind(
    name: &'static str,
    refusal: fn() -> ErrorStatus,
    quiet: bool,
    absurd: bool,
) -> ThrottleKind {
    ThrottleKind {
        name,
        refusal,
        quiet,
        absurd,
    }
}

/// The refusals tested with both protocols. In gRPC, 429 and 503 are RESOURCE_EXHAUSTED and
/// UNAVAILABLE, with or without RetryInfo.
const KINDS: [ThrottleKind; 8] = [
    kind(
        "429 in seconds",
        || ErrorStatus::throttled(DELAY),
        true,
        false,
    ),
    kind(
        "429 as a date",
        || ErrorStatus::throttled(DATE),
        true,
        false,
    ),
    kind(
        "503 in seconds",
        || ErrorStatus::unavailable(DELAY),
        true,
        false,
    ),
    kind(
        "503 without a delay",
        || ErrorStatus::unavailable(RetryHint::None),
        false,
        false,
    ),
    kind(
        "429 without a delay",
        || ErrorStatus::throttled(RetryHint::None),
        false,
        false,
    ),
    kind(
        "503 in the past",
        || ErrorStatus::unavailable(RetryHint::Seconds(-5.0)),
        false,
        false,
    ),
    kind(
        "429 with an invalid delay",
        || ErrorStatus::throttled(RetryHint::Text("soon".into())),
        false,
        false,
    ),
    // Must be last: the delay is capped at one hour, which only a restart ends.
    kind(
        "429 in thirty years",
        || ErrorStatus::throttled(RetryHint::Seconds(1e9)),
        true,
        true,
    ),
];

/// Injects each kind of refusal, as often and for as long as the options specify.
pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut harness = FaultHarness::set(options, HarnessOptions::default()).await?;
    for _ in 0..options.count {
        for kind in &KINDS {
            if let Err(error) = run_storm(options, &mut harness, kind, outcome, progress).await {
                return Err(harness.keep(error));
            }
        }
    }
    harness.finish(outcome, progress).await?;
    Ok(())
}

async fn run_storm(
    options: &FaultOptions,
    harness: &mut FaultHarness,
    kind: &ThrottleKind,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    harness.wait(BEFORE).await?;
    let before = DESTINATIONS.map(|one| count_refusals(harness, one));
    // Fixed in advance, so that a late wakeup does not count retries that follow the delay.
    let first_delay_end = Instant::now() + DELAY_WINDOW;

    for protocol in DESTINATIONS {
        let fault = BackendFault::Refuse((kind.refusal)());
        harness.inject(protocol, fault).await?;
    }

    let start = Instant::now();
    harness.wait(IN_FLIGHT_TIME).await?;
    if kind.absurd {
        // A request can overtake the first refused one. A crash resends everything after the oldest
        // unfinished request, however long ago it was delivered.
        harness.allow_recent_deliveries_again();
    }

    if kind.quiet {
        let first = Instant::now()..first_delay_end;
        let later = start + BACKED_OFF_AFTER..start + BACKED_OFF_AFTER + DELAY_WINDOW;
        harness
            .wait(later.end.saturating_duration_since(Instant::now()))
            .await?;

        let probes = if (kind.refusal)().http == 503 {
            PROBES
        } else {
            0
        };
        let limits = [
            ("the first", first, QUEUES * REQUESTS_BEFORE_BACKOFF),
            ("a later", later, QUEUES * (1 + probes)),
        ];
        for protocol in DESTINATIONS {
            let requests = harness.test_bed.backend(protocol)?.recent_requests();
            for (name, window, limit) in &limits {
                let arrived = requests.iter().filter(|at| window.contains(*at)).count();
                outcome.require(arrived <= *limit, || {
                    format!(
                        "{arrived} requests reached {protocol} during {name} delay of {}",
                        kind.name
                    )
                });
            }
        }
    }
    harness
        .wait(options.duration.saturating_sub(start.elapsed()))
        .await?;

    let mut attempts = Vec::new();
    for (index, protocol) in DESTINATIONS.into_iter().enumerate() {
        let count = count_refusals(harness, protocol) - before[index];
        outcome.require(count > 0, || {
            format!("vacuous: {protocol} never refused with {}", kind.name)
        });
        attempts.push(format!("{count} by {protocol}"));
        harness.inject(protocol, BackendFault::Healthy).await?;
    }
    let attempts = attempts.join(" and ");

    if kind.absurd {
        harness.test_bed.system().kill().await?;
        harness.crashed();
        harness.test_bed.system().restart()?;
        harness.test_bed.wait_ready(READY_LIMIT).await?;
    }
    let recovered = wait_for_recovery(harness).await?;
    outcome.require(recovered.is_some(), || {
        format!(
            "after {}, delivery did not resume within {RECOVERY_LIMIT:?}",
            kind.name
        )
    });

    let summary = format!(
        "{}: {attempts} in {:.1?}; delivery resumed after {:.1?}",
        kind.name,
        start.elapsed(),
        recovered.unwrap_or_default()
    );
    print_progress(progress, &summary)?;
    outcome.figure(summary);
    Ok(())
}

fn count_refusals(harness: &FaultHarness, protocol: OtlpProtocol) -> u64 {
    let backend = harness.test_bed.backend(protocol);
    backend.map_or(0, |backend| backend.counts().refused)
}

/// Waits until the backlog for both backends is small, and returns the time that took.
async fn wait_for_recovery(harness: &mut FaultHarness) -> Result<Option<Duration>, Error> {
    let start = Instant::now();
    let little = (harness.scenario.traffic.rate * 3.0) as u64;
    let flows = move |test_bed: &crate::test_bed::TestBed| test_bed.outstanding() <= little;
    let recovered = harness.wait_until(RECOVERY_LIMIT, flows).await?;
    Ok(recovered.then(|| start.elapsed()))
}

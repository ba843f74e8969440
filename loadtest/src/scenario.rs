//! Runs a complete test: load, scheduled faults, drain, a final probe and the report.

use std::{io::Write, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    Error, Signal,
    action::{ScenarioAction, ScheduledAction},
    backend::BackendFault,
    client::OtlpProtocol,
    error::ErrorContext,
    ledger::LedgerSnapshot,
    report::{ReportRow, TestReport},
    test_bed::TestBed,
    traffic::TrafficMix,
};

/// The scheduling interval.
const TICK: Duration = Duration::from_millis(100);

/// Time limit for the ledger to balance after everything has arrived. The gateway counts a delivery
/// only once it is recorded on disk, which is after the backend has counted it.
const SETTLE: Duration = Duration::from_secs(10);

/// The total time by which waiting for a slow host may delay the schedule.
const DELAY_MAX: Duration = Duration::from_secs(20);

/// The plan of a test.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The traffic to send.
    pub traffic: TrafficMix,
    /// The duration of the load.
    pub duration: Duration,
    /// The load continues after `duration` until this many items of each signal are acknowledged.
    pub acked_min: u64,
    /// The faults to apply, in chronological order. Each lasts at least until it has had an effect.
    pub script: Vec<ScheduledAction>,
    /// Time limit for acknowledged data to arrive after the load ends.
    pub drain: Duration,
    /// The exporter component for each destination, if the system exposes Corten's ledger.
    pub ledger: Vec<(OtlpProtocol, String)>,
    /// Whether the system is left running at the end.
    pub keep: bool,
}

impl Scenario {
    /// Runs the scenario and writes a line to `progress` each second. Fails if it cannot run or is
    /// interrupted with Ctrl-C. The report says whether the system passed.
    pub async fn play(
        &self,
        test_bed: &mut TestBed,
        progress: &mut (dyn Write + Send),
    ) -> Result<TestReport, Error> {
        tokio::select! {
            report = self.play_on(test_bed, progress) => report,
            _ = tokio::signal::ctrl_c() => Err(Error::new("interrupted")),
        }
    }

    async fn play_on(
        &self,
        test_bed: &mut TestBed,
        progress: &mut (dyn Write + Send),
    ) -> Result<TestReport, Error> {
        let mut clock = ScenarioClock::start();
        test_bed.start_load(&self.traffic);

        for due in &self.script {
            let requests_before = requests_to_break(&due.act, test_bed);
            clock
                .run_until(clock.scheduled(due.at), test_bed, progress, |_| false)
                .await?;
            if requests_before.is_some() {
                let is_connected =
                    |test_bed: &TestBed| requests_to_break(&due.act, test_bed) > requests_before;
                clock.delay_until(test_bed, progress, is_connected).await?;
            }
            let description = test_bed.perform(&due.act).await?;
            if matches!(due.act, ScenarioAction::Fault(..)) {
                // A fault that starts late must still last as long as planned.
                clock.lateness += clock.scheduled(due.at).elapsed();
            }
            print_progress(
                progress,
                &format!("{:>4}s  -- {description}", clock.start.elapsed().as_secs()),
            )?;
            let had_effect =
                |test_bed: &TestBed| due.act.happened(&test_bed.done(), &test_bed.counts());
            clock.delay_until(test_bed, progress, had_effect).await?;
        }

        let end = clock.scheduled(self.duration);
        clock.run_until(end, test_bed, progress, |_| false).await?;
        let has_enough_load = |test_bed: &TestBed| {
            let mut signals = self.traffic.signals.iter();
            signals.all(|signal| test_bed.gauge(*signal).sent().acked >= self.acked_min)
        };
        clock
            .delay_until(test_bed, progress, has_enough_load)
            .await?;
        self.end(test_bed, clock, progress).await
    }

    /// Stops a load that the caller started, then drains, probes and reports. The caller checks the
    /// faults that it applied.
    pub(crate) async fn finish(
        &self,
        test_bed: &mut TestBed,
        progress: &mut (dyn Write + Send),
    ) -> Result<TestReport, Error> {
        self.end(test_bed, ScenarioClock::start(), progress).await
    }

    async fn end(
        &self,
        test_bed: &mut TestBed,
        mut clock: ScenarioClock,
        progress: &mut (dyn Write + Send),
    ) -> Result<TestReport, Error> {
        test_bed.stop_load().await?;
        let message = "the load has ended, waiting for acknowledged data to drain";
        print_progress(
            progress,
            &format!("{:>4}s  -- {message}", clock.start.elapsed().as_secs()),
        )?;

        let end = Instant::now() + self.drain;
        clock
            .run_until(end, test_bed, progress, |test_bed| {
                test_bed.outstanding() == 0
            })
            .await?;
        let alive = test_bed.probe(&self.traffic).await?;
        let ledger = if self.ledger.is_empty() {
            None
        } else {
            Some(self.settle(test_bed).await?)
        };
        print_progress(progress, &format_progress(test_bed, clock.start))?;
        let ended = if self.keep {
            None
        } else {
            Some(test_bed.end().await?)
        };
        let ended = ended.map(|status| (status.success(), status.to_string()));
        let report = self.report(test_bed, ledger.as_ref());
        Ok(TestReport {
            alive,
            ended,
            duration: clock.start.elapsed(),
            ..report
        })
    }

    fn report(&self, test_bed: &TestBed, ledger: Option<&LedgerSnapshot>) -> TestReport {
        let verdicts = test_bed.verdicts();
        let mut rows = Vec::new();
        for signal in Signal::ALL
            .iter()
            .filter(|signal| self.traffic.signals.contains(signal))
        {
            for verdict in &verdicts {
                rows.push(ReportRow {
                    signal: (*signal).into(),
                    destination: verdict.destination.clone(),
                    sent: test_bed.gauge(*signal).sent(),
                    refusal: test_bed.gauge(*signal).refusal().map(String::from),
                    outcomes: verdict.of_signal(*signal),
                    account: self
                        .component(&verdict.destination)
                        .and_then(|component| Some(ledger?.of_signal(component, signal.as_str()))),
                });
            }
        }

        TestReport {
            rows,
            verdicts,
            imbalances: ledger.map(LedgerSnapshot::imbalances).unwrap_or_default(),
            planned: self
                .script
                .iter()
                .map(|due| due.act.clone())
                .collect::<Vec<ScenarioAction>>(),
            done: test_bed.done(),
            counts: test_bed.counts(),
            outage: test_bed.outage(),
            usage: test_bed.usage(),
            ..TestReport::default()
        }
    }

    /// Returns the ledger once the queues are empty and it balances, or its last state at the time
    /// limit.
    async fn settle(&self, test_bed: &TestBed) -> Result<LedgerSnapshot, Error> {
        let deadline = Instant::now() + SETTLE;
        loop {
            let ledger = LedgerSnapshot::read_all(test_bed.admins()).await?;
            let queued = |(_, component): &(_, String)| ledger.of_component(component).queued;
            let queued: u64 = self.ledger.iter().map(queued).sum();
            if (queued == 0 && ledger.imbalances().is_empty()) || Instant::now() >= deadline {
                return Ok(ledger);
            }
            sleep(TICK).await;
        }
    }

    fn component(&self, destination: &str) -> Option<&str> {
        let found = self
            .ledger
            .iter()
            .find(|(protocol, _)| protocol.as_str() == destination);
        found.map(|(_, component)| component.as_str())
    }
}

/// If the action breaks a backend's established connections, returns how many requests that backend
/// has read. A growing count shows that there is a connection to break.
fn requests_to_break(act: &ScenarioAction, test_bed: &TestBed) -> Option<u64> {
    let ScenarioAction::Fault(protocol, BackendFault::Down | BackendFault::Reset) = act else {
        return None;
    };
    Some(test_bed.backend(*protocol).ok()?.counts().requests)
}

struct ScenarioClock {
    start: Instant,
    /// The time spent waiting for events, which postpones the remaining steps.
    delay: Duration,
    /// The total time by which faults started late, which also postpones them.
    lateness: Duration,
    next_line: Instant,
}

impl ScenarioClock {
    fn start() -> Self {
        let start = Instant::now();
        Self {
            start,
            delay: Duration::ZERO,
            lateness: Duration::ZERO,
            next_line: start + Duration::from_secs(1),
        }
    }

    /// Returns when a step that was planned for this time after the start is due.
    fn scheduled(&self, planned: Duration) -> Instant {
        self.start + self.delay + self.lateness + planned
    }

    /// Waits for `condition`, and delays the remaining steps by as long as that took.
    async fn delay_until(
        &mut self,
        test_bed: &mut TestBed,
        progress: &mut (dyn Write + Send),
        condition: impl Fn(&TestBed) -> bool,
    ) -> Result<(), Error> {
        let since = Instant::now();
        let limit = since + DELAY_MAX.saturating_sub(self.delay);
        self.run_until(limit, test_bed, progress, condition).await?;
        self.delay += since.elapsed();
        Ok(())
    }

    /// Waits until `end` or until `enough` returns true, and writes a progress line each second.
    async fn run_until(
        &mut self,
        end: Instant,
        test_bed: &mut TestBed,
        progress: &mut (dyn Write + Send),
        enough: impl Fn(&TestBed) -> bool,
    ) -> Result<(), Error> {
        while Instant::now() < end && !enough(test_bed) {
            sleep(TICK.min(end - Instant::now())).await;
            test_bed.check_alive()?;
            if Instant::now() >= self.next_line {
                print_progress(progress, &format_progress(test_bed, self.start))?;
                self.next_line = Instant::now() + Duration::from_secs(1);
            }
        }
        Ok(())
    }
}

fn format_progress(test_bed: &TestBed, start: Instant) -> String {
    let sent = test_bed.sent();
    let mut text = format!(
        "{:>4}s  sent {:>9}  acknowledged {:>9}",
        start.elapsed().as_secs(),
        sent.items,
        sent.acked
    );
    for verdict in test_bed.verdicts() {
        let total = verdict.total();
        text.push_str(&format!(
            "  {} {:>9} (queued {})",
            verdict.destination, total.delivered, total.missing
        ));
    }
    text
}

pub(crate) fn print_progress(progress: &mut (dyn Write + Send), text: &str) -> Result<(), Error> {
    let written = writeln!(progress, "{text}").and_then(|()| progress.flush());
    written.context(|| "report progress".into())
}

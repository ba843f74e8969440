//! The final counts of a test, and the checks that decide whether it passed.

use std::{collections::BTreeSet, fmt, time::Duration};

use crate::{
    DeliveryVerdict, ItemKind, ResourceUsage,
    action::{ActionCounts, ScenarioAction},
    backend::Counts,
    ledger::{LedgerAccount, LedgerImbalance},
    load::Sent,
    oracle::OutcomeCounts,
    verdict::ACKED_MIN,
};

/// The reasons under which the ledger counts samples that a backend rejected as out of order.
const REPEAT_REASONS: [&str; 2] = ["replayed", "out_of_order"];

/// One signal at one destination.
#[derive(Clone, Debug)]
pub struct ReportRow {
    /// The signal.
    pub signal: ItemKind,
    /// The backend.
    pub destination: String,
    /// The senders' counters, which are the same for each destination.
    pub sent: Sent,
    /// The error of the first permanently rejected request, if any.
    pub refusal: Option<String>,
    /// The oracle's counts for this destination.
    pub outcomes: OutcomeCounts,
    /// The system's own counts, if it exposes them.
    pub account: Option<LedgerAccount>,
}

/// A test's result.
#[derive(Clone, Debug, Default)]
pub struct TestReport {
    /// A row for each signal and destination.
    pub rows: Vec<ReportRow>,
    /// The oracle's verdict on each destination.
    pub verdicts: Vec<DeliveryVerdict>,
    /// The system's own accounts that do not balance.
    pub imbalances: Vec<LedgerImbalance>,
    /// The faults that were planned.
    pub planned: Vec<ScenarioAction>,
    /// The faults that were applied to the system.
    pub done: ActionCounts,
    /// The sum of the backends' counters.
    pub counts: Counts,
    /// How long at least one backend was unhealthy.
    pub outage: Duration,
    /// Whether a final probe of each signal was delivered.
    pub alive: bool,
    /// Whether the system exited successfully on SIGTERM, and its exit status. `None` if it was
    /// left running.
    pub ended: Option<(bool, String)>,
    /// The system's resource usage across restarts.
    pub usage: ResourceUsage,
    /// The duration of the test.
    pub duration: Duration,
}

impl TestReport {
    /// Returns whether all acknowledged data arrived, the ledger balances and the test was not
    /// vacuous.
    pub fn passed(&self) -> bool {
        self.failures().is_empty()
    }

    /// Returns a message for each failed check.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = self.delivery_failures();
        failures.extend(self.ledger_failures());
        failures.extend(self.missing_events());
        failures
    }

    fn delivery_failures(&self) -> Vec<String> {
        let mut broken = Vec::new();
        for verdict in self.verdicts.iter().filter(|verdict| !verdict.clean()) {
            let total = verdict.total();
            broken.push(format!(
                "the {} backend is missing {} acknowledged items, and received {} corrupt items, \
                 {} that were never sent, {} under another tenant and {} undecodable requests",
                verdict.destination,
                total.missing,
                total.corrupted,
                total.invented,
                total.misdelivered,
                verdict.undecodable
            ));
        }

        for row in self
            .rows_by_signal()
            .filter(|row| unsent_items(&row.sent) > 0)
        {
            broken.push(format!(
                "{} good {} were refused permanently or until retries ran out (first permanent \
                 error: {})",
                unsent_items(&row.sent),
                row.signal,
                row.refusal.as_deref().unwrap_or("none")
            ));
        }

        if !self.alive {
            broken.push("a fresh request was not delivered at the end".into());
        }
        if let Some((false, status)) = &self.ended {
            broken.push(format!(
                "the system did not exit successfully on SIGTERM: {status}"
            ));
        }
        broken
    }

    fn ledger_failures(&self) -> Vec<String> {
        let imbalances = self.imbalances.iter();
        let mut failures: Vec<_> = imbalances
            .map(|one| format!("the ledger does not balance: {one}"))
            .collect();
        for row in &self.rows {
            let Some(account) = &row.account else {
                continue;
            };
            let signal = row.signal;
            let destination = &row.destination;
            let outcomes = &row.outcomes;

            // Every acknowledged item was accepted. Items whose response was lost may have been
            // too.
            if account.accepted < outcomes.acked {
                failures.push(format!(
                    "the ledger has {} {signal} accepted for {destination}, fewer than the {} \
                     acknowledged",
                    account.accepted, outcomes.acked
                ));
            }
            if account.queued > 0 {
                let queued = account.queued;
                failures.push(format!(
                    "the ledger has {queued} {signal} queued for {destination} in the end"
                ));
            }

            // After a crash, the backend rejects resent samples that it has stored already. Any that
            // it has not stored are reported as missing.
            let was_rejected = signal == ItemKind::Metrics && self.counts.out_of_order > 0;
            let reasons = REPEAT_REASONS.iter().filter(|_| was_rejected);
            let repeats: u64 = reasons
                .filter_map(|reason| account.dropped.get(*reason))
                .sum();
            if account.dropped() > outcomes.excused + repeats {
                failures.push(format!(
                    "the ledger has {} {signal} dropped for {destination}, which refused only {}",
                    account.dropped(),
                    outcomes.excused
                ));
            }
        }
        failures
    }

    /// Returns the planned events that did not happen, which make the result meaningless.
    fn missing_events(&self) -> Vec<String> {
        let mut missing_events = Vec::new();
        for action in self
            .planned
            .iter()
            .filter(|action| !action.happened(&self.done, &self.counts))
        {
            missing_events.push(format!("a planned action had no effect: {action}"));
        }
        if self.rows.is_empty() {
            missing_events.push("nothing was sent".into());
        }
        for row in self
            .rows_by_signal()
            .filter(|row| row.outcomes.acked < ACKED_MIN)
        {
            missing_events.push(format!(
                "only {} {} were acknowledged; at least {ACKED_MIN} are required",
                row.outcomes.acked, row.signal
            ));
        }
        missing_events
    }

    /// Returns one row per signal, for checks that do not depend on the destination.
    fn rows_by_signal(&self) -> impl Iterator<Item = &ReportRow> {
        let mut seen = BTreeSet::new();
        self.rows.iter().filter(move |row| seen.insert(row.signal))
    }

    fn write_table(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "{:<8} {:<5} {:>10} {:>13} {:>10} {:>8} {:>8} {:>9} {:>11} {:>6}",
            "signal",
            "to",
            "sent",
            "acknowledged",
            "delivered",
            "queued",
            "refused",
            "rejected",
            "duplicates",
            "lost"
        )?;
        for row in &self.rows {
            let queued = row
                .account
                .as_ref()
                .map(|account| account.queued.to_string());
            writeln!(
                out,
                "{:<8} {:<5} {:>10} {:>13} {:>10} {:>8} {:>8} {:>9} {:>11} {:>6}",
                row.signal,
                row.destination,
                row.outcomes.issued,
                row.outcomes.acked,
                row.outcomes.delivered,
                queued.as_deref().unwrap_or("-"),
                unsent_items(&row.sent),
                row.outcomes.excused,
                row.outcomes.duplicates,
                row.outcomes.missing
            )?;
        }
        Ok(())
    }

    fn write_summary(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = &self.done;
        let counts = &self.counts;
        writeln!(
            out,
            "\nkilled {} times, restarted {}, paused {}; backends were faulty for {:.0?}: they cut \
             {} connections,\nrefused {} connections and {} requests, left {} unanswered and lost \
             {} answers",
            done.kills,
            done.restarts,
            done.pauses,
            self.outage,
            counts.connections_reset,
            counts.connections_refused,
            counts.refused,
            counts.hung,
            counts.responses_lost
        )?;

        let mut refusals = 0;
        let mut lost = 0;
        for row in self.rows_by_signal() {
            refusals += row.sent.refusals + row.sent.unreachable;
            lost += row.sent.responses_lost;
        }
        writeln!(
            out,
            "clients retried {} refused or unanswered requests",
            refusals + lost
        )?;
        if counts.out_of_order > 0 {
            let rejected = counts.out_of_order;
            writeln!(
                out,
                "backends rejected {rejected} items as out of order, resent ones included"
            )?;
        }

        let duplicates: u64 = self.verdicts.iter().map(|one| one.total().duplicates).sum();
        match duplicates {
            0 => writeln!(out, "no duplicates")?,
            count => writeln!(
                out,
                "{count} duplicates from retries of interrupted requests"
            )?,
        }

        writeln!(
            out,
            "{:.1?} of CPU time, {} MiB of memory at most, {} of {} requests to backends \
             compressed, in {:.0?}",
            self.usage.cpu,
            self.usage.resident_peak >> 20,
            counts.compressed,
            counts.requests,
            self.duration
        )
    }
}

/// Returns the number of items that the clients failed to send.
fn unsent_items(sent: &Sent) -> u64 {
    sent.refused + sent.rejected + sent.abandoned
}

impl fmt::Display for TestReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_table(out)?;
        self.write_summary(out)?;
        let failures = self.failures();
        if failures.is_empty() {
            let ledger = self.rows.iter().any(|row| row.account.is_some());
            let ledger = if ledger {
                ", and its own ledger balances"
            } else {
                ""
            };
            let excused: u64 = self.rows.iter().map(|row| row.outcomes.excused).sum();
            let exceptions = match excused {
                0 => String::new(),
                items => format!(", except {items} items that the backend rejected"),
            };
            return write!(
                out,
                "\npassed: everything acknowledged is stored in every backend{exceptions}{ledger}"
            );
        }
        write!(out, "\nFAILED")?;
        for failure in failures {
            write!(out, "\n  - {failure}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::BackendFault;
    use crate::client::OtlpProtocol;

    /// A passing report.
    fn passing_report() -> TestReport {
        let outcomes = OutcomeCounts {
            issued: 500,
            acked: 500,
            delivered: 500,
            ..OutcomeCounts::default()
        };
        let account = LedgerAccount {
            accepted: 500,
            delivered: 500,
            ..LedgerAccount::default()
        };
        let mut verdict = DeliveryVerdict::new("grpc");
        verdict.add(ItemKind::Logs, Some("red"), &outcomes);

        TestReport {
            rows: vec![ReportRow {
                signal: ItemKind::Logs,
                destination: "grpc".into(),
                sent: Sent {
                    items: 500,
                    acked: 500,
                    ..Sent::default()
                },
                refusal: None,
                outcomes,
                account: Some(account),
            }],
            verdicts: vec![verdict],
            planned: vec![
                ScenarioAction::Kill,
                ScenarioAction::Fault(OtlpProtocol::Grpc, BackendFault::Down),
            ],
            done: ActionCounts {
                kills: 1,
                ..ActionCounts::default()
            },
            counts: Counts {
                connections_reset: 1,
                ..Counts::default()
            },
            alive: true,
            ended: Some((true, "exit status: 0".into())),
            ..TestReport::default()
        }
    }

    #[test]
    fn each_defect_fails_the_report() {
        assert_eq!(passing_report().failures(), Vec::<String>::new());

        type Spoil = fn(&mut TestReport);
        let cases: [(Spoil, &str); 12] = [
            (
                |report| {
                    let lost = OutcomeCounts {
                        missing: 1,
                        ..OutcomeCounts::default()
                    };
                    report.verdicts[0].add(ItemKind::Logs, None, &lost);
                },
                "is missing 1 acknowledged items",
            ),
            (
                |report| report.verdicts[0].undecodable = 2,
                "2 undecodable requests",
            ),
            (
                |report| report.rows[0].sent.abandoned = 3,
                "3 good logs were refused",
            ),
            (|report| report.alive = false, "fresh request"),
            (
                |report| report.ended = Some((false, "signal: 6".into())),
                "signal: 6",
            ),
            (
                |report| report.rows[0].account.as_mut().unwrap().accepted = 499,
                "fewer than the 500",
            ),
            (
                |report| report.rows[0].account.as_mut().unwrap().queued = 4,
                "4 logs queued",
            ),
            (
                |report| {
                    let account = report.rows[0].account.as_mut().unwrap();
                    account.dropped.insert("http 400".into(), 5);
                },
                "5 logs dropped for grpc, which refused only 0",
            ),
            (|report| report.done.kills = 0, "had no effect: kill"),
            (
                |report| report.counts.connections_reset = 0,
                "the grpc backend is down",
            ),
            (|report| report.rows[0].outcomes.acked = 99, "only 99 logs"),
            (|report| report.rows.clear(), "nothing was sent"),
        ];

        for (spoil, expected) in cases {
            let mut report = passing_report();
            spoil(&mut report);
            let failures = report.failures();
            assert!(
                failures.len() == 1 && failures[0].contains(expected),
                "{failures:?}"
            );
            assert!(report.to_string().contains("FAILED"));
        }
    }
}

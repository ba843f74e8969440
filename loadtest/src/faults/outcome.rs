//! The measurements and failures of a scenario.

use std::{collections::BTreeMap, fmt};

use crate::{oracle::OutcomeCounts, report::TestReport};

/// The result of a scenario.
#[derive(Clone, Debug, Default)]
pub struct ScenarioOutcome {
    /// The scenario and its seed.
    pub title: String,
    /// Measurements, one per line.
    pub figures: Vec<String>,
    /// Failure messages. It is empty if the gateway passed.
    pub failures: Vec<String>,
    /// The reason why the scenario was skipped, if it was.
    pub skipped: Option<String>,
    /// Items acknowledged across all runs of the gateway.
    pub acked: u64,
    /// Their outcomes, summed over all destinations.
    pub total: OutcomeCounts,
    /// The duplicates at each destination, and the number that the faults explain.
    pub duplicates: BTreeMap<String, (u64, u64)>,
}

impl ScenarioOutcome {
    pub(super) fn new(title: String) -> Self {
        Self {
            title,
            ..Self::default()
        }
    }

    pub(super) fn skip(&mut self, reason: String) {
        self.skipped = Some(reason);
    }

    pub(super) fn figure(&mut self, text: impl Into<String>) {
        self.figures.push(text.into());
    }

    pub(super) fn fail(&mut self, text: impl Into<String>) {
        self.failures.push(text.into());
    }

    /// Records a failure unless the condition holds.
    pub(super) fn require(&mut self, holds: bool, otherwise: impl FnOnce() -> String) {
        if !holds {
            self.fail(otherwise());
        }
    }

    /// Adds the final counts of a run.
    pub(super) fn absorb(&mut self, report: &TestReport) {
        self.failures.extend(report.failures());
        for (index, verdict) in report.verdicts.iter().enumerate() {
            let total = verdict.total();
            if index == 0 {
                self.acked += total.acked;
            }
            self.total.add(&total);
        }
    }

    /// Records a destination's duplicates, and fails if they exceed `allowed`.
    pub(super) fn duplicated(&mut self, destination: &str, duplicates: u64, allowed: u64) {
        self.require(duplicates <= allowed, || {
            format!("{duplicates} duplicates at {destination}, of which crashes explain {allowed}")
        });
        let sum = self.duplicates.entry(destination.into()).or_default();
        *sum = (sum.0 + duplicates, sum.1 + allowed);
    }

    /// Whether the scenario ran and had no failures.
    pub fn passed(&self) -> bool {
        self.failures.is_empty() && self.skipped.is_none()
    }
}

impl fmt::Display for ScenarioOutcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{}", self.title)?;
        if let Some(reason) = &self.skipped {
            return write!(out, "SKIPPED {reason}");
        }
        let total = &self.total;
        writeln!(
            out,
            "  {} items acknowledged; lost {}, corrupted {}, fabricated {}, under another tenant {}",
            self.acked, total.missing, total.corrupted, total.invented, total.misdelivered
        )?;
        for (destination, (duplicates, allowed)) in &self.duplicates {
            writeln!(
                out,
                "  {duplicates} duplicates at {destination}; requests in flight explain {allowed}"
            )?;
        }
        for figure in &self.figures {
            writeln!(out, "  {figure}")?;
        }
        if self.failures.is_empty() {
            return write!(out, "passed");
        }
        write!(out, "FAILED")?;
        for failure in &self.failures {
            write!(out, "\n  - {failure}")?;
        }
        Ok(())
    }
}

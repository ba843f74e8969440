//! The verdict for one destination: the outcomes of the items sent, by signal and tenant.

use std::{collections::BTreeMap, fmt};

use crate::{ItemKind, Signal, oracle::OutcomeCounts};

/// The minimum number of acknowledged items for a meaningful verdict.
pub const ACKED_MIN: u64 = 100;

/// What one destination received, compared with what was acknowledged.
#[derive(Clone, Debug)]
pub struct DeliveryVerdict {
    /// The destination.
    pub destination: String,
    /// A row for each signal and tenant.
    pub rows: BTreeMap<(ItemKind, Option<String>), OutcomeCounts>,
    /// Requests that the destination could not decode.
    pub undecodable: u64,
}

impl DeliveryVerdict {
    pub(crate) fn new(destination: &str) -> Self {
        Self {
            destination: destination.into(),
            rows: BTreeMap::new(),
            undecodable: 0,
        }
    }

    pub(crate) fn add(&mut self, signal: ItemKind, tenant: Option<&str>, counts: &OutcomeCounts) {
        self.rows
            .entry((signal, tenant.map(Into::into)))
            .or_default()
            .add(counts);
    }

    /// Sums all rows.
    pub fn total(&self) -> OutcomeCounts {
        self.sum(|_| true)
    }

    /// Sums all tenants of one signal.
    pub fn of_signal(&self, signal: Signal) -> OutcomeCounts {
        self.sum(|row| row == ItemKind::from(signal))
    }

    /// Returns whether no item is missing, corrupted, unexpected or under the wrong tenant.
    /// At-least-once delivery allows duplicates and reordering, so those are only reported.
    pub fn clean(&self) -> bool {
        let total = self.total();
        let broken = total.missing + total.corrupted + total.invented + total.misdelivered;
        broken + self.undecodable == 0
    }

    /// Returns an explanation if too few items were acknowledged for the verdict to be meaningful.
    pub fn vacuous(&self) -> Option<String> {
        let acked = self.total().acked;
        (acked < ACKED_MIN).then(|| {
            format!("only {acked} items were acknowledged; at least {ACKED_MIN} are required")
        })
    }

    fn sum(&self, wanted: impl Fn(ItemKind) -> bool) -> OutcomeCounts {
        let mut total = OutcomeCounts::default();
        for ((signal, _), counts) in &self.rows {
            if wanted(*signal) {
                total.add(counts);
            }
        }
        total
    }
}

impl OutcomeCounts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.issued += other.issued;
        self.acked += other.acked;
        self.delivered += other.delivered;
        self.excused += other.excused;
        self.missing += other.missing;
        self.duplicates += other.duplicates;
        self.reordered += other.reordered;
        self.misdelivered += other.misdelivered;
        self.corrupted += other.corrupted;
        self.invented += other.invented;
    }
}

impl fmt::Display for DeliveryVerdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "{:<8} {:<10} {:>10} {:>10} {:>10} {:>8} {:>8} {:>9} {:>8} {:>8} {:>8}",
            self.destination,
            "tenant",
            "issued",
            "acked",
            "delivered",
            "excused",
            "repeats",
            "reordered",
            "damaged",
            "invented",
            "lost"
        )?;

        for ((signal, tenant), row) in &self.rows {
            writeln!(
                out,
                "{:<8} {:<10} {:>10} {:>10} {:>10} {:>8} {:>8} {:>9} {:>8} {:>8} {:>8}",
                signal,
                tenant.as_deref().unwrap_or("-"),
                row.issued,
                row.acked,
                row.delivered,
                row.excused,
                row.duplicates,
                row.reordered,
                row.corrupted,
                row.invented,
                row.missing
            )?;
        }

        let misdelivered = self.total().misdelivered;
        if misdelivered > 0 {
            writeln!(out, "{misdelivered} items arrived under another tenant")?;
        }
        if self.undecodable > 0 {
            writeln!(out, "{} requests did not decode", self.undecodable)?;
        }
        Ok(())
    }
}

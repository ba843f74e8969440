//! Deprecated names of public items.

use crate::{Corruption, Error, Outcome, PersistentCounter, Position, Queue, Wal, WalStats};

/// Alias of [`Wal`].
#[deprecated(note = "renamed to `Wal`")]
pub type Log = Wal;

/// Alias of [`WalStats`].
#[deprecated(note = "renamed to `WalStats`")]
pub type LogStats = WalStats;

/// Alias of [`Corruption`].
#[deprecated(note = "renamed to `Corruption`")]
pub type Damage = Corruption;

/// Alias of [`PersistentCounter`].
#[deprecated(note = "renamed to `PersistentCounter`")]
pub type Tally = PersistentCounter;

impl Wal {
    /// Alias of [`Wal::open_counter`].
    #[deprecated(note = "renamed to `open_counter`")]
    pub fn tally(&self, name: &str) -> Result<PersistentCounter, Error> {
        self.open_counter(name)
    }

    /// Alias of [`Wal::counters`].
    #[deprecated(note = "renamed to `counters`")]
    pub fn tallies(&self) -> Vec<PersistentCounter> {
        self.counters()
    }
}

impl crate::Reader {
    /// Alias of [`Reader::persist_watermark`](Self::persist_watermark).
    #[deprecated(note = "renamed to `persist_watermark`")]
    pub async fn note(&mut self) {
        self.persist_watermark().await;
    }
}

impl Queue {
    /// Alias of [`Queue::ack`].
    #[deprecated(note = "renamed to `ack`")]
    pub fn settle(&self, position: Position, outcome: Outcome<'_>) -> bool {
        self.ack(position, outcome)
    }

    /// Alias of [`Queue::pending_records`].
    #[deprecated(note = "renamed to `pending_records`")]
    pub fn owed_records(&self) -> u64 {
        self.pending_records()
    }
}

//! Tracks the records of failed writes, so that a retry does not duplicate those that are already
//! written or that librdkafka is still sending.
//!
//! Records are identified by content. Each entry stands for one copy in Kafka and can be claimed
//! once, so identical records of different writes are never collapsed.

use std::{collections::HashMap, hash::Hash};

use tokio::{sync::oneshot, time::Instant};
use xxhash_rust::xxh3::Xxh3;

use super::{
    ProducerMessage,
    options::{BUFFER_RECORDS, DELIVERY_TIMEOUT},
};
use crate::ErrorCode;

/// The state of a record that was passed to librdkafka.
pub(super) enum RecordDelivery {
    Pending(oneshot::Receiver<Result<(), ErrorCode>>),
    Done(Result<(), ErrorCode>),
}

impl RecordDelivery {
    /// Waits for the delivery report. It is cancel safe.
    pub(super) async fn wait(&mut self) {
        if let Self::Pending(report) = self {
            *self = Self::Done(report.await.unwrap_or(Err(ErrorCode::PurgeQueue)));
        }
    }
}

/// Entries live for two generations, because a failed write is not always retried.
pub(super) struct UnfinishedRecords {
    /// The current generation and the previous one.
    generations: [HashMap<u128, Vec<RecordDelivery>>; 2],
    current_records: usize,
    current_since: Instant,
    seed: u64,
}

impl UnfinishedRecords {
    pub(super) fn new() -> Self {
        Self {
            generations: Default::default(),
            current_records: 0,
            current_since: Instant::now(),
            seed: rand::random(),
        }
    }

    pub(super) fn insert(
        &mut self,
        topic: &str,
        message: &ProducerMessage,
        delivery: RecordDelivery,
    ) {
        self.expire();
        let key = self.key(topic, message);
        self.generations[0].entry(key).or_default().push(delivery);
        self.current_records += 1;
    }

    /// Removes and returns the delivery of an identical record.
    pub(super) fn claim(
        &mut self,
        topic: &str,
        message: &ProducerMessage,
    ) -> Option<RecordDelivery> {
        if self.generations.iter().all(HashMap::is_empty) {
            return None;
        }
        self.expire();
        let key = self.key(topic, message);
        let age = self
            .generations
            .iter()
            .rposition(|records| records.contains_key(&key))?;
        let mut deliveries = self.generations[age].remove(&key)?;
        let delivery = deliveries.pop();
        if !deliveries.is_empty() {
            self.generations[age].insert(key, deliveries);
        }
        self.current_records -= usize::from(age == 0);
        delivery
    }

    fn expire(&mut self) {
        if self.current_records > BUFFER_RECORDS || self.current_since.elapsed() > DELIVERY_TIMEOUT
        {
            self.generations[1] = std::mem::take(&mut self.generations[0]);
            self.current_records = 0;
            self.current_since = Instant::now();
        }
    }

    fn key(&self, topic: &str, message: &ProducerMessage) -> u128 {
        let mut hasher = Xxh3::with_seed(self.seed);
        (topic, message).hash(&mut hasher);
        hasher.digest128()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_are_claimed_once_and_expire() {
        let mut records = UnfinishedRecords::new();
        let message = ProducerMessage::default();
        for topic in ["a", "a", "b", "b"] {
            records.insert(topic, &message, RecordDelivery::Done(Ok(())));
        }
        let claimed = ["c", "a", "a", "a"].map(|topic| records.claim(topic, &message).is_some());
        assert_eq!(claimed, [false, true, true, false]);
        for is_retained in [true, false] {
            tokio::time::advance(2 * DELIVERY_TIMEOUT).await;
            assert_eq!(records.claim("b", &message).is_some(), is_retained);
        }
    }
}

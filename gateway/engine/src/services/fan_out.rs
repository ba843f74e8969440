//! Tracks which destinations receive the same requests. A request is refused as a whole, so a full
//! destination stops the others. The graph cannot show this, because routes depend on the data.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::batch::{OnFull, QueueKey, Signal, StagedWrites};

/// An entry is rebuilt at most this often, which keeps the cost per request at one lookup.
const REFRESH: Duration = Duration::from_secs(1);

/// How long an entry lasts after the last shared request.
const LIFETIME: Duration = Duration::from_secs(600);

/// A recent request that a destination shared with others.
#[derive(Clone, Debug)]
pub struct SharedRequest {
    /// The other destinations, each with the signal that it received.
    pub others: Vec<(String, Signal)>,
    /// Whether the destination drops new data at every limit.
    pub drops_newest: bool,
    /// Whether it drops new data at its own limits, which excludes its share of the WAL.
    pub drops_at_queue_limit: bool,
    time: Instant,
}

/// The last shared request of each destination, indexed like [`Signal::ALL`].
#[derive(Debug, Default)]
pub struct FanOutRegistry([Mutex<HashMap<String, SharedRequest>>; Signal::ALL.len()]);

impl FanOutRegistry {
    /// Records the writes of a source that applies backpressure.
    pub(crate) fn record(&self, staged: &StagedWrites) {
        if staged.appends.len() < 2 {
            return;
        }
        let mut queues: Vec<(&str, Signal, &str)> = Vec::new();
        for run in staged
            .appends
            .chunk_by(|one, other| one.0.name() == other.0.name())
        {
            let name = run[0].0.name();
            queues.extend(QueueKey::parse(name).map(|(owner, key)| (owner, key.signal, name)));
        }
        queues.sort_unstable();
        queues.dedup_by_key(|(owner, signal, _)| (*owner, *signal));
        if queues.iter().all(|(owner, ..)| *owner == queues[0].0) {
            return;
        }

        let time = Instant::now();
        for &(owner, signal, name) in &queues {
            let mut requests = self.0[signal as usize].lock();
            if requests
                .get(owner)
                .is_some_and(|last| time - last.time < REFRESH)
            {
                continue;
            }
            let others = queues.iter().filter(|(other, ..)| *other != owner);
            let request = SharedRequest {
                others: others
                    .map(|&(other, signal, _)| (other.to_owned(), signal))
                    .collect(),
                drops_newest: staged.policy(name) == Some(OnFull::DropNewest),
                drops_at_queue_limit: staged.may_miss(name, &[]),
                time,
            };
            if requests.insert(owner.to_owned(), request).is_none() {
                requests.retain(|_, last| time - last.time < LIFETIME);
            }
        }
    }

    /// The last request that a destination shared with others, if it is recent.
    pub fn last_shared(&self, destination: &str, signal: Signal) -> Option<SharedRequest> {
        let requests = self.0[signal as usize].lock();
        requests
            .get(destination)
            .filter(|last| last.time.elapsed() < LIFETIME)
            .cloned()
    }
}

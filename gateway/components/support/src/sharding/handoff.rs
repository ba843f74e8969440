//! Holds state that other nodes have handed off, such as a target's series or a log's read
//! position, until this node starts working on the item.

use std::{collections::HashMap, fmt::Display, time::Duration};

use bytes::{Buf, Bytes};
use engine::{
    batch::{Refusal, Signal},
    cluster::{PeerRequest, PeerService, RequestMemory, ServiceRequest},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// How long a handoff is retained. After that its series have expired in Prometheus, and a log
/// position is out of date.
const RETENTION: Duration = Duration::from_secs(300);

/// The state of an item for its new owner.
#[derive(Clone, Debug)]
pub struct ItemHandoff {
    /// On the wire, the signal of the item's data.
    signal: Signal,
    item: u64,
    text: Bytes,
}

impl ItemHandoff {
    /// The series of a scrape target.
    pub fn series(item: u64, text: Bytes) -> Self {
        let signal = Signal::Metrics;
        Self { signal, item, text }
    }

    /// The read position of a log.
    pub fn position(item: u64, text: Bytes) -> Self {
        let signal = Signal::Logs;
        Self { signal, item, text }
    }
}

impl ServiceRequest for ItemHandoff {
    fn write(self, wire: &mut PeerRequest) {
        wire.signal = self.signal;
        wire.body = [&self.item.to_be_bytes()[..], &self.text[..]]
            .concat()
            .into();
    }

    fn read(wire: PeerRequest) -> Result<Self, impl Display> {
        let (signal, mut text) = (wire.signal, wire.body);
        text.try_get_u64().map(|item| Self { signal, item, text })
    }
}

/// Pending handoffs by item ID.
#[derive(Debug, Default)]
pub struct Handoffs {
    waiting: Mutex<HashMap<u64, Handoff>>,
    arrived: Notify,
}

/// State that another node has handed off.
#[derive(Debug)]
pub struct Handoff {
    pub text: Bytes,
    since: Instant,
    /// Counts the state against the memory budget.
    _memory: RequestMemory,
}

impl Handoffs {
    /// Removes and returns the handoff for an item.
    pub fn take(&self, item: u64) -> Option<Handoff> {
        self.waiting.lock().remove(&item)
    }

    /// Like [`Handoffs::take`], but waits for the handoff until `deadline`.
    pub async fn wait_for(&self, item: u64, deadline: Instant) -> Option<Handoff> {
        loop {
            let mut arrived = std::pin::pin!(self.arrived.notified());
            arrived.as_mut().enable();
            if let Some(handoff) = self.take(item) {
                return Some(handoff);
            }
            timeout_at(deadline, arrived).await.ok()?;
        }
    }
}

impl PeerService for Handoffs {
    const NAME: &'static str = "";
    type Request = ItemHandoff;
    type Response = ();

    async fn respond(&self, request: ItemHandoff, memory: RequestMemory) -> Result<(), Refusal> {
        let handoff = Handoff {
            since: Instant::now(),
            text: request.text,
            _memory: memory,
        };
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, handoff| handoff.since.elapsed() < RETENTION);
        waiting.insert(request.item, handoff);
        drop(waiting);
        self.arrived.notify_waiters();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn handoff_is_taken_once_and_expires() {
        let handoffs = Handoffs::default();
        let send = async |item| {
            let request = ItemHandoff::position(item, "text".into());
            handoffs.respond(request, None).await.unwrap();
        };
        send(7).await;
        send(8).await;
        assert_eq!(handoffs.take(7).unwrap().text, "text");
        assert!(handoffs.take(7).is_none());
        // The unclaimed handoff is evicted when the next one arrives.
        tokio::time::advance(RETENTION).await;
        send(9).await;
        assert_eq!(handoffs.waiting.lock().len(), 1);
    }

    #[test]
    fn handoff_keeps_the_bytes_of_earlier_versions() {
        let mut wire = PeerRequest::empty("a.b");
        ItemHandoff::series(7, "text".into()).write(&mut wire);
        assert_eq!(wire.signal, Signal::Metrics);
        assert_eq!(wire.body, b"\0\0\0\0\0\0\0\x07text"[..]);
        let read = ItemHandoff::read(wire.clone()).ok().unwrap();
        assert_eq!((read.item, read.text), (7, "text".into()));

        ItemHandoff::position(7, Bytes::new()).write(&mut wire);
        assert_eq!(wire.signal, Signal::Logs);
        wire.body.truncate(7);
        assert!(ItemHandoff::read(wire).ok().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_handoff_ends_at_the_deadline() {
        let handoffs = Handoffs::default();
        let deadline = Instant::now() + Duration::from_secs(1);
        assert!(handoffs.wait_for(7, deadline).await.is_none());
        let deadline = Instant::now() + Duration::from_secs(1);
        let send = async {
            for item in [8, 7] {
                let request = ItemHandoff::position(item, Bytes::new());
                handoffs.respond(request, None).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let (handoff, ()) = tokio::join!(handoffs.wait_for(7, deadline), send);
        assert!(handoff.is_some());
    }
}

//! Holds state that other nodes have handed off, such as a target's series or a log's read
//! position, until this node starts working on the item.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::{
    batch::{MemoryReservation, Refusal, RequestMetadata, Tenant},
    cluster::{PeerAck, PeerFuture, PeerHandler, PeerRequest},
};
use parking_lot::Mutex;
use protos::Signal;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// How long a handoff is retained. After that its series have expired in Prometheus, and a log
/// position is out of date.
const RETENTION: Duration = Duration::from_secs(300);

/// Builds a handoff request for the component with the same ID on another node.
pub fn peer_request(component: &str, signal: Signal, item: u64, text: &[u8]) -> PeerRequest {
    let mut body = BytesMut::with_capacity(size_of::<u64>() + text.len());
    body.put_u64(item);
    body.put_slice(text);
    PeerRequest {
        component: component.to_owned(),
        signal: signal.into(),
        tenant: Tenant::default(),
        metadata: RequestMetadata::default(),
        client: None,
        ring: None,
        otlp: None,
        revision: None,
        body: body.freeze(),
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
    _reservation: Option<Arc<MemoryReservation>>,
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

    fn keep(
        &self,
        mut body: Bytes,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> Result<(), Refusal> {
        let item = body.try_get_u64();
        let item =
            item.map_err(|_| Refusal::unavailable("peer", "handoff request has no item ID"))?;
        let handoff = Handoff {
            since: Instant::now(),
            text: body,
            _reservation: reservation,
        };
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, handoff| handoff.since.elapsed() < RETENTION);
        waiting.insert(item, handoff);
        drop(waiting);
        self.arrived.notify_waiters();
        Ok(())
    }
}

/// Receives handoffs from peers. Each instance of a component has its own inbox; they share the
/// pending handoffs.
#[derive(Debug)]
pub struct HandoffInbox(pub Arc<Handoffs>);

impl PeerHandler for HandoffInbox {
    fn handle(
        &self,
        peer_request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        let stored = self.0.keep(peer_request.body, reservation);
        Box::pin(async move { stored.map(|()| PeerAck::default()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn handoff_is_taken_once_and_expires() {
        let handoffs = Arc::new(Handoffs::default());
        let inbox = HandoffInbox(handoffs.clone());
        let send = async |item| {
            let peer_request = peer_request("a.b", Signal::Logs, item, b"text");
            inbox.handle(peer_request, None).await.unwrap();
        };
        send(7).await;
        send(8).await;
        assert_eq!(handoffs.take(7).unwrap().text, "text");
        assert!(handoffs.take(7).is_none());
        // The unclaimed handoff is evicted when the next one arrives.
        tokio::time::advance(RETENTION).await;
        send(9).await;
        assert_eq!(handoffs.waiting.lock().len(), 1);
        let short = handoffs.keep(Bytes::from_static(b"short"), None);
        short.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_handoff_ends_at_the_deadline() {
        let handoffs = Handoffs::default();
        let deadline = Instant::now() + Duration::from_secs(1);
        assert!(handoffs.wait_for(7, deadline).await.is_none());
        let deadline = Instant::now() + Duration::from_secs(1);
        let send = async {
            for item in [8, 7] {
                let peer_request = peer_request("a.b", Signal::Logs, item, b"");
                handoffs.keep(peer_request.body, None).unwrap();
                tokio::task::yield_now().await;
            }
        };
        let (handoff, ()) = tokio::join!(handoffs.wait_for(7, deadline), send);
        assert!(handoff.is_some());
    }
}

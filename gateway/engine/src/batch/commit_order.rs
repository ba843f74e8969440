//! Submits concurrent requests to the WAL in the order in which they changed a component's state.
//! Prometheus rejects a running total that follows a newer one.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

/// How long a commit waits for earlier requests, which may be waiting for a peer or a backend.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The rank of a request that is still in the pipeline. It is below every ticket.
const UNRANKED: u64 = 0;

/// One counter for all components, so that the tickets of any two commits can be compared.
static NEXT_TICKET: AtomicU64 = AtomicU64::new(UNRANKED + 1);

/// The requests that have changed one state and are not submitted yet. It maps each ticket to the
/// rank of its commit, which is the commit's lowest ticket.
#[derive(Clone, Debug)]
pub struct CommitOrder(watch::Sender<BTreeMap<u64, u64>>);

/// A request's position in a [`CommitOrder`]. Dropping it lets later requests proceed.
#[derive(Debug)]
pub struct CommitTurn {
    order: CommitOrder,
    ticket: u64,
}

impl Default for CommitOrder {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }
}

impl CommitOrder {
    /// Appends a request. Call it while the state is locked, and add the turn to
    /// [`StagedWrites::turns`](super::StagedWrites::turns).
    pub fn take_turn(&self) -> CommitTurn {
        let ticket = NEXT_TICKET.fetch_add(1, Ordering::Relaxed);
        self.0.send_if_modified(|pending| {
            pending.insert(ticket, UNRANKED);
            false
        });
        CommitTurn {
            order: self.clone(),
            ticket,
        }
    }
}

impl Drop for CommitTurn {
    fn drop(&mut self) {
        self.order.0.send_modify(|pending| {
            pending.remove(&self.ticket);
        });
    }
}

/// Waits until the earlier requests are submitted or refused. A commit waits only for lower ranks,
/// so neither its own turns nor components that saw two requests in opposite orders can deadlock it.
pub(crate) async fn wait_for_turns(turns: &[CommitTurn]) {
    let Some(rank) = turns.iter().map(|turn| turn.ticket).min() else {
        return;
    };
    for turn in turns {
        turn.order.0.send_modify(|pending| {
            pending.insert(turn.ticket, rank);
        });
    }
    let earlier_requests = async {
        for turn in turns {
            let mut changes = turn.order.0.subscribe();
            let is_first = |pending: &BTreeMap<u64, u64>| {
                let mut earlier = pending.range(..turn.ticket);
                earlier.all(|(_, other)| *other >= rank)
            };
            // The turn holds a sender, so the channel cannot close.
            drop(changes.wait_for(is_first).await);
        }
    };
    if Box::pin(timeout(TURN_WAIT_MAX, earlier_requests))
        .await
        .is_err()
    {
        tracing::debug!("committing a request ahead of an earlier one that is still in flight");
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commit_waits_for_every_earlier_request() {
        let order = CommitOrder::default();
        let (first, refused) = (order.take_turn(), order.take_turn());
        let last = [order.take_turn()];
        let mut waiting = pin!(wait_for_turns(&last));

        drop(refused);
        assert!(waiting.as_mut().now_or_never().is_none());
        let unrelated = [CommitOrder::default().take_turn()];
        assert!(wait_for_turns(&unrelated).now_or_never().is_some());
        drop(first);
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn opposite_orders_and_own_turns_do_not_deadlock() {
        let (left, right) = (CommitOrder::default(), CommitOrder::default());
        let mut first = vec![left.take_turn()];
        let second = [left.take_turn(), right.take_turn()];
        first.extend([right.take_turn(), left.take_turn()]);
        let mut waiting = pin!(wait_for_turns(&second));

        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(wait_for_turns(&first).now_or_never().is_some());
        drop(first);
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_request_delays_others_for_a_limited_time() {
        let order = CommitOrder::default();
        let _stalled = order.take_turn();
        let start = tokio::time::Instant::now();
        wait_for_turns(&[order.take_turn()]).await;
        assert_eq!(start.elapsed(), TURN_WAIT_MAX);
    }
}

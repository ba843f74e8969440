//! Holds back the input of keys whose state may still be on another member.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use ring::RingKey;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    ComponentTransfer, RETRY_INTERVAL, TransferHandler, TransferRequest, is_in_ring,
    message::{EXPORTING, is_unsupported},
    other_owner_of, owner_of,
};
use crate::{
    batch::{Refusal, SeriesTakeover},
    cluster::OwnershipSnapshot,
};

/// How long a request waits for state. A member that forwarded it times out after five seconds.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a member that does not respond to polls is awaited.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a member that is exporting is awaited while no chunk arrives.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for any member.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long input is refused for keys that have left this node. Input that still comes afterwards
/// is from a member with another ring or configuration, and a retry would not help.
const DEPARTURE_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct ArrivalGate {
    round: watch::Sender<Option<ArrivalRound>>,
    /// Starts a new round after a stall, which leaves this node's ring unchanged.
    outdated: Notify,
}

/// The wait for state after one agreement on the ring.
#[derive(Clone)]
struct ArrivalRound {
    owners: Arc<OwnershipSnapshot>,
    takeover: SeriesTakeover,
    started: Instant,
    arrived: ArrivedKeys,
}

#[derive(Clone)]
enum ArrivedKeys {
    None,
    /// The keys that this node also owned in this previous ring.
    Unmoved(Arc<OwnershipSnapshot>),
    All,
}

impl ArrivalRound {
    fn is_for(&self, owners: &Arc<OwnershipSnapshot>, takeover: SeriesTakeover) -> bool {
        Arc::ptr_eq(&self.owners, owners) && self.takeover == takeover
    }

    fn is_complete(&self) -> bool {
        matches!(self.arrived, ArrivedKeys::All)
    }
}

impl ComponentTransfer {
    pub(super) fn has_arrived(&self, key: RingKey) -> bool {
        let owners = self.current_owners();
        let is_agreed = owners.is_agreed();
        let Some(round) = self.arrivals.round.borrow().clone() else {
            return false;
        };

        // Until a new ring is agreed, input is still routed by the ring of the last round.
        if is_agreed && !self.check_round(&round, &owners) {
            return false;
        }
        if other_owner_of(&round.owners, key).is_some() {
            return is_agreed && round.started.elapsed() >= DEPARTURE_PERIOD;
        }

        match &round.arrived {
            ArrivedKeys::None => false,
            ArrivedKeys::Unmoved(previous) => {
                owner_of(previous, key) == owner_of(&round.owners, key)
            }
            ArrivedKeys::All => true,
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        let owners = self.current_owners();
        let round = self.arrivals.round.borrow().clone();
        round.is_some_and(|round| self.check_round(&round, &owners) && round.is_complete())
    }

    /// Returns whether a round is current, and requests a new one if it is not.
    fn check_round(&self, round: &ArrivalRound, owners: &Arc<OwnershipSnapshot>) -> bool {
        let is_current = round.is_for(owners, self.cluster.last_takeover());
        if !is_current {
            self.arrivals.outdated.notify_one();
        }
        is_current
    }

    pub(super) async fn settled(&self) {
        self.wait_until(|| self.is_settled()).await;
    }

    pub(super) async fn admit(&self, key: RingKey) -> Result<(), Refusal> {
        // The caller's lease delays the agreement on a new ring, so a change ends the wait.
        let owners = self.current_owners();
        if owners.is_agreed() && other_owner_of(&owners, key).is_none() {
            tokio::select! {
                () = self.wait_until(|| self.has_arrived(key)) => {}
                () = self.wait_for_ring_change(&owners) => {}
                () = sleep(ADMIT_TIMEOUT) => {}
            }
        }
        if self.has_arrived(key) {
            return Ok(());
        }

        let component = &self.component;
        let message = format!("the state of {component} is moving between cluster nodes");
        Err(Refusal::unavailable("state_moving", message))
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) {
        let mut rounds = self.arrivals.round.subscribe();
        while !condition() && rounds.changed().await.is_ok() {}
    }

    pub(super) async fn track_arrivals(&self) {
        loop {
            let (owners, _) = self.cluster.agreed_owners().await;
            let takeover = self.cluster.last_takeover();
            let stalled = async {
                while self.cluster.last_takeover() == takeover {
                    self.arrivals.outdated.notified().await;
                }
            };
            let round = async {
                self.run_round(&owners, takeover).await;
                std::future::pending::<()>().await;
            };

            tokio::select! {
                () = self.wait_for_ring_change(&owners) => {}
                () = stalled => {}
                () = round => {}
            }
        }
    }

    async fn run_round(&self, owners: &Arc<OwnershipSnapshot>, takeover: SeriesTakeover) {
        let last_round = self.arrivals.round.borrow().clone();
        let previous = match last_round.filter(ArrivalRound::is_complete) {
            Some(round) if round.is_for(owners, takeover) => return,
            // After a stall the ring is the same, but any key may have been on another member.
            Some(round) if !Arc::ptr_eq(&round.owners, owners) => Some(round.owners),
            _ => None,
        };

        let started = Instant::now();
        let publish = |arrived| {
            self.arrivals.round.send_replace(Some(ArrivalRound {
                owners: owners.clone(),
                takeover,
                started,
                arrived,
            }));
        };
        publish(ArrivedKeys::None);

        // A member that enters the ring may return from a partition, in which it owned every key.
        let has_entered = |member: &String| {
            let was_in_ring = previous.as_ref().is_some_and(|old| is_in_ring(old, member));
            is_in_ring(owners, member) && !was_in_ring
        };
        let peers = self.cluster.live_peers().into_iter();
        let (entered, others): (Vec<_>, Vec<_>) = peers.partition(has_entered);

        let ring = owners.fingerprint();
        let unmoved = async {
            self.wait_for_exports(&entered, ring).await;
            publish(previous.map_or(ArrivedKeys::None, ArrivedKeys::Unmoved));
        };
        tokio::join!(unmoved, self.wait_for_exports(&others, ring));
        publish(ArrivedKeys::All);
    }

    async fn wait_for_exports(&self, members: &[String], ring: u64) {
        let waits = members.iter().map(|name| self.wait_for_export(name, ring));
        join_all(waits).await;
    }

    /// Polls a member until it has finished its export, is no longer live, or times out.
    async fn wait_for_export(&self, member: &str, ring: u64) {
        let started = Instant::now();
        let mut last_response = started;

        while self.cluster.live_peers().iter().any(|name| name == member) {
            let last_progress = self.importer.last_import().unwrap_or(started).max(started);
            if last_response.max(last_progress).elapsed() >= UNREACHABLE_TIMEOUT
                || last_progress.elapsed() >= IDLE_TIMEOUT
                || started.elapsed() >= ARRIVAL_TIMEOUT
            {
                self.failures.inc();
                tracing::warn!(
                    component = %self.component,
                    member,
                    "timed out waiting for state from a cluster member; continuing without it"
                );
                return;
            }

            let (cluster, poll) = (&self.cluster, TransferRequest::new(ring, None));
            let poll = cluster.call::<TransferHandler>(member, &self.component, poll);
            match timeout(UNREACHABLE_TIMEOUT, poll).await {
                Ok(Ok(status)) if status == EXPORTING => last_response = Instant::now(),
                Ok(Ok(_)) => return,
                Ok(Err(error)) if is_unsupported(&error) => return,
                Ok(Err(_)) | Err(_) => {}
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

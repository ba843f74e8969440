//! Sends state to the new owners of its keys.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use ring::RingKey;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    ComponentTransfer, KeyedState, RETRY_INTERVAL, StateChunk, TransferHandler, TransferRequest,
    is_in_ring, message::is_unsupported, other_owner_of,
};
use crate::cluster::{OwnershipSnapshot, PeerError};

/// How long a chunk is retried.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leaving node exports before its components stop.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a chunk did not reach its new owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Another export follows, so the state should be kept.
    #[error("the ring changed during the state transfer")]
    RingChanged,
    /// The owner runs another configuration, and continues without the state.
    #[error("the new owner does not accept this component's state")]
    Unsupported,
    /// The owner continues without the state.
    #[error("the new owner did not acknowledge the state")]
    Failed,
}

/// One export, under one ring. Cheap to clone.
#[derive(Clone)]
pub struct StateExport {
    transfer: Arc<ComponentTransfer>,
    owners: Arc<OwnershipSnapshot>,
    /// These members get no further chunks, each of which would time out again.
    failed_members: Arc<Mutex<HashMap<String, TransferError>>>,
}

impl StateExport {
    /// The ring of this export.
    pub fn ownership(&self) -> &Arc<OwnershipSnapshot> {
        &self.owners
    }

    /// The member to which a key's state must be sent, or `None` if it stays on this node.
    pub fn new_owner(&self, key: RingKey) -> Option<&str> {
        other_owner_of(&self.owners, key)
    }

    /// Sends a chunk with retries, and returns once the member has imported it.
    ///
    /// # Errors
    /// If the member did not acknowledge this chunk, or an earlier one of this export.
    pub async fn send(&self, member: &str, chunk: StateChunk) -> Result<(), TransferError> {
        let transfer = &self.transfer;
        let bytes = chunk.body.len() as u64;
        let request = TransferRequest::new(self.owners.fingerprint(), Some(chunk));
        let deadline = Instant::now() + SEND_TIMEOUT;

        loop {
            if !Arc::ptr_eq(&self.owners, &transfer.current_owners()) {
                return Err(TransferError::RingChanged);
            }
            if let Some(error) = self.failed_members.lock().get(member) {
                return Err(*error);
            }

            let (cluster, id) = (&transfer.cluster, &transfer.component);
            let call = cluster.call::<TransferHandler>(member, id, request.clone());
            match call.await {
                Ok(_) => {
                    transfer.sent_bytes.inc_by(bytes);
                    return Ok(());
                }
                Err(error) if is_unsupported(&error) => {
                    self.record_failure(member, TransferError::Unsupported, &error);
                }
                Err(error) if Instant::now() >= deadline => {
                    self.record_failure(member, TransferError::Failed, &error);
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    fn record_failure(&self, member: &str, error: TransferError, cause: &PeerError) {
        let earlier = self.failed_members.lock().insert(member.to_owned(), error);
        if earlier.is_some() {
            return;
        }

        let cause: &str = match cause {
            PeerError::Refused(refusal) => &refusal.message,
            PeerError::Unreachable(reason) => reason,
        };
        self.transfer.failures.inc();
        tracing::warn!(component = %self.transfer.component, member, "{error}: {cause}");
    }
}

impl fmt::Debug for StateExport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "StateExport({})", self.transfer.component)
    }
}

/// The requested and finished exports of a component.
#[derive(Default)]
pub(super) struct ExportProgress {
    /// The number of requests for an export without a change of the ring.
    requests: watch::Sender<u64>,
    finished: watch::Sender<Option<FinishedExport>>,
    /// Held during an export, because a component's instances can overlap in a reload.
    running: tokio::sync::Mutex<()>,
    /// A starting node keeps the state that it has recovered, which may soon be its own again.
    was_in_ring: AtomicBool,
    has_left: AtomicBool,
}

struct FinishedExport {
    owners: Arc<OwnershipSnapshot>,
    requests: u64,
}

impl ExportProgress {
    pub(super) fn request(&self) {
        self.requests.send_modify(|requests| *requests += 1);
    }
}

impl ComponentTransfer {
    pub(super) async fn run_exports(self: &Arc<Self>, state: &dyn KeyedState) {
        let progress = &self.exports;
        let me = self.cluster.member().unwrap_or_default();
        let mut requested = progress.requests.subscribe();

        loop {
            let (owners, _) = self.cluster.agreed_owners().await;
            let requests = *requested.borrow_and_update();
            if is_in_ring(&owners, &me) {
                progress.was_in_ring.store(true, Ordering::Relaxed);
            }

            if progress.was_in_ring.load(Ordering::Relaxed) && owners.shared().is_some() {
                let _running = progress.running.lock().await;
                self.importer.wait_until_idle().await;
                let export = StateExport {
                    transfer: self.clone(),
                    owners: owners.clone(),
                    failed_members: Arc::default(),
                };
                state.export(export).await;
            }
            progress.finished.send_replace(Some(FinishedExport {
                owners: owners.clone(),
                requests,
            }));

            tokio::select! {
                () = self.wait_for_ring_change(&owners) => {}
                _ = requested.changed() => {}
            }
        }
    }

    /// Whether this node has sent all state that it will send under the ring with this fingerprint.
    pub(super) fn has_exported(&self, ring: Option<u64>) -> bool {
        let owners = self.current_owners();
        let finished = self.exports.finished.borrow();
        let is_current = finished
            .as_ref()
            .is_some_and(|export| Arc::ptr_eq(&export.owners, &owners));

        self.exports.has_left.load(Ordering::Relaxed)
            || (is_current && ring == Some(owners.fingerprint()))
    }

    /// Runs the last export of a leaving node.
    pub(super) async fn finish_exports(&self) {
        let progress = &self.exports;
        progress.request();
        let requests = *progress.requests.borrow();
        let is_last = |export: &FinishedExport| {
            export.requests >= requests && Arc::ptr_eq(&export.owners, &self.current_owners())
        };

        let mut finished = progress.finished.subscribe();
        let last_export = finished.wait_for(|export| export.as_ref().is_some_and(is_last));
        if self.handler.get().is_some() && timeout(LEAVE_TIMEOUT, last_export).await.is_err() {
            self.failures.inc();
            tracing::warn!(
                component = %self.component,
                "failed to send all state to its new owners within {LEAVE_TIMEOUT:?}"
            );
        }
        progress.has_left.store(true, Ordering::Relaxed);
    }
}

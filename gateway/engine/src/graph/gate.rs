//! Keeps the lines of files and containers out of a configuration that was not meant for them.
//!
//! Each instance of a log reader has a [`ReloadGate`], which the engine controls, and forwards lines
//! only with a [`ReadPass`]. A configuration change that may remove targets gives the gate a new
//! [`ConfigRevision`]. The reader then renews the passes of the targets that stay, so the others
//! never reach the new components.
//!
//! ```text
//! engine: pause -> wait for batches in flight -> swap, new revision -> resume
//! reader:                                        `-> new target list -> renew passes
//! ```

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{RemovedReaders, TargetSupply, builder::RETENTION_MAX};
use crate::batch::GraphGeneration;

/// What a log reader reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderKind {
    /// Files, which a successor can take over while they are open.
    Files,
    /// Logs that a successor requests again from its position.
    Streams,
}

/// Identifies the configuration that selects a reader's targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConfigRevision {
    pub(super) number: u64,
    /// The revision in which the reader was added, or its suppliers last changed.
    pub(super) supply: u64,
}

impl ConfigRevision {
    /// Whether both belong to one reader, and the components that supply its targets are unchanged.
    pub fn has_same_supply(self, other: Self) -> bool {
        self.supply == other.supply
    }
}

/// Why an instance of a reader has left the graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderEnd {
    /// A configuration change gave it new arguments.
    Replaced,
    /// A configuration change removed it.
    Removed,
    /// Discovery removed its `foreach` item, so it reads its logs to their end.
    ItemRemoved,
}

/// How long a removed source keeps its files open for a successor, whose discovery may be pending.
pub const ADOPTION_TIMEOUT: Duration = RETENTION_MAX.saturating_add(Duration::from_secs(15));

/// Shows that a source may still take over the open files of a stopped one.
#[derive(Debug)]
pub(super) struct AdoptionToken {
    _receiver: watch::Receiver<()>,
}

/// The state that all gates of a process share.
#[derive(Debug, Default)]
pub(super) struct GateRegistry {
    /// Written during a swap, so that no reader sees a part of it.
    pub(super) swap: RwLock<()>,
    last_revision: AtomicU64,
    adoptions: watch::Sender<()>,
}

impl GateRegistry {
    pub(super) fn next_revision(&self) -> u64 {
        self.last_revision.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn adoption_token(&self) -> AdoptionToken {
        AdoptionToken {
            _receiver: self.adoptions.subscribe(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct GateState {
    pub(super) revision: ConfigRevision,
    pub(super) supply: TargetSupply,
    /// Until when a pending list may contain the targets of the previous configuration.
    pub(super) outdated_until: Option<Instant>,
    /// Set while it is unknown whether the reader's `foreach` item stays.
    pub(super) held_until: Option<Instant>,
    pub(super) predecessors: Option<Arc<RemovedReaders>>,
    pub(super) is_paused: bool,
    pub(super) end: Option<ReaderEnd>,
}

impl GateState {
    fn is_stopped(&self) -> bool {
        matches!(self.end, Some(ReaderEnd::Replaced | ReaderEnd::Removed))
    }

    fn active_hold(&self) -> Option<Instant> {
        self.held_until.filter(|until| Instant::now() < *until)
    }

    /// Whether lines that were selected in `revision` may be forwarded. `None` stands for any.
    fn admits(&self, revision: Option<ConfigRevision>) -> bool {
        !self.is_stopped()
            && self.active_hold().is_none()
            && revision.is_none_or(|revision| revision == self.revision)
    }
}

/// The engine's control over one instance of a log reader. That of any other component stays open.
#[derive(Debug)]
pub struct ReloadGate {
    registry: Arc<GateRegistry>,
    pub(super) state: watch::Sender<GateState>,
    /// Has one receiver for each batch in flight.
    pub(super) attempts: watch::Sender<()>,
    /// Held from the reader's start until it has taken over the open files that it needs.
    adoption: Mutex<Option<AdoptionToken>>,
    /// The last generation of the graph that had this instance of a source.
    generation: ArcSwapOption<GraphGeneration>,
}

impl ReloadGate {
    pub(super) fn new(registry: Arc<GateRegistry>) -> Self {
        Self {
            registry,
            state: watch::Sender::default(),
            attempts: watch::Sender::default(),
            adoption: Mutex::default(),
            generation: ArcSwapOption::empty(),
        }
    }

    pub(crate) fn generation(&self) -> Option<Arc<GraphGeneration>> {
        self.generation.load_full()
    }

    pub(super) fn set_generation(&self, generation: Option<Arc<GraphGeneration>>) {
        self.generation.store(generation);
    }

    /// Continues where the gate of the reader's previous instance is.
    pub(super) fn succeed(&self, previous: &Self, kind: ReaderKind) {
        let previous = previous.state.borrow().clone();
        self.state.send_modify(|state| {
            *state = GateState {
                is_paused: state.is_paused,
                ..previous
            };
        });
        self.expect_adoption(kind);
    }

    pub(super) fn expect_adoption(&self, kind: ReaderKind) {
        *self.adoption.lock() = (kind == ReaderKind::Files).then(|| self.registry.adoption_token());
    }

    pub(super) fn set_end(&self, end: ReaderEnd) {
        self.state.send_modify(|state| state.end = Some(end));
        *self.adoption.lock() = None;
    }

    fn read<T>(&self, read: impl FnOnce(&GateState) -> T) -> T {
        let _swap = self.registry.swap.read();
        read(&self.state.borrow())
    }

    /// The current revision.
    pub fn revision(&self) -> ConfigRevision {
        self.read(|state| state.revision)
    }

    /// Calls `read_targets` between two swaps, and returns the revision to which the targets belong.
    /// Returns `None` if a configuration change has stopped this instance.
    pub fn revision_of(&self, read_targets: impl FnOnce()) -> Option<ConfigRevision> {
        self.read(|state| {
            read_targets();
            (!state.is_stopped()).then_some(state.revision)
        })
    }

    /// Completes when the revision differs from `known`.
    pub async fn revised(&self, known: Option<ConfigRevision>) {
        self.wait_for(|state| Some(state.revision) != known).await;
    }

    /// Whether a discovery component with new arguments may still export its previous targets.
    pub fn has_outdated_targets(&self) -> bool {
        self.read(|state| state.outdated_until)
            .is_some_and(|until| Instant::now() < until)
    }

    /// The components that supply the reader's targets.
    pub fn supply(&self) -> TargetSupply {
        self.read(|state| state.supply.clone())
    }

    /// Why this instance has left the graph. `None` also at shutdown, and if a changed value
    /// replaced it.
    pub fn end(&self) -> Option<ReaderEnd> {
        self.read(|state| state.end)
    }

    /// Whether a configuration change has stopped this instance.
    pub fn is_stopped(&self) -> bool {
        self.read(GateState::is_stopped)
    }

    /// Waits until the readers of the same type that were removed when this one was added have
    /// stopped, and returns them.
    pub async fn predecessors(&self) -> Option<Arc<RemovedReaders>> {
        let predecessors = self.read(|state| state.predecessors.clone())?;
        predecessors.stopped().await;
        Some(predecessors)
    }

    /// Records that the reader has taken over all open files that it needs.
    pub fn end_adoption(&self) {
        let _swap = self.registry.swap.read();
        *self.adoption.lock() = None;
    }

    /// Completes when no reader in the process may take over open files any more.
    pub async fn adoptions_ended(&self) {
        self.registry.adoptions.closed().await;
    }

    /// Returns the pass of a reader whose targets cannot change with its configuration.
    pub fn pass(self: &Arc<Self>) -> ReadPass {
        ReadPass {
            gate: self.clone(),
            revision: watch::Sender::new(None),
        }
    }

    /// Returns the pass of a target that was selected in `revision`.
    pub fn pass_for(self: &Arc<Self>, revision: ConfigRevision) -> ReadPass {
        let pass = self.pass();
        pass.renew(revision);
        pass
    }

    /// The current revision, unless a configuration change is in progress.
    pub(crate) fn open_revision(&self) -> Option<ConfigRevision> {
        let state = self.state.borrow();
        (!state.is_paused && state.admits(None)).then_some(state.revision)
    }

    async fn wait_for(&self, condition: impl FnMut(&GateState) -> bool) {
        let mut states = self.state.subscribe();
        // `self` owns the sender, so the channel cannot close.
        let _ = states.wait_for(condition).await;
    }
}

/// The permission to forward the lines of one or more targets. All clones see a renewal.
#[derive(Clone, Debug)]
pub struct ReadPass {
    gate: Arc<ReloadGate>,
    /// `None` if it is valid in every revision.
    revision: watch::Sender<Option<ConfigRevision>>,
}

impl ReadPass {
    /// Confirms that the targets stay in `revision`.
    pub fn renew(&self, revision: ConfigRevision) {
        self.revision
            .send_if_modified(|own| own.replace(revision) != Some(revision));
    }

    /// Whether no line can pass, for longer than the pause of a configuration change.
    pub fn is_revoked(&self) -> bool {
        let revision = *self.revision.borrow();
        !self.gate.state.borrow().admits(revision)
    }

    /// Waits until a batch may be forwarded.
    pub async fn enter(&self) -> ReadAttempt {
        loop {
            let mut states = self.gate.state.subscribe();
            let mut renewals = self.revision.subscribe();
            if let Some(attempt) = self.try_enter().await {
                return attempt;
            }
            let hold = states.borrow().active_hold();
            if !self.is_revoked() {
                continue;
            }
            tokio::select! {
                _ = states.changed() => {}
                _ = renewals.changed() => {}
                () = sleep_until(hold.unwrap_or_else(Instant::now)), if hold.is_some() => {}
            }
        }
    }

    /// Like [`Self::enter`], but returns `None` if the pass is revoked.
    pub async fn try_enter(&self) -> Option<ReadAttempt> {
        loop {
            // Counted first, so that the engine either sees the attempt or has closed the gate.
            let in_flight = self.gate.attempts.subscribe();
            if let Some(revision) = self.gate.open_revision() {
                let own = *self.revision.borrow();
                return own
                    .is_none_or(|own| own == revision)
                    .then_some(ReadAttempt {
                        gate: self.gate.clone(),
                        revision,
                        _in_flight: in_flight,
                    });
            }
            drop(in_flight);
            if self.is_revoked() {
                return None;
            }
            self.gate.wait_for(|state| !state.is_paused).await;
        }
    }
}

/// One attempt to commit a batch. A configuration change waits for it, but only briefly.
#[derive(Debug)]
pub struct ReadAttempt {
    gate: Arc<ReloadGate>,
    revision: ConfigRevision,
    _in_flight: watch::Receiver<()>,
}

impl ReadAttempt {
    /// Runs `pipeline`, but never after a configuration change that may have removed its lines'
    /// target. Returns `None` in that case.
    pub async fn run<T>(&self, pipeline: impl Future<Output = T>) -> Option<T> {
        let revision = Some(self.revision);
        let mut pipeline = pin!(pipeline);
        let guarded = poll_fn(|context| {
            let _swap = self.gate.registry.swap.read();
            if !self.gate.state.borrow().admits(revision) {
                return Poll::Ready(None);
            }
            pipeline.as_mut().poll(context).map(Some)
        });
        tokio::select! {
            biased;
            result = guarded => result,
            () = self.gate.wait_for(|state| !state.admits(revision)) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn revision(number: u64) -> ConfigRevision {
        ConfigRevision { number, supply: 0 }
    }

    #[tokio::test]
    async fn only_renewed_passes_survive_a_new_revision() {
        let gate = Arc::new(ReloadGate::new(Arc::default()));
        let [stays, leaves] = [(); 2].map(|()| gate.pass_for(revision(0)));
        let mut waiting = Box::pin(stays.enter());
        gate.state.send_modify(|state| state.revision = revision(1));
        assert!((&mut waiting).now_or_never().is_none());

        stays.renew(revision(1));
        assert!(waiting.now_or_never().is_some());
        assert!(leaves.try_enter().await.is_none());
    }

    #[tokio::test]
    async fn blocked_batch_does_not_continue_after_a_new_revision() {
        let gate = Arc::new(ReloadGate::new(Arc::default()));
        let pass = gate.pass();
        let attempt = pass.enter().await;
        let (unblock, blocked) = tokio::sync::oneshot::channel();
        let mut pipeline = Box::pin(attempt.run(blocked));
        assert!((&mut pipeline).now_or_never().is_none());

        gate.state.send_modify(|state| state.revision = revision(1));
        unblock.send(()).unwrap();
        assert_eq!(pipeline.await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn hold_ends_by_itself() {
        let gate = Arc::new(ReloadGate::new(Arc::default()));
        let until = Instant::now() + Duration::from_secs(70);
        gate.state
            .send_modify(|state| state.held_until = Some(until));

        gate.pass().enter().await;
        assert_eq!(Instant::now(), until);
    }
}

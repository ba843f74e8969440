//! Runs readers for targets that every node can reach, such as container logs. Each target is read
//! by one node, and its position moves with it.
//!
//! ```text
//! targets -> sharding -> owned targets: one reader each, from the saved position
//!                     -> other targets: positions are handed off to their owners
//! ```

mod checkpoints;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Buf;
use engine::{
    cluster::{HandlerGuard, LoadMeter, RingKey},
    graph::{
        ComponentContext, ComponentError, ConfigRevision, ReadPass, ReaderEnd, StateKind,
        StatePublisher,
    },
};
use parking_lot::Mutex;
use support::sharding::{
    ClusteringBlock, Handoff, HandoffOutcome, Handoffs, ItemHandoff, LocalShard,
};
use support::targets::ListVersion;
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh64::xxh64;

use self::checkpoints::{CHECKPOINT_INTERVAL, PeerCheckpoints};
use super::{
    inheritance::InheritedPositions,
    positions::{PositionStore, TargetPosition},
    removal::{TargetRemoval, UnlistedAction, UnreadCounters, UnreadLog, item_interrupted},
};

/// Maximum number of targets per component. Each has a task and usually a connection.
const TARGETS_MAX: usize = 100_000;

/// How long to wait for a position handoff after a cluster change. The previous owner notices the
/// change within two seconds and retries the handoff for five.
const HANDOFF_WAIT: Duration = Duration::from_secs(10);

/// After a crash, the new owner rereads at least this period before the change. The crashed node may
/// not have delivered those lines, and may never return.
const CRASH_OVERLAP: Duration = Duration::from_secs(60);

/// Number of removed targets whose positions are retained, in case discovery lost them temporarily.
const REMOVED_MAX: usize = 10_000;

/// A kind of target. A position consists of `N` numbers, the first of which is a Unix time in
/// nanoseconds.
pub(super) trait ReaderFactory<const N: usize>: Send + Sync + 'static {
    /// The names of a position's numbers.
    const NAMES: [&'static str; N];

    /// One target.
    type Target: Clone + PartialEq + Send + Sync + 'static;

    /// The reader of one target.
    type Reader: TargetReader;

    /// Creates a reader that resumes at `position` with the previous reader's state, reports
    /// its load, and forwards with `pass`.
    fn reader(
        self: &Arc<Self>,
        target: &Self::Target,
        position: TargetPosition<N>,
        rest: Option<<Self::Reader as TargetReader>::ReusableState>,
        load: LoadMeter,
        pass: ReadPass,
    ) -> Self::Reader;

    /// Whether a target that no node has read is read from its end.
    fn skips_history(&self) -> bool {
        false
    }
}

/// Reads one target.
pub(super) trait TargetReader: Send + 'static {
    /// State that the target's next reader can reuse, such as a connection.
    type ReusableState: Send + 'static;

    /// Reads until the target is exhausted, or up to its removal. The future is dropped to stop it.
    fn follow(&mut self, removal: &TargetRemoval) -> impl Future<Output = ()> + Send;

    /// What the stopped reader has left unread.
    fn unread(&self) -> UnreadLog {
        UnreadLog::default()
    }

    /// Returns the reusable state of a stopped reader.
    fn rest(self) -> Option<Self::ReusableState>;
}

/// State that is kept across reloads.
pub(super) struct ReaderState<S: ReaderFactory<N>, const N: usize> {
    positions: OnceLock<Arc<PositionStore<N>>>,
    /// The reusable state of stopped readers.
    reusable: Mutex<HashMap<u64, <S::Reader as TargetReader>::ReusableState>>,
    /// The removed targets that the previous instance was reading to their end.
    finishing: Mutex<Vec<InterruptedReader<S::Target>>>,
    /// The last known owner of each target.
    seen: Mutex<HashMap<u64, TargetOwnership>>,
    /// The time of the last ownership change.
    since: Mutex<Instant>,
    handoffs: Arc<Handoffs>,
    checkpoints: Arc<PeerCheckpoints<N>>,
}

/// Which node reads a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetOwnership {
    Mine,
    /// Another node.
    Others,
}

impl<S: ReaderFactory<N>, const N: usize> Default for ReaderState<S, N> {
    fn default() -> Self {
        Self {
            positions: OnceLock::new(),
            reusable: Mutex::default(),
            finishing: Mutex::default(),
            seen: Mutex::default(),
            since: Mutex::new(Instant::now()),
            handoffs: Arc::default(),
            checkpoints: Arc::default(),
        }
    }
}

impl<S: ReaderFactory<N>, const N: usize> ReaderState<S, N> {
    /// Discards the readers' reusable state after a configuration change that invalidates it.
    pub(super) fn clear_reusable_state(&self) {
        self.reusable.lock().clear();
    }

    /// Ends the removed targets after a configuration change that may select other ones.
    pub(super) fn stop_finishing(&self, ctx: &ComponentContext) {
        for InterruptedReader { reader, unread, .. } in self.finishing.lock().drain(..) {
            UnreadCounters::new(ctx).report(&unread, &reader.removal, true);
        }
    }
}

/// Controls the task of a reader.
struct RunningReader<T> {
    target: T,
    stop: CancellationToken,
    removal: Arc<TargetRemoval>,
    /// The last configuration that is known to select the target.
    revision: ConfigRevision,
    pass: ReadPass,
}

impl<T> RunningReader<T> {
    fn confirm(&mut self, revision: ConfigRevision) {
        self.revision = revision;
        self.pass.renew(revision);
    }
}

/// The reader of a removed target, which has stopped because its component got new arguments.
struct InterruptedReader<T> {
    number: u64,
    reader: RunningReader<T>,
    unread: UnreadLog,
}

/// The readers of a component.
pub(super) struct ReaderManager<S: ReaderFactory<N>, const N: usize> {
    ctx: ComponentContext,
    source: Arc<S>,
    state: Arc<ReaderState<S, N>>,
    positions: Arc<PositionStore<N>>,
    inherited: Arc<InheritedPositions<N>>,
    unread: UnreadCounters,
    shard: LocalShard,
    version: ListVersion,
    targets: HashMap<u64, (RingKey, S::Target)>,
    /// The targets that this node owns.
    owned: HashSet<u64>,
    running: HashMap<u64, RunningReader<S::Target>>,
    tasks: JoinSet<(u64, S::Reader)>,
    /// Handoffs in flight.
    leaving: JoinSet<(u64, HandoffOutcome)>,
    next_checkpoint: Instant,
    is_ending: bool,
    states: StatePublisher,
    _handlers: Option<[HandlerGuard; 2]>,
}

impl<S: ReaderFactory<N>, const N: usize> ReaderManager<S, N> {
    /// Creates an empty set of readers.
    ///
    /// # Errors
    /// Fails if the positions cannot be loaded from the WAL.
    pub(super) async fn new(
        ctx: &ComponentContext,
        source: Arc<S>,
        state: Arc<ReaderState<S, N>>,
        clustering: Option<&ClusteringBlock>,
    ) -> Result<Self, ComponentError> {
        let services = ctx.services();
        let positions = match state.positions.get() {
            Some(positions) => positions.clone(),
            None => {
                let opened = PositionStore::open(services, ctx.id(), S::NAMES).await?;
                state.positions.get_or_init(|| Arc::new(opened)).clone()
            }
        };

        let inherited = InheritedPositions::load(ctx, S::NAMES).await;

        let clustering = clustering.filter(|clustering| clustering.enabled);
        let handlers = clustering.map(|_| {
            let cluster = services.cluster();
            [
                cluster.serve(ctx.id(), state.handoffs.clone()),
                cluster.serve(ctx.id(), state.checkpoints.clone()),
            ]
        });

        Ok(Self {
            ctx: ctx.clone(),
            source,
            positions,
            inherited,
            unread: UnreadCounters::new(ctx),
            version: ListVersion::of_instance(ctx),
            shard: LocalShard::new(ctx, clustering),
            state,
            targets: HashMap::new(),
            owned: HashSet::new(),
            running: HashMap::new(),
            tasks: JoinSet::new(),
            leaving: JoinSet::new(),
            next_checkpoint: Instant::now(),
            is_ending: false,
            states: ctx.states().publisher(),
            _handlers: handlers,
        })
    }

    pub(super) fn source(&self) -> Arc<S> {
        self.source.clone()
    }

    /// Replaces the targets. Each name must be the same on all nodes. If discovery is pending, the
    /// missing targets keep their positions.
    pub(super) async fn set(
        &mut self,
        targets: Vec<(String, S::Target)>,
        is_discovery_pending: bool,
        version: ListVersion,
    ) {
        self.version = version;
        self.states.replace(Vec::new());
        if targets.is_empty() {
            self.states.set("", StateKind::NoMatch, "has no targets");
        }
        if targets.len() > TARGETS_MAX {
            self.states.set(
                "",
                StateKind::Failed,
                format_args!("skipping the targets above the limit of {TARGETS_MAX}"),
            );
            tracing::error!(
                component = %self.ctx.id(),
                limit = TARGETS_MAX,
                "too many targets; skipping those above the limit"
            );
        }
        let targets = targets.into_iter().take(TARGETS_MAX);
        let targets = targets.map(|(name, target)| {
            let number = xxh64(name.as_bytes(), 0).max(1);
            (number, (self.ring_key(&name), target))
        });
        self.targets = targets.collect();
        self.resume_finishing();
        let targets = &self.targets;
        self.state
            .seen
            .lock()
            .retain(|number, _| targets.contains_key(number));
        self.state
            .reusable
            .lock()
            .retain(|number, _| targets.contains_key(number));
        let is_in_use =
            |number| targets.contains_key(&number) || self.running.contains_key(&number);
        self.state.checkpoints.retain(is_in_use);
        let undiscovered_max = if is_discovery_pending { TARGETS_MAX } else { 0 };
        self.positions
            .retain_latest(REMOVED_MAX + undiscovered_max, is_in_use);
        let keys = (!is_discovery_pending).then(|| targets.keys().copied().collect());
        self.positions.set_targets(keys);
        self.settle().await;
    }

    /// Continues the removed targets of the previous instance, unless their suppliers have changed.
    fn resume_finishing(&mut self) {
        let finishing = std::mem::take(&mut *self.state.finishing.lock());
        for InterruptedReader {
            number,
            reader,
            unread,
        } in finishing
        {
            if self.targets.contains_key(&number) {
                continue;
            }
            if reader.removal.action(reader.revision, self.version) == UnlistedAction::Finish {
                let key = self.ring_key(&number.to_string());
                self.spawn_reader(number, key, reader.target, reader.removal);
            } else {
                self.unread.report(&unread, &reader.removal, true);
            }
        }
    }

    fn ring_key(&self, name: &str) -> RingKey {
        RingKey::from_identity(format!("{}\n{name}", self.ctx.id()).as_bytes())
    }

    /// Reads until cancelled.
    ///
    /// # Errors
    /// Fails if a reader panics.
    pub(super) async fn run(mut self, stop: &CancellationToken) -> Result<(), ComponentError> {
        tokio::select! {
            () = stop.cancelled() => {}
            failed = self.work() => return Err(failed.into()),
        }
        self.end().await;
        Ok(())
    }

    /// Supervises the readers until one fails, and returns its error. It may be cancelled if
    /// [`ReaderManager::set`] or [`ReaderManager::end`] is called next.
    pub(super) async fn work(&mut self) -> String {
        loop {
            tokio::select! {
                () = self.shard.changed() => {
                    *self.state.since.lock() = Instant::now();
                    self.settle().await;
                }
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(ended) => self.ended(ended),
                    Err(error) => return format!("a reader failed: {error}"),
                },
                Some(left) = self.leaving.join_next() => self.left(left),
                () = sleep_until(self.next_checkpoint), if self.shard.has_others() => {
                    self.send_checkpoint();
                }
            }
        }
    }

    fn send_checkpoint(&mut self) {
        self.next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;

        let position_of =
            |number: &u64| Some((*number, self.positions.for_key(*number).ok()?.get()?));
        let body = checkpoints::encode_positions(self.running.keys().filter_map(position_of));
        let cluster = self.ctx.services().cluster().clone();
        engine::task::spawn(checkpoints::send_to_peers::<N>(
            cluster,
            self.ctx.id().clone(),
            body,
        ));
    }

    /// Stops all readers and waits for the handoffs in flight.
    pub(super) async fn end(mut self) {
        // Prevent restarts.
        self.owned.clear();
        if self.ctx.reload_gate().end() == Some(ReaderEnd::ItemRemoved) {
            self.finish_all().await;
        }
        self.is_ending = true;
        for reader in self.running.values() {
            reader.stop.cancel();
        }
        while let Some(ended) = self.tasks.join_next().await {
            // A reader that panicked has no state to keep.
            ended.into_iter().for_each(|ended| self.ended(ended));
        }
        while let Some(left) = self.leaving.join_next().await {
            self.left(left);
        }
        self.shard.release_claim().await;
    }

    /// Reads all logs up to now, because discovery has removed the component's `foreach` item.
    async fn finish_all(&mut self) {
        self.targets.clear();
        for reader in self.running.values() {
            reader.removal.start();
        }
        let ctx = self.ctx.clone();
        loop {
            let ended = tokio::select! {
                ended = self.tasks.join_next() => ended,
                () = item_interrupted(&ctx) => None,
            };
            let Some(ended) = ended else {
                return;
            };
            ended.into_iter().for_each(|ended| self.ended(ended));
        }
    }

    /// Stops the readers whose target changed or moved, and starts the missing ones.
    async fn settle(&mut self) {
        let numbers: Vec<u64> = self.targets.keys().copied().collect();
        let keys: Vec<RingKey> = numbers
            .iter()
            .map(|number| self.targets[number].0)
            .collect();
        let owned = self.shard.acquire(&keys).await;
        let mine = numbers.iter().zip(owned).filter(|(_, owned)| *owned);
        self.owned = mine.map(|(number, _)| *number).collect();

        let version = self.version;
        for (number, reader) in &mut self.running {
            match self.targets.get(number) {
                None => match reader.removal.action(reader.revision, version) {
                    UnlistedAction::Finish => {
                        reader.confirm(version.revision);
                        reader.removal.start();
                    }
                    UnlistedAction::Pause => {}
                    UnlistedAction::Stop => reader.stop.cancel(),
                },
                Some((_, target)) if *target == reader.target && self.owned.contains(number) => {
                    reader.confirm(version.revision);
                }
                Some(_) => reader.stop.cancel(),
            }
        }

        for number in numbers {
            if self.running.contains_key(&number) {
                continue;
            }
            if self.owned.contains(&number) {
                self.start(number);
            } else if self.shard.is_active_elsewhere(self.targets[&number].0) {
                self.state
                    .seen
                    .lock()
                    .insert(number, TargetOwnership::Others);
            }
        }
    }

    fn start(&mut self, number: u64) {
        let (key, target) = self.targets[&number].clone();
        self.spawn_reader(number, key, target, Arc::default());
    }

    fn spawn_reader(
        &mut self,
        number: u64,
        key: RingKey,
        target: S::Target,
        removal: Arc<TargetRemoval>,
    ) {
        let seen = self.state.seen.lock().get(&number).copied();
        let position = match self.positions.for_key(number) {
            Ok(position) => position,
            Err(error) => {
                let id = self.ctx.id();
                tracing::error!(component = %id, "skipping target because its position cannot be loaded: {error}");
                self.states.set(
                    "position",
                    StateKind::Failed,
                    format_args!(
                        "skipping a target because its position cannot be loaded: {error}"
                    ),
                );
                return;
            }
        };
        self.inherited.apply(number, &position);
        let rest = self.state.reusable.lock().remove(&number);
        let load = self.shard.workload().load_meter(key);
        let revision = self.version.revision;
        let pass = self.ctx.reload_gate().pass_for(revision);
        let mut reader = self
            .source
            .reader(&target, position.clone(), rest, load, pass.clone());

        let may_be_known = match seen {
            Some(TargetOwnership::Mine) => false,
            // This holds even if no other node is left.
            Some(TargetOwnership::Others) => true,
            None => self.shard.has_others() && !removal.has_started(),
        };
        let handoff = may_be_known.then(|| PositionHandoff {
            number,
            position,
            handoffs: self.state.handoffs.clone(),
            since: *self.state.since.lock(),
            checkpoint: self.state.checkpoints.get(number),
            skips_history: self.source.skips_history(),
            was_read: seen == Some(TargetOwnership::Others),
        });

        let stop = CancellationToken::new();
        let running = RunningReader {
            target,
            stop: stop.clone(),
            removal: removal.clone(),
            revision,
            pass,
        };
        self.running.insert(number, running);
        let state = self.state.clone();
        self.tasks.spawn(async move {
            let read = async {
                if let Some(handoff) = handoff {
                    handoff.take().await;
                }
                state.seen.lock().insert(number, TargetOwnership::Mine);
                reader.follow(&removal).await;
                // Keep the task alive while the target exists, so that it is not read again.
                removal.started().await;
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = removal.timed_out() => {}
                () = read => {}
            }
            (number, reader)
        });
    }

    /// Keeps a stopped reader's state, or hands its position off to the new owner.
    fn ended(&mut self, (number, reader): (u64, S::Reader)) {
        if let Some(running) = self.running.remove(&number) {
            self.account_for(number, running, reader.unread());
        }
        let rest = reader.rest();
        let Some((key, _)) = self.targets.get(&number) else {
            return;
        };
        if self.shard.other_owner(*key).is_none() {
            self.state
                .reusable
                .lock()
                .extend(rest.map(|rest| (number, rest)));
            if self.owned.contains(&number) {
                self.start(number);
            }
            return;
        }
        self.state
            .seen
            .lock()
            .insert(number, TargetOwnership::Others);
        let Ok(position) = self.positions.for_key(number) else {
            return;
        };

        let handoffs = self.state.handoffs.clone();
        let wal = self.ctx.services().wal().clone();
        let position_message = async move {
            // Entries may be in flight. An empty commit waits for them, even if it fails.
            let _ = wal.commit(Vec::new()).await;
            adopt_position(&position, handoffs.take(number));
            let numbers = position.get().unwrap_or([0; N]);
            let text: Vec<u8> = numbers.into_iter().flat_map(u64::to_be_bytes).collect();
            Some(ItemHandoff::position(number, text.into()))
        };
        let left = self.shard.hand_off(*key, position_message);
        self.leaving.spawn(async move { (number, left.await) });
    }

    /// Counts what a stopped reader has left unread, unless another one continues its target.
    fn account_for(&self, number: u64, reader: RunningReader<S::Target>, unread: UnreadLog) {
        let end = self.ctx.reload_gate().end();
        let is_removed = end == Some(ReaderEnd::Removed);
        if !is_removed && self.targets.contains_key(&number) {
            return;
        }
        if self.is_ending
            && reader.removal.has_started()
            && matches!(end, None | Some(ReaderEnd::Replaced))
            && self.ctx.services().shutdown().limits().is_none()
        {
            let interrupted = InterruptedReader {
                number,
                reader,
                unread,
            };
            return self.state.finishing.lock().push(interrupted);
        }
        let is_reconfigured = is_removed || reader.revision != self.version.revision;
        self.unread
            .report(&unread, &reader.removal, is_reconfigured);
    }

    /// Deletes a position once another node has accepted it.
    fn left(&self, left: Result<(u64, HandoffOutcome), JoinError>) {
        match left {
            Ok((number, HandoffOutcome::Taken)) if !self.running.contains_key(&number) => {
                self.positions.remove(number);
            }
            Ok((_, HandoffOutcome::Lost)) => {
                tracing::warn!(
                    component = %self.ctx.id(),
                    "failed to hand off a target's read position; its new owner resumes from \
                     an earlier one, and sends some lines again"
                );
            }
            _ => {}
        }
    }
}

/// Waits for the position of a target that another node may have read.
struct PositionHandoff<const N: usize> {
    number: u64,
    position: TargetPosition<N>,
    handoffs: Arc<Handoffs>,
    /// The time of the last ownership change.
    since: Instant,
    /// Whether this node saw another node own the target.
    was_read: bool,
    /// The last position that an owner sent while it was reading.
    checkpoint: Option<[u64; N]>,
    skips_history: bool,
}

impl<const N: usize> PositionHandoff<N> {
    /// Moves the position forward to the one that the previous owner hands off, or else to one that
    /// the previous owner is known to have reached.
    async fn take(self) {
        let received = self
            .handoffs
            .wait_for(self.number, self.since + HANDOFF_WAIT);
        let received = received.await;
        let is_silent = received.is_none();
        adopt_position(&self.position, received);
        if !is_silent || !(self.was_read || self.checkpoint.is_some()) {
            return;
        }

        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let overlap_start = now
            .unwrap_or_default()
            .saturating_sub(self.since.elapsed() + CRASH_OVERLAP);
        let overlap_start = u64::try_from(overlap_start.as_nanos()).unwrap_or_default();
        let at_time = |time| std::array::from_fn(|index| if index == 0 { time } else { 0 });

        let local = self.position.get();
        let resume = match self.checkpoint {
            Some(checkpoint) if checkpoint[0] < overlap_start => checkpoint,
            Some(_) => at_time(overlap_start),
            None if self.skips_history && local.is_none() => at_time(overlap_start),
            None => at_time(0),
        };
        if local.is_none_or(|local| local[0] < resume[0]) {
            self.position.set(resume);
        }
    }
}

/// Adopts a handed-off position if it is later than the local one.
fn adopt_position<const N: usize>(position: &TargetPosition<N>, received: Option<Handoff>) {
    let Some(mut text) = received.map(|received| received.text) else {
        return;
    };
    let mut numbers = [0; N];
    for number in &mut numbers {
        // Ignore handoffs in the format of another version.
        let Ok(read) = text.try_get_u64() else {
            return;
        };
        *number = read;
    }
    if numbers[0] > position.get().map_or(0, |numbers| numbers[0]) {
        position.set(numbers);
    }
}

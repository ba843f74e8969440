//! Scrape loops. Each target is scraped at its own offset in the interval, by the node that owns
//! it.

mod scrape_loop;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    cluster::{OwnershipLease, RingKey, Workload},
    graph::{ComponentContext, ComponentError, StateKind, StatePublisher, catch_panic},
};
use futures::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh64::xxh64;

use self::scrape_loop::{ScrapeLoop, TargetSchedule};
use super::{remote_instances::RemoteInstances, status::TargetStatuses, target::ResolvedTarget};
use crate::{
    clock,
    sharding::{ClusteringBlock, HandoffOutcome, ItemHandoff, ItemKeys, LocalShard},
};

/// The component-specific part of scraping.
pub trait Scraper: Send + Sync + 'static {
    /// Per-target state that is kept between scrapes and across reloads.
    type Memory: Send + 'static;

    /// Creates the state of a new loop. The second value is the previous loop's state, if it cannot
    /// be reused.
    fn begin(
        &self,
        target: &ResolvedTarget,
        left: Option<Self::Memory>,
    ) -> (Self::Memory, Option<Self::Memory>);

    /// How much longer a new target waits for its first scrape.
    fn initial_offset(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether each target is scraped once more when the process shuts down.
    fn scrapes_on_shutdown(&self) -> bool {
        false
    }

    /// Scrapes a target. `time` is in Unix milliseconds. The future is dropped when the component
    /// stops or the target is removed.
    fn scrape(
        &self,
        target: &ResolvedTarget,
        memory: &mut Self::Memory,
        time: i64,
    ) -> impl Future<Output = Result<(), ComponentError>> + Send;

    /// Completes a successful scrape that lasted `duration`, and can still fail it. Like
    /// [`Scraper::forward`], it uses the latest outputs and is never aborted.
    fn complete(
        &self,
        _target: &ResolvedTarget,
        _key: RingKey,
        _memory: &mut Self::Memory,
        _duration: Duration,
        _stop: &CancellationToken,
    ) -> impl Future<Output = Result<(), ComponentError>> + Send {
        async { Ok(()) }
    }

    /// Forwards the scrape result and returns its size in bytes. This node owns the target by `key`.
    fn forward(
        &self,
        target: &ResolvedTarget,
        key: RingKey,
        memory: &mut Self::Memory,
        stop: &CancellationToken,
    ) -> impl Future<Output = u64> + Send;

    /// Adopts any state that the target's previous owner has handed over.
    fn inherit(&self, _target: u64, _memory: &mut Self::Memory) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Whether a new owner should make up for the scrape that was due at this time, in Unix
    /// milliseconds. Never true by default, because a repeated profile would be counted twice.
    fn needs_catch_up(&self, _memory: &Self::Memory, _due: i64) -> bool {
        false
    }

    /// Builds the handover request for the target's next owner.
    fn hand_off(
        &self,
        _target: u64,
        _memory: Self::Memory,
    ) -> impl Future<Output = Option<ItemHandoff>> + Send {
        std::future::ready(None)
    }

    /// Finalizes the state of removed targets.
    fn end(
        &self,
        gone: Vec<Self::Memory>,
        stop: &CancellationToken,
    ) -> impl Future<Output = ()> + Send;

    /// Reports the number of active targets.
    fn count(&self, targets: i64);
}

/// Target state that is kept across reloads, by target hash.
#[derive(Debug)]
pub struct ScrapePool<M> {
    memories: Mutex<HashMap<u64, M>>,
    /// The targets that another node owns, or that have moved here and await their first scrape.
    catch_up_candidates: Mutex<HashSet<u64>>,
    remote_instances: Mutex<RemoteInstances>,
    /// When the component started scraping, in Unix milliseconds.
    pub since: i64,
}

impl<M> Default for ScrapePool<M> {
    fn default() -> Self {
        Self {
            memories: Mutex::default(),
            catch_up_candidates: Mutex::default(),
            remote_instances: Mutex::default(),
            since: clock::milliseconds(),
        }
    }
}

impl<M> ScrapePool<M> {
    fn with<T>(&self, action: impl FnOnce(&mut HashMap<u64, M>) -> T) -> T {
        let mut memories = self.memories.lock();
        action(&mut memories)
    }
}

/// Targets, each with its scraper.
pub type Plan<W> = Vec<(ResolvedTarget, Arc<W>)>;

/// Whether two plans have the same targets and scrapers.
pub fn is_same_plan<W>(last: &Plan<W>, next: &Plan<W>) -> bool {
    let mut pairs = last.iter().zip(next);
    last.len() == next.len()
        && pairs.all(|(last, next)| last.0 == next.0 && Arc::ptr_eq(&last.1, &next.1))
}

/// Scrapes the targets of a changing plan until `stop` is cancelled. Loops of unchanged targets
/// keep running. `common` finalizes and counts targets, which is the same for all scrapers.
pub async fn follow<W: Scraper>(
    common: watch::Receiver<Arc<W>>,
    mut plans: watch::Receiver<Plan<W>>,
    ctx: &ComponentContext,
    statuses: Arc<TargetStatuses>,
    pool: Arc<ScrapePool<W::Memory>>,
    clustering: Option<&ClusteringBlock>,
    stop: CancellationToken,
) {
    let shard = LocalShard::new(ctx, clustering);
    let mut loops = ScrapeLoops {
        states: ctx.states().publisher(),
        ctx: ctx.clone(),
        seed: xxh64(&shard.seed(), 0),
        common,
        workload: shard.workload(),
        shard,
        lease: OwnershipLease::default(),
        last_move: None,
        statuses,
        pool,
        stop: stop.clone(),
        wanted: HashMap::new(),
        running: HashMap::new(),
        tasks: JoinSet::new(),
        leaving: JoinSet::new(),
    };

    let mut stand_in_keys = ctx.services().cluster().stand_in_keys();
    let plan = plans.borrow_and_update().clone();
    let mut gone = loops.apply_plan(plan).await;
    gone.extend(loops.left_over());
    loops.common().end(gone, &stop).await;

    loop {
        let gone = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = loops.shard.changed() => loops.reconcile(ChangeCause::Ring).await,
            Ok(()) = stand_in_keys.changed() => loops.reconcile(ChangeCause::Targets).await,
            Ok(()) = plans.changed() => {
                let plan = plans.borrow_and_update().clone();
                loops.apply_plan(plan).await
            }
            Some(ended) = loops.tasks.join_next() => loops.restart(ended),
            Some(_) = loops.leaving.join_next() => continue,
        };
        loops.common().end(gone, &stop).await;
    }

    while let Some(ended) = loops.tasks.join_next().await {
        if let Some(ended) = loops.ended(ended) {
            loops.keep(ended.hash, ended.memory);
        }
    }
    while loops.leaving.join_next().await.is_some() {}
    loops.shard.release_claim().await;
}

/// The scrape loops of the targets that this node owns.
struct ScrapeLoops<W: Scraper> {
    states: StatePublisher,
    ctx: ComponentContext,
    common: watch::Receiver<Arc<W>>,
    workload: Workload,
    shard: LocalShard,
    /// The lease on the ownership by which the loops were started.
    lease: OwnershipLease,
    /// Completes once new samples wait for the previous owners of the targets that last moved here.
    last_move: Option<Shared<BoxFuture<'static, ()>>>,
    statuses: Arc<TargetStatuses>,
    pool: Arc<ScrapePool<W::Memory>>,
    stop: CancellationToken,
    seed: u64,
    /// All configured targets, by hash.
    wanted: HashMap<u64, PlannedTarget<W>>,
    running: HashMap<u64, RunningTarget<W>>,
    tasks: JoinSet<EndedLoop<W::Memory>>,
    /// Handovers in progress.
    leaving: JoinSet<()>,
}

#[derive(Clone, Copy, PartialEq)]
enum ChangeCause {
    /// Its handover keeps samples in order.
    Ring,
    /// The targets, or those for which this node stands in.
    Targets,
}

struct PlannedTarget<W> {
    target: ResolvedTarget,
    work: Arc<W>,
    keys: ItemKeys,
    instance: Option<u64>,
    /// The key on the current ring.
    key: RingKey,
    /// Whether this node owns the target.
    is_owned: bool,
}

struct EndedLoop<M> {
    hash: u64,
    memory: M,
    schedule: TargetSchedule,
}

struct RunningTarget<W> {
    target: ResolvedTarget,
    key: RingKey,
    work: watch::Sender<Arc<W>>,
    aborted: CancellationToken,
    released: CancellationToken,
    /// Set on release. It makes the next owner wait until the last scrape is in the WAL.
    lease: Option<OwnershipLease>,
    /// The hash of the target that continues its series, which is its own unless it was replaced.
    successor: u64,
}

impl<W> RunningTarget<W> {
    /// Whether the running loop matches the desired target.
    fn is(&self, wanted: &PlannedTarget<W>) -> bool {
        wanted.is_owned
            && self.key == wanted.key
            && Arc::ptr_eq(&self.work.borrow(), &wanted.work)
            && self.target == wanted.target
    }
}

impl<W: Scraper> ScrapeLoops<W> {
    fn common(&self) -> Arc<W> {
        self.common.borrow().clone()
    }

    /// Applies a new plan. Returns the state that is no longer needed.
    async fn apply_plan(&mut self, plan: Plan<W>) -> Vec<W::Memory> {
        if plan.is_empty() {
            self.states
                .set("", StateKind::NoMatch, "has no targets to scrape");
        } else {
            self.states.remove("");
        }

        let targets = plan.iter().map(|(target, _)| target.clone()).collect();
        let wanted = plan.into_iter().map(|(target, work)| {
            let hash = target.hash();
            let known = self.wanted.get(&hash);
            let keys = known.map_or_else(|| target.keys(self.ctx.id()), |known| known.keys);
            let wanted = PlannedTarget {
                keys: ItemKeys {
                    zone: target.zone,
                    ..keys
                },
                instance: target.instance_hash(),
                key: keys.key,
                is_owned: known.is_some_and(|known| known.is_owned),
                target,
                work,
            };
            (hash, wanted)
        });
        self.wanted = wanted.collect();
        self.statuses
            .set(targets, |hash| self.wanted.contains_key(hash));
        self.reconcile(ChangeCause::Targets).await
    }

    /// Updates the owners of the targets, and returns the lease on the previous ownership.
    async fn assign_targets(&mut self, cause: ChangeCause) -> OwnershipLease {
        let keys: Vec<_> = self.wanted.values().map(|wanted| wanted.keys).collect();
        let (assigned, lease) = self.shard.acquire_with_lease(&keys).await;

        let cluster = self.ctx.services().cluster();
        let mut remote = self.pool.remote_instances.lock();
        let mut has_moved = false;
        for (wanted, assigned) in self.wanted.values_mut().zip(assigned) {
            let is_owned = assigned.is_owned || wanted.target.is_host_local();
            if is_owned && !wanted.is_owned {
                has_moved |= wanted.instance.is_some_and(|it| remote.contains(it))
                    || cluster.has_stand_in(assigned.key);
            }
            wanted.key = assigned.key;
            wanted.is_owned = is_owned;
        }
        if has_moved && cause == ChangeCause::Targets {
            self.last_move = Some(cluster.record_target_move().boxed().shared());
        }
        if self.shard.has_others() {
            let targets = self.wanted.values();
            remote.update(targets.filter_map(|it| Some((it.instance?, it.is_owned))));
        }

        let (host_local, sharded): (Vec<_>, Vec<_>) = self
            .wanted
            .values()
            .partition(|it| it.target.is_host_local());
        self.shard.record_targets(
            sharded.iter().map(|it| (it.key, it.target.zone)),
            host_local.iter().map(|it| it.key),
        );
        std::mem::replace(&mut self.lease, lease)
    }

    /// Finds the target that has replaced each removed one at another URL. If another node owns it,
    /// staleness markers from this node would end its series.
    fn find_successors(&mut self) {
        let mut by_labels = None;
        for (hash, running) in &mut self.running {
            running.successor = *hash;
            if !self.wanted.contains_key(hash) {
                let by_labels: &HashMap<_, _> = by_labels.get_or_insert_with(|| {
                    let remote = self.wanted.iter().filter(|(_, it)| !it.is_owned);
                    remote
                        .map(|(hash, it)| {
                            ((it.target.job.clone(), it.target.labels.clone()), *hash)
                        })
                        .collect::<HashMap<_, _>>()
                });
                let ResolvedTarget { job, labels, .. } = running.target.clone();
                running.successor = by_labels.get(&(job, labels)).copied().unwrap_or(*hash);
            }
        }
    }

    /// Starts loops for owned targets and cancels the rest. Returns the state that is no longer
    /// needed.
    async fn reconcile(&mut self, cause: ChangeCause) -> Vec<W::Memory> {
        let previous = self.assign_targets(cause).await;
        self.find_successors();

        let others = self.wanted.iter().filter(|(_, wanted)| !wanted.is_owned);
        let others = others.filter_map(|(hash, it)| Some((*hash, self.shard.other_owner(it.key)?)));
        let others: HashMap<u64, String> = others.collect();
        {
            let mut candidates = self.pool.catch_up_candidates.lock();
            candidates.retain(|hash| self.wanted.contains_key(hash));
            candidates.extend(others.keys());
        }
        self.statuses.set_elsewhere(others);

        let is_replaced = self
            .ctx
            .services()
            .cluster()
            .may_be_replaced_since(Instant::now());
        for (hash, running) in &mut self.running {
            let wanted = self.wanted.get(hash);
            if !wanted.is_some_and(|wanted| running.is(wanted)) {
                running.released.cancel();
                running.lease.get_or_insert_with(|| previous.clone());
                match wanted {
                    // The majority scrapes this target already. A request that was lost in the
                    // partition would delay the handover on all nodes until its timeout.
                    Some(wanted) if is_replaced && !wanted.is_owned => running.aborted.cancel(),
                    Some(wanted) => drop(running.work.send_replace(wanted.work.clone())),
                    // Late staleness markers could end the series of a successor with the same labels.
                    None => running.aborted.cancel(),
                }
            }
        }

        let due = self.wanted.iter().filter(|(_, wanted)| wanted.is_owned);
        let due = due.map(|(hash, _)| *hash);
        let due: Vec<u64> = due
            .filter(|hash| !self.running.contains_key(hash))
            .collect();
        let gone = due.into_iter().filter_map(|hash| self.start(hash, None));
        let gone = gone.collect();
        self.common().count(self.running.len() as i64);
        gone
    }

    /// Handles a finished loop. It is restarted if its target was re-added during the last scrape
    /// or its settings changed, or if it panicked.
    fn restart(&mut self, ended: Result<EndedLoop<W::Memory>, JoinError>) -> Vec<W::Memory> {
        let gone = match self.ended(ended) {
            Some(EndedLoop {
                hash,
                memory,
                schedule,
            }) if self.wanted.contains_key(&hash) => {
                self.keep(hash, memory);
                let is_owned = self.wanted[&hash].is_owned;
                is_owned.then(|| self.start(hash, Some(schedule))).flatten()
            }
            ended => ended.map(|ended| ended.memory),
        };
        self.common().count(self.running.len() as i64);
        gone.into_iter().collect()
    }

    fn start(&mut self, hash: u64, schedule: Option<TargetSchedule>) -> Option<W::Memory> {
        let PlannedTarget {
            target, work, key, ..
        } = self.wanted.get(&hash)?;
        let previous = self.pool.with(|memories| memories.remove(&hash));
        // A delay would leave a gap in the series of a target that was being scraped.
        let is_new = previous.is_none() && !self.pool.catch_up_candidates.lock().contains(&hash);
        let delay = if is_new {
            work.initial_offset()
        } else {
            Duration::ZERO
        };
        let (memory, gone) = work.begin(target, previous);
        let (work_sender, latest_work) = watch::channel(work.clone());
        let scrape_loop = ScrapeLoop {
            latest_work,
            aborted: self.stop.child_token(),
            ctx: self.ctx.clone(),
            work: work.clone(),
            load_meter: self.workload.load_meter(*key),
            key: *key,
            target: target.clone(),
            statuses: self.statuses.clone(),
            hash,
            offset_seed: hash ^ self.seed,
            pool: self.pool.clone(),
        };

        let stop = self.stop.clone();
        let released = CancellationToken::new();
        let running = RunningTarget {
            target: target.clone(),
            key: *key,
            work: work_sender,
            aborted: scrape_loop.aborted.clone(),
            released: released.clone(),
            lease: None,
            successor: hash,
        };
        self.running.insert(hash, running);

        let keys_released = self.shard.keys_released();
        let last_move = self.last_move.clone();
        let keys_released = async move {
            keys_released.await;
            if let Some(last_move) = last_move {
                last_move.await;
            }
        };
        // An overdue scrape must not overtake the staleness markers of the previous state.
        let mut schedule = scrape_loop.schedule(schedule.filter(|_| gone.is_none()), delay);
        self.tasks.spawn(async move {
            let result = catch_panic(scrape_loop.follow(
                memory,
                &mut schedule,
                keys_released,
                &stop,
                &released,
            ))
            .await;
            let memory = result.unwrap_or_else(|error| scrape_loop.recover_from_panic(&error));
            EndedLoop {
                hash,
                memory,
                schedule,
            }
        });
        gone
    }

    /// Returns the previous instance's state for removed targets. State for targets that moved to
    /// another node is dropped, since their series continue there.
    fn left_over(&self) -> Vec<W::Memory> {
        let left = self.pool.with(std::mem::take).into_iter();
        left.filter(|(hash, _)| !self.wanted.contains_key(hash))
            .map(|(_, memory)| memory)
            .collect()
    }

    fn keep(&self, hash: u64, memory: W::Memory) {
        self.pool.with(|memories| memories.insert(hash, memory));
    }

    /// Returns a finished loop's state, unless it is handed over to the target's new owner.
    fn ended(
        &mut self,
        ended: Result<EndedLoop<W::Memory>, JoinError>,
    ) -> Option<EndedLoop<W::Memory>> {
        let ended = match ended {
            Ok(ended) => ended,
            Err(error) => {
                let id = self.ctx.id();
                tracing::error!(component = %id, "scrape loop failed: {error}");
                return None;
            }
        };
        let running = self.running.remove(&ended.hash);
        let released = running.filter(|running| running.released.is_cancelled());
        let successor = released.and_then(|running| self.wanted.get_key_value(&running.successor));
        let Some((&hash, wanted)) = successor.filter(|(_, wanted)| !wanted.is_owned) else {
            return Some(ended);
        };
        let memory = ended.memory;
        let work = wanted.work.clone();
        let series_state = async move { work.hand_off(hash, memory).await };
        let left = self.shard.hand_off(wanted.key, series_state);
        let id = self.ctx.id().clone();
        self.leaving.spawn(async move {
            if left.await == HandoffOutcome::Lost {
                tracing::warn!(
                    component = %id,
                    "failed to hand over a target's series to its new owner; series that \
                     disappear during the move get no staleness markers"
                );
            }
        });
        None
    }
}

#[cfg(test)]
mod tests;

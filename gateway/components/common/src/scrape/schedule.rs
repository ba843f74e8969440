//! The loops of a component's targets: each is asked at its place in the interval, by the node that
//! owns it.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::{
    cluster::{LoadMeter, PeerRequest, RingKey, Workload},
    graph::{ComponentContext, Health},
};
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh64::xxh64;

use super::{
    status::{Last, Statuses},
    target::Resolved,
};
use crate::{
    clock,
    sharding::{Clustering, Left, Share},
};

/// How far the clock may be from the time at which a target should be asked for that time to be written
/// instead: times at equal distances are stored in fewer bytes.
const TOLERANCE_MILLISECONDS: i64 = 2;

/// What targets have said is handed on at the ends of such slices of time, all of it together: so one sync of
/// the log and one request to a backend do for many targets. Nobody waits for it.
const SLICE: Duration = Duration::from_secs(1);

/// Slices that an interval has to have for that: what is asked more often is handed on at once.
const SLICES_MIN: u32 = 10;

/// What a component does with its targets.
pub trait Work: Send + Sync + 'static {
    /// What is kept of a target from one request to the next, also by the next instance of the
    /// component.
    type Memory: Send + 'static;

    /// The memory of a target that is asked from now on. What an earlier loop left of it and is of no
    /// use comes back beside it.
    fn begin(
        &self,
        target: &Resolved,
        left: Option<Self::Memory>,
    ) -> (Self::Memory, Option<Self::Memory>);

    /// Asks a target, at a time in milliseconds since 1970. It is broken off when the component stops.
    fn ask(
        &self,
        target: &Resolved,
        memory: &mut Self::Memory,
        time: i64,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Hands on what came of it; returns how many bytes that was.
    fn forward(
        &self,
        target: &Resolved,
        memory: &mut Self::Memory,
        stop: &CancellationToken,
    ) -> impl Future<Output = u64> + Send;

    /// Takes over what the node left that asked the target before, if anything has come.
    fn inherit(&self, _target: u64, _memory: &mut Self::Memory) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// What the node gets that asks the target from now on.
    fn hand_off(
        &self,
        _target: u64,
        _memory: Self::Memory,
    ) -> impl Future<Output = Option<PeerRequest>> + Send {
        std::future::ready(None)
    }

    /// Ends what there was of targets that are gone.
    fn end(
        &self,
        gone: Vec<Self::Memory>,
        stop: &CancellationToken,
    ) -> impl Future<Output = ()> + Send;

    /// So many targets are asked from now on.
    fn count(&self, targets: i64);
}

/// What instances of a component leave to the next, by the hashes of their targets.
#[derive(Debug)]
pub struct Pool<M> {
    memories: Mutex<HashMap<u64, M>>,
    /// Since when the component asks, in milliseconds since 1970.
    pub since: i64,
}

impl<M> Default for Pool<M> {
    fn default() -> Self {
        Self {
            memories: Mutex::default(),
            since: clock::milliseconds(),
        }
    }
}

impl<M> Pool<M> {
    fn with<T>(&self, action: impl FnOnce(&mut HashMap<u64, M>) -> T) -> T {
        let mut memories = self.memories.lock().unwrap_or_else(PoisonError::into_inner);
        action(&mut memories)
    }
}

/// Says what is wrong with targets that are left out.
pub fn report(ctx: &ComponentContext, faults: &[String]) {
    for fault in faults {
        tracing::error!(component = %ctx.id(), "a target is left out: {fault}");
    }
    if let Some(fault) = faults.first() {
        ctx.report(Health::unhealthy(fault.clone()));
    }
}

/// Targets, each with what asks it.
pub type Plan<W> = Vec<(Resolved, Arc<W>)>;

/// Asks the targets until told to stop.
pub async fn run<W: Work>(
    work: Arc<W>,
    ctx: &ComponentContext,
    statuses: Arc<Statuses>,
    pool: Arc<Pool<W::Memory>>,
    clustering: Option<&Clustering>,
    stop: CancellationToken,
) {
    let targets = statuses.targets();
    let plan = targets.iter().map(|target| (target.clone(), work.clone()));
    let (_unchanged, plans) = watch::channel(plan.collect());
    follow(work, plans, ctx, statuses, pool, clustering, stop).await;
}

/// Asks the targets of a plan until told to stop. When it changes, the loops of targets that are as before go
/// on. `common` ends and counts, which all works do alike.
pub async fn follow<W: Work>(
    common: Arc<W>,
    mut plans: watch::Receiver<Plan<W>>,
    ctx: &ComponentContext,
    statuses: Arc<Statuses>,
    pool: Arc<Pool<W::Memory>>,
    clustering: Option<&Clustering>,
    stop: CancellationToken,
) {
    let share = Share::new(ctx, clustering);
    let mut loops = Loops {
        ctx: ctx.clone(),
        seed: xxh64(&share.seed(), 0),
        common,
        workload: share.workload(),
        share,
        statuses,
        pool,
        stop: stop.clone(),
        wanted: HashMap::new(),
        running: HashMap::new(),
        tasks: JoinSet::new(),
        leaving: JoinSet::new(),
    };
    let plan = plans.borrow_and_update().clone();
    let mut gone = loops.take(plan).await;
    gone.extend(loops.left_over());
    loops.common.end(gone, &stop).await;
    loop {
        let gone = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = loops.share.changed() => loops.settle().await,
            Ok(()) = plans.changed() => {
                let plan = plans.borrow_and_update().clone();
                loops.take(plan).await
            }
            Some(ended) = loops.tasks.join_next() => loops.begin_again(ended),
            Some(_) = loops.leaving.join_next() => continue,
        };
        loops.common.end(gone, &stop).await;
    }
    while let Some(ended) = loops.tasks.join_next().await {
        if let Some((hash, memory)) = loops.ended(ended) {
            loops.keep(hash, memory);
        }
    }
    while loops.leaving.join_next().await.is_some() {}
    loops.share.give_back().await;
}

/// The loops of those targets that this node asks.
struct Loops<W: Work> {
    ctx: ComponentContext,
    common: Arc<W>,
    workload: Workload,
    share: Share,
    statuses: Arc<Statuses>,
    pool: Arc<Pool<W::Memory>>,
    stop: CancellationToken,
    seed: u64,
    /// The targets that there are, by their hashes.
    wanted: HashMap<u64, Wanted<W>>,
    running: HashMap<u64, Running<W>>,
    tasks: JoinSet<(u64, W::Memory)>,
    /// What is on its way to the nodes that ask its targets now.
    leaving: JoinSet<()>,
}

struct Wanted<W> {
    target: Resolved,
    work: Arc<W>,
    key: RingKey,
    /// Whether this node asks it.
    is_owned: bool,
}

struct Running<W> {
    target: Resolved,
    work: Arc<W>,
    given_up: CancellationToken,
}

impl<W> Running<W> {
    /// Whether a loop does what is wanted now.
    fn is(&self, wanted: &Wanted<W>) -> bool {
        wanted.is_owned && Arc::ptr_eq(&self.work, &wanted.work) && self.target == wanted.target
    }
}

impl<W: Work> Loops<W> {
    /// Asks the targets of a plan from now on. Returns what earlier loops left that is of no use.
    async fn take(&mut self, plan: Plan<W>) -> Vec<W::Memory> {
        let targets = plan.iter().map(|(target, _)| target.clone());
        self.statuses.set(targets.collect());
        let wanted = plan.into_iter().map(|(target, work)| {
            let wanted = Wanted {
                key: target.key(self.ctx.id()),
                is_owned: false,
                target,
                work,
            };
            (wanted.target.hash(), wanted)
        });
        self.wanted = wanted.collect();
        self.settle().await
    }

    /// Starts the loops of targets that this node owns, and gives up those of others. Returns what
    /// earlier loops left that is of no use.
    async fn settle(&mut self) -> Vec<W::Memory> {
        let keys: Vec<RingKey> = self.wanted.values().map(|wanted| wanted.key).collect();
        let owned = self.share.take(&keys).await;
        for (wanted, is_owned) in self.wanted.values_mut().zip(owned) {
            wanted.is_owned = is_owned;
        }
        let others = self.wanted.iter().filter(|(_, wanted)| !wanted.is_owned);
        let others = others.filter_map(|(hash, it)| Some((*hash, self.share.other(it.key)?)));
        self.statuses.set_elsewhere(others.collect());
        for (hash, running) in &self.running {
            let wanted = self.wanted.get(hash);
            if !wanted.is_some_and(|wanted| running.is(wanted)) {
                running.given_up.cancel();
            }
        }
        let due = self.wanted.iter().filter(|(_, wanted)| wanted.is_owned);
        let due = due.map(|(hash, _)| *hash);
        let due: Vec<u64> = due
            .filter(|hash| !self.running.contains_key(hash))
            .collect();
        let gone = due.into_iter().filter_map(|hash| self.start(hash));
        let gone = gone.collect();
        self.common.count(self.running.len() as i64);
        gone
    }

    /// A loop has ended. Its target may have been wanted back while the last request was under way, or is
    /// asked in another way from now on.
    fn begin_again(&mut self, ended: Result<(u64, W::Memory), JoinError>) -> Vec<W::Memory> {
        let gone = match self.ended(ended) {
            Some((hash, memory)) if self.wanted.contains_key(&hash) => {
                self.keep(hash, memory);
                let is_owned = self.wanted[&hash].is_owned;
                is_owned.then(|| self.start(hash)).flatten()
            }
            ended => ended.map(|(_, memory)| memory),
        };
        self.common.count(self.running.len() as i64);
        gone.into_iter().collect()
    }

    fn start(&mut self, hash: u64) -> Option<W::Memory> {
        let Wanted { target, work, .. } = self.wanted.get(&hash)?;
        let left = self.pool.with(|memories| memories.remove(&hash));
        let (memory, gone) = work.begin(target, left);
        let watched = Watched {
            ctx: self.ctx.clone(),
            work: work.clone(),
            toll: self.workload.toll(target.key(self.ctx.id())),
            target: target.clone(),
            statuses: self.statuses.clone(),
            hash,
            place: hash ^ self.seed,
        };
        let (stop, given_up) = (self.stop.clone(), CancellationToken::new());
        let running = Running {
            target: target.clone(),
            work: work.clone(),
            given_up: given_up.clone(),
        };
        self.running.insert(hash, running);
        self.tasks.spawn(async move {
            let memory = watched.follow(memory, &stop, &given_up).await;
            (hash, memory)
        });
        gone
    }

    /// What an earlier instance left of targets that there are no more. That of targets which another
    /// node asks now is let go: they live on.
    fn left_over(&self) -> Vec<W::Memory> {
        let left = self.pool.with(std::mem::take).into_iter();
        left.filter(|(hash, _)| !self.wanted.contains_key(hash))
            .map(|(_, memory)| memory)
            .collect()
    }

    fn keep(&self, hash: u64, memory: W::Memory) {
        self.pool.with(|memories| memories.insert(hash, memory));
    }

    /// What an ended loop leaves, unless it goes to the node that asks the target now.
    fn ended(&mut self, ended: Result<(u64, W::Memory), JoinError>) -> Option<(u64, W::Memory)> {
        let (hash, memory) = match ended {
            Ok(ended) => ended,
            Err(error) => {
                let id = self.ctx.id();
                tracing::error!(component = %id, "the loop of a target failed: {error}");
                return None;
            }
        };
        let given_up = self.running.remove(&hash).map(|running| running.given_up);
        let wanted = self.wanted.get(&hash).filter(|wanted| !wanted.is_owned);
        let (Some(wanted), Some(true)) = (wanted, given_up.map(|it| it.is_cancelled())) else {
            return Some((hash, memory));
        };
        let work = wanted.work.clone();
        let legacy = async move { work.hand_off(hash, memory).await };
        let left = self.share.leave(wanted.key, legacy);
        let id = self.ctx.id().clone();
        self.leaving.spawn(async move {
            if left.await == Left::Lost {
                tracing::warn!(
                    component = %id,
                    "a target was handed over without its series: those that end meanwhile end unsaid"
                );
            }
        });
        None
    }
}

/// A target in its loop.
struct Watched<W> {
    ctx: ComponentContext,
    work: Arc<W>,
    /// Counts what it costs.
    toll: LoadMeter,
    statuses: Arc<Statuses>,
    target: Resolved,
    hash: u64,
    /// From which its place in the interval follows.
    place: u64,
}

impl<W: Work> Watched<W> {
    /// Asks until told to stop, or until the target is given up: then a request that is under way
    /// ends first, for nobody else makes it.
    async fn follow(
        &self,
        mut memory: W::Memory,
        stop: &CancellationToken,
        given_up: &CancellationToken,
    ) -> W::Memory {
        let interval = self.target.interval;
        let offset = self.offset();
        let base = clock::milliseconds() + offset.as_millis() as i64;
        let mut timer = interval_at(Instant::now() + offset, interval);
        timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut was_up = true;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return memory,
                () = given_up.cancelled() => {
                    // It goes on to the next node.
                    self.work.inherit(self.hash, &mut memory).await;
                    return memory;
                }
                _ = timer.tick() => {}
            }
            self.work.inherit(self.hash, &mut memory).await;
            let time = aligned(clock::milliseconds(), base, interval);
            let (at, started) = (SystemTime::now(), Instant::now());
            let work = self.work.ask(&self.target, &mut memory, time);
            let result = tokio::select! {
                biased;
                () = stop.cancelled() => return memory,
                result = work => result,
            };
            let id = self.ctx.id();
            match &result {
                Ok(()) if !was_up => {
                    tracing::info!(component = %id, "{} answers again", self.target.url);
                }
                Err(message) if was_up => {
                    tracing::warn!(component = %id, "cannot scrape {}: {message}", self.target.url);
                }
                _ => {}
            }
            was_up = result.is_ok();
            let (took, error) = (started.elapsed(), result.err());
            self.statuses.note(self.hash, Last { at, took, error });
            if interval >= SLICE * SLICES_MIN {
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = sleep(end_of_slice()) => {}
                }
            }
            let bytes = self.work.forward(&self.target, &mut memory, stop).await;
            self.toll.add(bytes);
        }
    }

    /// How long to wait before the first request. Each target has its own place in the interval, the
    /// same in each run of this node; another one on each node, unless these are a cluster.
    fn offset(&self) -> Duration {
        let interval = self.target.interval.as_nanos().max(1);
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let place = u128::from(self.place) % interval;
        let wait = (interval - now.as_nanos() % interval + place) % interval;
        Duration::from_nanos(u64::try_from(wait).unwrap_or_default())
    }
}

/// How long it is until the present slice of time ends.
fn end_of_slice() -> Duration {
    let slice = SLICE.as_millis() as u64;
    let passed = clock::milliseconds().rem_euclid(slice as i64);
    Duration::from_millis(slice - passed as u64)
}

/// The time that is written for a scrape at `now`: the one at which it should have been, if that is
/// close.
fn aligned(now: i64, base: i64, interval: Duration) -> i64 {
    let interval = (interval.as_millis() as i64).max(1);
    let steps = (now - base + interval / 2).div_euclid(interval);
    let due = base + steps * interval;
    match (now - due).abs() <= TOLERANCE_MILLISECONDS.min(interval / 100) {
        true => due,
        false => now,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_aligned_if_they_are_close() {
        let interval = Duration::from_secs(15);
        for (now, expected) in [
            (1000, 1000),
            (16_001, 16_000),
            (15_998, 16_000),
            (16_003, 16_003),
            (31_002, 31_000),
            (999, 1000),
        ] {
            assert_eq!(aligned(now, 1000, interval), expected, "{now}");
        }
        assert_eq!(aligned(1051, 1000, Duration::from_millis(50)), 1051);
    }
}

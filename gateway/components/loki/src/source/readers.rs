//! Readers of what a whole cluster of nodes can reach, such as the logs of containers: each thing is read by
//! one node, from the position on that was reached, whichever node that was.
//!
//! ```text
//! the things there are -> Share: which are this node's -> a reader for each, from its position on
//!                                                       -> the positions of others, left to their nodes
//! ```

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Buf;
use common::sharding::{Clustering, HandoffInbox, Handoffs, Left, Letter, Share, parcel};
use engine::{
    cluster::{LoadMeter, Open, RingKey},
    graph::ComponentContext,
};
use protos::Signal;
use tokio::{
    task::{JoinError, JoinSet},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh64::xxh64;

use super::positions::{Position, Positions};

/// Things that one component may read: each has a task here, and mostly a connection.
const THINGS_MAX: usize = 100_000;

/// How long after a change of the cluster things are not begun with whose position another node may still
/// leave to this one: it hears of the change at most two seconds later, and offers positions for five.
const LETTER_WAIT: Duration = Duration::from_secs(10);

/// How far a node may have been behind that has died without leaving its positions: the new owner begins so
/// long before it was given the thing.
const BEHIND: Duration = Duration::from_secs(60);

/// Things that are there no more whose positions are remembered: discovery may have lost sight of them.
const GONE_MAX: usize = 10_000;

/// What a component reads. `N` numbers say how far a thing was read; the first is a time in nanoseconds
/// since 1970.
pub(super) trait Source<const N: usize>: Send + Sync + 'static {
    /// The numbers of a position.
    const NAMES: [&'static str; N];

    /// One thing to read.
    type Thing: Clone + PartialEq + Send + Sync + 'static;

    /// What reads it.
    type Reader: Reader;

    /// A reader that goes on at a position, and with what is left of one before; it counts what it reads.
    fn reader(
        self: &Arc<Self>,
        thing: &Self::Thing,
        position: Position<N>,
        rest: Option<<Self::Reader as Reader>::Rest>,
        toll: LoadMeter,
    ) -> Self::Reader;
}

/// Reads one thing.
pub(super) trait Reader: Send + 'static {
    /// What the next reader of the same thing can go on with, such as a connection.
    type Rest: Send + 'static;

    /// Reads from the position on until nothing more can come. It is broken off where it has to stop.
    fn follow(&mut self) -> impl Future<Output = ()> + Send;

    /// What is left of it then.
    fn rest(self) -> Option<Self::Rest>;
}

/// What instances of a component leave to the next.
pub(super) struct Kept<S: Source<N>, const N: usize> {
    positions: OnceLock<Arc<Positions<N>>>,
    /// What is left of readers that were broken off.
    rests: Mutex<HashMap<u64, <S::Reader as Reader>::Rest>>,
    /// Who read each thing last, as far as this node has seen.
    seen: Mutex<HashMap<u64, Whose>>,
    /// Since when the things are shared out as they are.
    since: Mutex<Instant>,
    letters: Arc<Handoffs>,
}

/// Who reads a thing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whose {
    Mine,
    /// Another node's.
    Others,
}

impl<S: Source<N>, const N: usize> Default for Kept<S, N> {
    fn default() -> Self {
        Self {
            positions: OnceLock::new(),
            rests: Mutex::default(),
            seen: Mutex::default(),
            since: Mutex::new(Instant::now()),
            letters: Arc::default(),
        }
    }
}

impl<S: Source<N>, const N: usize> Kept<S, N> {
    /// Things are to be read in another way: what is left of readers is of no use any more.
    pub(super) fn forget_rests(&self) {
        lock(&self.rests).clear();
    }
}

/// The readers of a component.
pub(super) struct Readers<S: Source<N>, const N: usize> {
    ctx: ComponentContext,
    source: Arc<S>,
    kept: Arc<Kept<S, N>>,
    positions: Arc<Positions<N>>,
    share: Share,
    things: HashMap<u64, (RingKey, S::Thing)>,
    /// Those that this node is to read.
    mine: HashSet<u64>,
    running: HashMap<u64, (S::Thing, CancellationToken)>,
    tasks: JoinSet<(u64, S::Reader)>,
    /// Positions on their way to other nodes.
    leaving: JoinSet<(u64, Left)>,
    _letterbox: Option<Open>,
}

impl<S: Source<N>, const N: usize> Readers<S, N> {
    /// No readers yet.
    ///
    /// # Errors
    /// If the log cannot give out the positions.
    pub(super) async fn new(
        ctx: &ComponentContext,
        source: Arc<S>,
        kept: Arc<Kept<S, N>>,
        clustering: Option<&Clustering>,
    ) -> Result<Self, String> {
        let services = ctx.services();
        let positions = match kept.positions.get() {
            Some(positions) => positions.clone(),
            None => {
                let opened = Positions::open(services.log(), ctx.id(), S::NAMES).await?;
                kept.positions.get_or_init(|| Arc::new(opened)).clone()
            }
        };
        let clustering = clustering.filter(|clustering| clustering.enabled);
        let letterbox = clustering.map(|_| {
            let letterbox = Arc::new(HandoffInbox(kept.letters.clone()));
            services.tier().open_door(ctx.id(), letterbox)
        });
        Ok(Self {
            ctx: ctx.clone(),
            source,
            positions,
            share: Share::new(ctx, clustering),
            kept,
            things: HashMap::new(),
            mine: HashSet::new(),
            running: HashMap::new(),
            tasks: JoinSet::new(),
            leaving: JoinSet::new(),
            _letterbox: letterbox,
        })
    }

    /// Reads these things and no others from now on, each under a name that stays the same on all nodes.
    pub(super) async fn set(&mut self, things: Vec<(String, S::Thing)>) {
        if things.len() > THINGS_MAX {
            tracing::error!(
                component = %self.ctx.id(),
                limit = THINGS_MAX,
                "there is too much to read, the rest is left out"
            );
        }
        let things = things.into_iter().take(THINGS_MAX);
        let things = things.map(|(name, thing)| {
            let number = xxh64(name.as_bytes(), 0).max(1);
            let key = RingKey::of(format!("{}\n{name}", self.ctx.id()).as_bytes());
            (number, (key, thing))
        });
        self.things = things.collect();
        let things = &self.things;
        lock(&self.kept.seen).retain(|number, _| things.contains_key(number));
        lock(&self.kept.rests).retain(|number, _| things.contains_key(number));
        let is_there = |number| things.contains_key(&number);
        self.positions.retain_latest(GONE_MAX, is_there);
        self.settle().await;
    }

    /// Reads until told to stop.
    ///
    /// # Errors
    /// If a reader has panicked.
    pub(super) async fn run(mut self, stop: &CancellationToken) -> Result<(), String> {
        tokio::select! {
            () = stop.cancelled() => {}
            failed = self.work() => return Err(failed),
        }
        self.end().await;
        Ok(())
    }

    /// Keeps the readers as they should be until one fails, and says why. It may be broken off if
    /// [`Readers::set`] or [`Readers::end`] comes next.
    pub(super) async fn work(&mut self) -> String {
        loop {
            tokio::select! {
                () = self.share.changed() => {
                    *lock(&self.kept.since) = Instant::now();
                    self.settle().await;
                }
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(ended) => self.ended(ended),
                    Err(error) => return format!("a reader failed: {error}"),
                },
                Some(left) = self.leaving.join_next() => self.left(left),
            }
        }
    }

    /// Breaks all off. What is on its way to other nodes arrives first.
    pub(super) async fn end(mut self) {
        // Nothing is begun any more.
        self.mine.clear();
        for (_, stop) in self.running.values() {
            stop.cancel();
        }
        while let Some(ended) = self.tasks.join_next().await {
            // One that has panicked leaves nothing.
            ended.into_iter().for_each(|ended| self.ended(ended));
        }
        while let Some(left) = self.leaving.join_next().await {
            self.left(left);
        }
        self.share.give_back().await;
    }

    /// Breaks off the readers that are not wanted as they are, and starts those that are missing.
    async fn settle(&mut self) {
        let numbers: Vec<u64> = self.things.keys().copied().collect();
        let keys: Vec<RingKey> = numbers.iter().map(|number| self.things[number].0).collect();
        let owned = self.share.take(&keys).await;
        let mine = numbers.iter().zip(owned).filter(|(_, owned)| *owned);
        self.mine = mine.map(|(number, _)| *number).collect();
        for (number, (thing, stop)) in &self.running {
            let wanted = self
                .things
                .get(number)
                .filter(|_| self.mine.contains(number));
            if wanted.is_none_or(|(_, wanted)| wanted != thing) {
                stop.cancel();
            }
        }
        for number in numbers {
            if self.running.contains_key(&number) {
                continue;
            }
            if self.mine.contains(&number) {
                self.start(number);
            } else if self.share.is_with_others(self.things[&number].0) {
                lock(&self.kept.seen).insert(number, Whose::Others);
            }
        }
    }

    fn start(&mut self, number: u64) {
        let (key, thing) = self.things[&number].clone();
        let seen = lock(&self.kept.seen).get(&number).copied();
        let position = match self.positions.of(number) {
            Ok(position) => position,
            Err(error) => {
                let id = self.ctx.id();
                tracing::error!(component = %id, "not read, for its position is not known: {error}");
                return;
            }
        };
        let rest = lock(&self.kept.rests).remove(&number);
        let toll = self.share.workload().toll(key);
        let mut reader = self.source.reader(&thing, position.clone(), rest, toll);
        let may_be_known = match seen {
            Some(Whose::Mine) => false,
            // Also if this node is the last one now.
            Some(Whose::Others) => true,
            None => self.share.has_others(),
        };
        let inheritance = may_be_known.then(|| Inheritance {
            number,
            position,
            letters: self.kept.letters.clone(),
            since: *lock(&self.kept.since),
            was_read: seen == Some(Whose::Others),
        });
        let stop = CancellationToken::new();
        self.running.insert(number, (thing, stop.clone()));
        let kept = self.kept.clone();
        self.tasks.spawn(async move {
            let read = async {
                if let Some(inheritance) = inheritance {
                    inheritance.take().await;
                }
                lock(&kept.seen).insert(number, Whose::Mine);
                reader.follow().await;
                // It is there for as long as the thing is, so that nothing is read to its end again.
                std::future::pending().await
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = read => {}
            }
            (number, reader)
        });
    }

    /// Keeps what a reader leaves to the next, or leaves its position to the node that reads the thing now.
    fn ended(&mut self, (number, reader): (u64, S::Reader)) {
        self.running.remove(&number);
        let rest = reader.rest();
        let Some((key, _)) = self.things.get(&number) else {
            return;
        };
        if self.share.other(*key).is_none() {
            lock(&self.kept.rests).extend(rest.map(|rest| (number, rest)));
            if self.mine.contains(&number) {
                self.start(number);
            }
            return;
        }
        lock(&self.kept.seen).insert(number, Whose::Others);
        let Ok(position) = self.positions.of(number) else {
            return;
        };
        let (letters, log) = (self.kept.letters.clone(), self.ctx.services().log().clone());
        let id = self.ctx.id().clone();
        let legacy = async move {
            // Lines may be under way. They are settled before the log answers; an error says so, too.
            let _ = log.commit(Vec::new()).await;
            adopt(&position, letters.take(number));
            let numbers = position.get().unwrap_or([0; N]);
            let text: Vec<u8> = numbers.into_iter().flat_map(u64::to_be_bytes).collect();
            Some(parcel(&id, Signal::Logs, number, &text))
        };
        let left = self.share.leave(*key, legacy);
        self.leaving.spawn(async move { (number, left.await) });
    }

    /// A position that another node has is of no more use here.
    fn left(&self, left: Result<(u64, Left), JoinError>) {
        match left {
            Ok((number, Left::Taken)) if !self.running.contains_key(&number) => {
                self.positions.retain(|key, _| key != number);
            }
            Ok((_, Left::Lost)) => {
                tracing::warn!(
                    component = %self.ctx.id(),
                    "another node did not take a position: it begins {BEHIND:?} back, or where it ended last"
                );
            }
            _ => {}
        }
    }
}

/// What to do before a thing is read that another node may have read.
struct Inheritance<const N: usize> {
    number: u64,
    position: Position<N>,
    letters: Arc<Handoffs>,
    /// Since when things are shared out as they are.
    since: Instant,
    /// Whether this node has seen that another one had it.
    was_read: bool,
}

impl<const N: usize> Inheritance<N> {
    /// Finds out where to begin: where the node before has ended; if it does not say so, where this one
    /// ended last; if it never read, a little before the change; and if nobody did, at the beginning.
    async fn take(self) {
        let letter = self.letters.wait_for(self.number, self.since + LETTER_WAIT);
        let letter = letter.await;
        let is_silent = letter.is_none();
        adopt(&self.position, letter);
        if is_silent && self.was_read && self.position.get().is_none() {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            let start = now
                .unwrap_or_default()
                .saturating_sub(self.since.elapsed() + BEHIND);
            let mut numbers = [0; N];
            numbers[0] = u64::try_from(start.as_nanos()).unwrap_or_default();
            self.position.set(numbers);
        }
    }
}

/// Makes the position the one in a letter, if that is later.
fn adopt<const N: usize>(position: &Position<N>, letter: Option<Letter>) {
    let Some(mut text) = letter.map(|letter| letter.text) else {
        return;
    };
    let mut numbers = [0; N];
    for number in &mut numbers {
        // One of another version is as if it had not come.
        let Ok(read) = text.try_get_u64() else {
            return;
        };
        *number = read;
    }
    if numbers[0] > position.get().map_or(0, |numbers| numbers[0]) {
        position.set(numbers);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

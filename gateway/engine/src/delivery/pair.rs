//! The one or two queues of a signal and a tenant: where a backlog must not keep fresh data waiting,
//! the two are apart.
//!
//! ```text
//!   usually          intake ──► A ──► lane A
//!   after an outage  intake ──► B ──► lane B, at once
//!                               A ──► lane A, with a share of the requests; until it is empty
//!   then             intake ──► B ──► lane B         (and after the next outage to A again)
//! ```
//!
//! Each is a queue of the log with a cursor of its own, so all that has to survive a crash does so
//! by itself, and there are never more than two. They share one budget. Which of them is which
//! follows from what they hold; nothing about it is written down.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use tokio::sync::Notify;

use super::{
    payload_format::{Passing, PayloadFormat},
    settings::{CatchUp, QueueSettings},
};
use crate::{
    batch::{QueueKey, QueuePlace},
    graph::ComponentContext,
};

/// How old the oldest data must be for fresh data to be sent beside it: older than what a backend's
/// restart costs.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(30);

/// How much must have piled up for that: more than goes in the next requests anyway.
const BACKLOG_BYTES_MIN: u64 = 4 << 20;
const BACKLOG_RECORDS_MIN: u64 = 1000;

/// The part of a lane's requests that a backlog may have while fresh data goes before it.
const BACKLOG_PART: usize = 2;

/// What a queue is at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The other one holds nothing.
    Alone,
    /// What comes in goes here, and the other one holds what piled up before.
    Fresh,
    /// What piled up.
    Backlog,
}

/// The queues of a signal and a tenant.
#[derive(Debug)]
pub(super) struct QueuePair {
    component: Arc<str>,
    key: QueueKey,
    form: PayloadFormat,
    limits: wal::QueueLimits,
    catch_up: CatchUp,
    state: Mutex<State>,
    /// Told when the second queue was opened.
    opened: Arc<Notify>,
    /// Queues of an endpoint that is gone, which are emptied first where the order counts.
    elders: Mutex<Vec<Arc<Self>>>,
}

#[derive(Debug)]
struct State {
    first: wal::Queue,
    second: Option<wal::Queue>,
    /// Where to put what comes in.
    current: QueuePlace,
}

/// Which of the queues a lane empties.
pub(super) struct QueueSlot {
    pub(super) pair: Arc<QueuePair>,
    pub(super) place: QueuePlace,
}

impl QueueSlot {
    /// How many of so many requests the lane may have under way.
    pub(super) fn share(&self, window: usize) -> usize {
        match self.pair.role(self.place) {
            Role::Alone | Role::Fresh => window,
            Role::Backlog => (window / BACKLOG_PART).max(1),
        }
    }

    /// Whether the lane must wait for another one.
    pub(super) fn must_wait(&self) -> bool {
        self.pair.must_wait(self.place)
    }

    /// Lets fresh data pass, if what the lane sends is so old that it should not wait behind it.
    pub(super) async fn make_way(&self, ctx: &ComponentContext) {
        if !self.pair.wants_split(self.place) {
            return;
        }
        let (log, pair, place) = (ctx.services().log().clone(), self.pair.clone(), self.place);
        let split = tokio::task::spawn_blocking(move || pair.split(&log, place)).await;
        let (component, key) = (ctx.id(), &self.pair.key);
        match split {
            Ok(Ok(())) => tracing::info!(
                %component, signal = %key.signal, tenant = %key.tenant,
                "fresh data goes first; what has piled up is sent beside it"
            ),
            // It is tried again, and until then the data goes in the order in which it came.
            Ok(Err(error)) => tracing::warn!(%component, "cannot let fresh data pass: {error}"),
            Err(error) => tracing::warn!(%component, "cannot let fresh data pass: {error}"),
        }
    }
}

impl QueuePair {
    /// Opens the queues of a signal and a tenant: the first, and the second if there is one already.
    /// Blocks, for a new queue is a synced write.
    pub(super) fn open(
        log: &wal::Log,
        component: &Arc<str>,
        key: &QueueKey,
        form: PayloadFormat,
        settings: Option<&QueueSettings>,
        opened: Arc<Notify>,
    ) -> Result<Self, wal::Error> {
        let limits = settings.map_or_else(wal::QueueLimits::default, QueueSettings::limits);
        let open = |place| open_queue(log, component, key, place, limits);
        let first = open(QueuePlace::First)?;
        let name = key.queue_name(component, QueuePlace::Second);
        let second = log.find_queue(&name).map(|_| open(QueuePlace::Second));
        let second = second.transpose()?;
        let mut current = QueuePlace::First;
        if let Some(second) = &second {
            first.share_budget(second)?;
            let (one, other) = (first.stats()?, second.stats()?);
            // The later one of two that hold something is where fresh data went.
            if other.items > 0 && (one.items == 0 || other.oldest > one.oldest) {
                current = QueuePlace::Second;
            }
        }
        Ok(Self {
            component: component.clone(),
            key: key.clone(),
            form,
            limits,
            catch_up: settings.map_or(CatchUp::InOrder, |settings| settings.catch_up),
            state: Mutex::new(State {
                first,
                second,
                current,
            }),
            opened,
            elders: Mutex::default(),
        })
    }

    /// Lets what is in these queues go before what is in its own, where the order counts.
    pub(super) fn go_behind(&self, elder: Arc<Self>) {
        if self.form.is_ordered() {
            let mut elders = self.elders.lock().unwrap_or_else(PoisonError::into_inner);
            elders.push(elder);
        }
    }

    /// Items that the queues have ever accepted, or `None` if one of them was removed.
    pub(super) fn accepted(&self) -> Option<u64> {
        let queues = self.queues().into_iter();
        queues
            .map(|(_, queue)| Some(queue.stats().ok()?.accepted))
            .sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues()
            .iter()
            .all(|(_, queue)| queue.owed_records() == 0)
    }

    /// Where to put what comes in.
    pub(super) fn intake(&self) -> wal::Queue {
        let state = self.lock();
        state.queue(state.current).unwrap_or(&state.first).clone()
    }

    /// The queues that there are.
    pub(super) fn queues(&self) -> Vec<(QueuePlace, wal::Queue)> {
        let state = self.lock();
        let first = (QueuePlace::First, state.first.clone());
        let second = state.second.clone();
        let second = second.map(|queue| (QueuePlace::Second, queue));
        std::iter::once(first).chain(second).collect()
    }

    /// What a queue is at the moment.
    fn role(&self, place: QueuePlace) -> Role {
        let state = self.lock();
        match state.queue(place.other()).map(wal::Queue::owed_records) {
            None | Some(0) => Role::Alone,
            Some(_) if place == state.current => Role::Fresh,
            Some(_) => Role::Backlog,
        }
    }

    /// Whether a queue must wait: for an elder one, or for the other one, whose backlog would else become too old.
    fn must_wait(&self, place: QueuePlace) -> bool {
        {
            let mut elders = self.elders.lock().unwrap_or_else(PoisonError::into_inner);
            elders.retain(|elder| !elder.is_empty());
            if !elders.is_empty() {
                return true;
            }
        }
        let Passing::Before(age_max) = self.form.passing() else {
            return false;
        };
        let state = self.lock();
        let other = state.queue(place.other());
        place == state.current && other.and_then(age).is_some_and(|age| age > age_max * 3 / 2)
    }

    /// Whether a queue holds so old data that fresh data should no longer wait behind it.
    fn wants_split(&self, place: QueuePlace) -> bool {
        let age_max = match self.form.passing() {
            _ if self.catch_up == CatchUp::InOrder => return false,
            Passing::Never => return false,
            Passing::Before(age_max) => age_max,
            Passing::Always => Duration::MAX,
        };
        let state = self.lock();
        let Some(queue) = state.queue(place).filter(|_| place == state.current) else {
            return false;
        };
        let is_old = age(queue).is_some_and(|age| age >= BACKLOG_AGE_MIN && age <= age_max);
        if !is_old
            || state
                .queue(place.other())
                .is_some_and(|other| other.owed_records() > 0)
        {
            return false;
        }
        queue.stats().is_ok_and(|stats| {
            stats.bytes >= BACKLOG_BYTES_MIN || stats.records >= BACKLOG_RECORDS_MIN
        })
    }

    /// Lets what comes in from now on go to the other queue. Blocks if that has to be made.
    fn split(&self, log: &wal::Log, place: QueuePlace) -> Result<(), wal::Error> {
        let mut made = None;
        if place.other() == QueuePlace::Second && self.lock().second.is_none() {
            made = Some(open_queue(
                log,
                &self.component,
                &self.key,
                QueuePlace::Second,
                self.limits,
            )?);
        }
        let mut state = self.lock();
        if let Some(second) = made {
            state.first.share_budget(&second)?;
            state.second = Some(second);
            self.opened.notify_one();
        }
        state.current = place.other();
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn queue(&self, place: QueuePlace) -> Option<&wal::Queue> {
        match place {
            QueuePlace::First => Some(&self.first),
            QueuePlace::Second => self.second.as_ref(),
        }
    }
}

/// Opens a queue within its destination's share of the WAL.
fn open_queue(
    log: &wal::Log,
    destination: &Arc<str>,
    key: &QueueKey,
    place: QueuePlace,
    limits: wal::QueueLimits,
) -> Result<wal::Queue, wal::Error> {
    let queue = log.queue(&key.queue_name(destination, place), limits)?;
    queue.join_pool(wal::Pool::Destination(destination.clone()))?;
    Ok(queue)
}

/// How old the oldest data in a queue is.
fn age(queue: &wal::Queue) -> Option<Duration> {
    SystemTime::now().duration_since(queue.oldest()?).ok()
}

//! One queue on its way to its destination: a signal of a tenant, with its own cursor, its own
//! pace and its own troubles.
//!
//! A lane that meets a setback forgets the bodies it had in memory and keeps only the bounds of
//! each request and how far it had come. When its pause is over it reads them from the log again
//! and sends the very same requests, one at first as a probe and then more. So a dead backend
//! costs no memory, and is not stormed when it comes back.
//!
//! A request in which something is refused is taken aside, and the lane goes on.

pub(super) mod concurrency;
pub(super) mod merged_request;
pub(super) mod order;
mod request_builder;
pub(super) mod request_sender;
pub(super) mod retry;

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard},
    time::{Duration, SystemTime},
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    merged_request::{MergedRequest, interrupted},
    order::{Contents, Order},
    request_builder::{READ_WAIT, ReadError, RequestBuilder},
    request_sender::{RequestSender, RetryableFailure, Stop},
    retry::RetryState,
};
use super::{
    bisect::{
        progress::Progress,
        queue::{BisectionQueue, Signal},
        recently_rejected::RecentlyRejected,
    },
    classify::refusals::OUT_OF_ORDER,
    dead_letter::store::DeadLetters,
    pair::QueueSlot,
    pauses::Pauses,
    settings::{QueueSettings, Retry},
};
use crate::{
    batch::QueueKey,
    delivery::permits::RequestPermit,
    graph::ComponentContext,
    ledger::{self, Halted},
};

/// How long requests under way may take to end when the lane is told to stop. Those that do not
/// are sent again by whoever takes over.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A backend that answers within this gets requests whose order matters one after the other: to find out what they
/// have in common would take longer.
const QUICK: Duration = Duration::from_millis(10);

/// How long to wait before a log that cannot be read is tried again.
const READ_RETRY: Duration = Duration::from_secs(1);

/// How long to wait before a record is looked at again that only a newer version can read.
const NEWER_RETRY: Duration = Duration::from_secs(60);

/// How long dead letters wait for room in the log: as long as it takes a log that was full for a
/// moment to give space back.
const LETTER_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long requests that stand aside wait for others to go past them.
const ASIDE_WAIT_MAX: Duration = Duration::from_secs(30);

/// How often a lane looks whether fresh data should pass what it sends, or whether it may go on.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

pub(crate) struct QueueConsumer {
    pub(super) ctx: ComponentContext,
    pub(super) queue: wal::Queue,
    pub(super) post: QueueSlot,
    pub(super) context: RequestSender,
    pub(super) settings: QueueSettings,
    pub(super) retry: Retry,
    pub(super) pauses: Arc<Pauses>,
}

/// A request on its way.
pub(crate) struct Outgoing {
    pub(super) gathered: MergedRequest,
    pub(super) progress: Progress,
    /// What of it must arrive in order.
    contents: Contents,
    /// The same of what goes beside the lane, because it is of suspects.
    apart: Option<Contents>,
    /// How often the suspects had changed when it was last looked whether they are in it.
    changes: Option<u64>,
    /// How it is told to end, if it is looked through.
    pub(super) signal: Option<Signal>,
}

/// Which way a request goes.
pub(crate) enum Way {
    /// Ahead, in its turn.
    Ahead(RequestPermit),
    /// Beside the lane.
    Beside,
    /// Nowhere: it is stored, and settled with what is known of what was refused.
    Explained,
}

/// A request that came back, or is done.
pub(crate) struct Ended {
    outgoing: Outgoing,
    stop: Option<Stop>,
}

pub(crate) type Job = BoxFuture<'static, Ended>;

/// Why a delivery ended.
enum End {
    Stopped,
    SetBack(RetryableFailure),
    /// Requests that stood aside are tried once more.
    Again,
    /// An operator lets nothing be sent.
    Halted,
}

/// What is under way.
struct Traffic {
    ahead: FuturesUnordered<Job>,
    aside: BisectionQueue,
    order: Order,
}

impl Outgoing {
    /// Whether nothing is under way that came before it and has a series in common with what is left of it.
    pub(super) fn is_first(&self, order: &Order) -> bool {
        let position = self.gathered.first_position();
        let has_main = self.progress.places_left(false).next().is_some();
        let is_free = |contents: &Contents| order.is_first(position, contents);
        !self.gathered.form.has_series()
            || (!has_main || is_free(&self.contents)) && self.apart.as_ref().is_none_or(is_free)
    }
}

impl QueueConsumer {
    /// Delivers until told to stop. What is not delivered then stays in the log.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut course = RetryState::new(self.context.limit.clone(), self.queue.handed_out());
        let mut halted = self.ctx.services().ledger().watch_halted();
        while !stop.is_cancelled() {
            let pause = match self.deliver(&mut course, &mut halted, &stop).await {
                Ok(End::Stopped) => break,
                Ok(End::Halted) => {
                    self.rest(&mut course, &mut halted, &stop).await;
                    continue;
                }
                Ok(End::Again) => continue,
                Ok(End::SetBack(setback)) => self.set_back(&mut course, &setback).await,
                Err(ReadError::Log(error)) => {
                    tracing::error!(component = %self.ctx.id(), "cannot read the queue: {error}");
                    READ_RETRY
                }
                Err(ReadError::Newer(reason)) => {
                    let reason = format!("{reason}; run the version that wrote it");
                    tracing::error!(component = %self.ctx.id(), "delivery waits: {reason}");
                    self.pauses.begin(&self.ctx, self.queue.name(), reason);
                    NEWER_RETRY
                }
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stop.cancelled() => {}
            }
        }
        self.ctx.services().ledger().goes_on(self.queue.name());
    }

    /// Sends from the cursor on until a setback, or until told to stop.
    async fn deliver(
        self: &Arc<Self>,
        course: &mut RetryState,
        halted: &mut watch::Receiver<Halted>,
        stop: &CancellationToken,
    ) -> Result<End, ReadError> {
        let mut gathering = RequestBuilder::new(self.queue.reader()?);
        let mut traffic = Traffic {
            ahead: FuturesUnordered::new(),
            aside: BisectionQueue::new(),
            order: Order::default(),
        };
        let mut end: Option<Result<End, ReadError>> = None;
        let mut ready: Option<(Outgoing, RequestPermit)> = None;
        let mut looked: Option<Instant> = None;
        let is_ordered = self.context.form.is_ordered();
        // When the last request began, and whether the one before was answered at once.
        let (mut began, mut is_quick) = (Instant::now(), false);
        let patience = Instant::now() + ASIDE_WAIT_MAX;
        loop {
            if end.is_none() {
                traffic.aside.start(self, &traffic.order);
                let is_idle = traffic.ahead.is_empty() && ready.is_none();
                traffic.aside.explain(self, is_idle);
            } else {
                traffic.aside.end(self, course);
                if traffic.ahead.is_empty() && traffic.aside.running.is_empty() {
                    break;
                }
            }
            let under_way = traffic.ahead.len();
            let takes_turns = is_ordered && is_quick && under_way > 0 && began.elapsed() < QUICK;
            let may_go = |(outgoing, _): &mut (Outgoing, _)| {
                self.set_apart(outgoing);
                traffic.order.is_free(&outgoing.contents)
            };
            if end.is_none()
                && !takes_turns
                && let Some((outgoing, permit)) = ready.take_if(may_go)
            {
                began = Instant::now();
                self.set_out(outgoing, permit, &mut traffic);
                // What was held may be looked through at once.
                continue;
            }
            self.context.limit.in_use(under_way);
            let waits = self.post.must_wait();
            let stands_aside = end.is_none() && course.has_aside();
            let window = self.post.share(self.context.limit.window());
            let has_room = under_way < window && traffic.aside.has_room();
            let open = end.is_none() && ready.is_none() && !waits && has_room;
            let is_blocked = end.is_none() && ready.is_some() && !takes_turns;
            let explains = traffic.aside.patience(is_blocked);
            tokio::select! {
                biased;
                Some(ended) = traffic.ahead.next(), if under_way > 0 => {
                    is_quick = began.elapsed() < QUICK;
                    let setback = self.ended(ended, course, &mut traffic);
                    let is_due = looked.is_none_or(|looked| looked.elapsed() >= LOOK_AGAIN);
                    if setback.is_none() && is_due {
                        looked = Some(Instant::now());
                        self.post.make_way(&self.ctx).await;
                    }
                    end = match (setback, end) {
                        (None, None) if course.went_past() => Some(Ok(End::Again)),
                        (setback, end) => later_of(end, setback),
                    };
                }
                Some(ended) = traffic.aside.running.next(), if !traffic.aside.running.is_empty() => {
                    traffic.aside.ended(&ended.outgoing);
                    end = later_of(end, self.ended(ended, course, &mut traffic));
                }
                () = stop.cancelled() => {
                    self.finish(traffic, course).await;
                    return Ok(End::Stopped);
                }
                () = self.until(halted, true), if end.is_none() => end = Some(Ok(End::Halted)),
                gathered = gathering.gather(self, course), if open => match gathered {
                    Ok((gathered, ..)) if course.stands_aside(gathered.first_position()) => {}
                    Ok((gathered, progress, permit)) => {
                        ready = Some((self.outgoing(gathered, progress), permit));
                    }
                    // What is under way ends first, so that it is not sent twice.
                    Err(trouble) => end = Some(Err(trouble)),
                },
                () = tokio::time::sleep(LOOK_AGAIN), if waits => {}
                () = tokio::time::sleep_until(began + QUICK), if takes_turns && ready.is_some() => {}
                () = sleep_until(explains), if explains.is_some() => traffic.aside.hurry(self),
                () = tokio::time::sleep_until(patience), if stands_aside && under_way == 0 => {
                    course.clear_poison_candidates();
                    end = Some(Ok(End::Again));
                }
            }
        }
        end.unwrap_or(Ok(End::Again))
    }

    /// Waits until an operator lets this lane send, or does not.
    async fn until(&self, halted: &mut watch::Receiver<Halted>, is_halted: bool) {
        // What is owed to an endpoint that is gone has a queue of its own, and goes where the others go.
        let owner = QueueKey::parse(self.queue.name()).map(|(owner, _)| owner);
        let names = [Some(&*self.context.component), owner];
        let concerns = |halted: &Halted| {
            let mut names = names.iter().flatten();
            names.any(|name| halted.halt(name).is_some())
        };
        // Its sender lives as long as the process.
        let _ = halted
            .wait_for(|halted| concerns(halted) == is_halted)
            .await;
    }

    /// Sends nothing until an operator says to go on, or until told to stop.
    async fn rest(
        &self,
        course: &mut RetryState,
        halted: &mut watch::Receiver<Halted>,
        stop: &CancellationToken,
    ) {
        self.ctx.services().ledger().goes_on(self.queue.name());
        tokio::select! {
            () = self.until(halted, false) => {}
            () = stop.cancelled() => {}
        }
        course.rested();
    }

    /// A request that nobody has looked into yet.
    fn outgoing(&self, gathered: MergedRequest, progress: Progress) -> Outgoing {
        Outgoing {
            contents: gathered.contents(),
            gathered,
            progress,
            apart: None,
            changes: None,
            signal: None,
        }
    }

    /// Looks whether something in a request is of those whose items were refused lately, so that it goes by itself,
    /// and what of the rest must arrive in order.
    fn set_apart(&self, outgoing: &mut Outgoing) {
        let suspects = self.suspects();
        if outgoing.changes == Some(suspects.changes()) {
            return;
        }
        outgoing.changes = Some(suspects.changes());
        let Outgoing {
            gathered, progress, ..
        } = outgoing;
        if progress.last.is_none() {
            progress.begin_anew();
            if !suspects.is_empty() {
                let (mut layout, items) = (gathered.layout(), gathered.items());
                let named = gathered.named(suspects.cited().unwrap_or_default());
                let begins = layout.arrange(&(0..items), |item, identity| {
                    suspects.has(identity) || named.contains(&item)
                });
                if begins < items {
                    progress.set_apart(layout, items, begins);
                }
            }
        }
        drop(suspects);
        let form = self.context.form;
        let Some(layout) = progress.layout.clone().filter(|_| form.is_ordered()) else {
            outgoing.contents = gathered.contents();
            outgoing.apart = None;
            return;
        };
        let contents = |apart| {
            let places = progress.places_left(apart);
            Contents::known(form, places.flat_map(|places| layout.origins(places)))
        };
        let apart = form.has_series().then(|| contents(true));
        (outgoing.contents, outgoing.apart) = (contents(false), apart);
    }

    /// Sends a request, or holds it if all of it goes beside the lane.
    fn set_out(self: &Arc<Self>, outgoing: Outgoing, permit: RequestPermit, traffic: &mut Traffic) {
        let position = outgoing.gathered.first_position();
        for contents in [Some(&outgoing.contents), outgoing.apart.as_ref()] {
            contents
                .into_iter()
                .for_each(|contents| traffic.order.enter(position, contents));
        }
        match outgoing.progress.is_aside() {
            true => traffic.aside.hold(outgoing),
            false => traffic.ahead.push(self.job(outgoing, Way::Ahead(permit))),
        }
    }

    /// Sends what is left of a request, and keeps what was refused for good.
    pub(super) fn job(self: &Arc<Self>, mut outgoing: Outgoing, way: Way) -> Job {
        let lane = self.clone();
        let work = async move {
            let Outgoing {
                gathered,
                progress,
                signal,
                ..
            } = &mut outgoing;
            progress.last = Some(gathered.last());
            progress.since.get_or_insert_with(Instant::now);
            let (context, retry) = (&lane.context, &lane.retry);
            let sent = match (way, signal.as_ref()) {
                (Way::Beside, Some(signal)) => {
                    let searched = context
                        .search(gathered, progress, retry, &signal.end)
                        .boxed();
                    let searched = searched.await;
                    match searched {
                        Err(Stop::Aside) if signal.explains() => Err(Stop::Unexplained),
                        searched => searched,
                    }
                }
                (Way::Explained, _) => {
                    progress.explain(&lane.suspects());
                    match progress.is_done() {
                        true => Ok(()),
                        false => Err(Stop::Aside),
                    }
                }
                (Way::Ahead(_permit), _) => context.send(gathered, progress).boxed().await,
                (Way::Beside, None) => Err(Stop::Aside),
            };
            match &sent {
                Ok(()) => {
                    progress.balance(gathered.items());
                    lane.learn(gathered, progress);
                    lane.write_dead_letters(gathered, progress).await;
                }
                Err(Stop::Unexplained) => lane.learn(gathered, progress),
                Err(_) => {}
            }
            Ended {
                outgoing,
                stop: sent.err(),
            }
        };
        // A task of its own, so that compressing and sending use all cores; gone with the job.
        let task = AbortOnDropHandle::new(tokio::spawn(work));
        async move {
            match task.await {
                Ok(ended) => ended,
                Err(error) => interrupted(error).await,
            }
        }
        .boxed()
    }

    /// Settles a request that is done, or notes what is left of it.
    fn ended(
        &self,
        ended: Ended,
        course: &mut RetryState,
        traffic: &mut Traffic,
    ) -> Option<RetryableFailure> {
        let Ended { outgoing, stop } = ended;
        let first = outgoing.gathered.first_position();
        let goes_on = matches!(stop, Some(Stop::Aside));
        let has_main = outgoing.progress.places_left(false).next().is_some();
        let holds = goes_on && self.context.form.has_series();
        if !(holds && has_main) {
            traffic.order.leave(&outgoing.contents);
        }
        if let Some(apart) = outgoing.apart.as_ref().filter(|_| !holds) {
            traffic.order.leave(apart);
        }
        match stop {
            Some(Stop::SetBack(setback)) => {
                if setback.suspect && !self.context.form.is_ordered() {
                    course.suspect(first);
                }
                course.again.insert(first, outgoing.progress);
                return Some(setback);
            }
            // It was told to end, which says nothing of the backend.
            Some(Stop::Aside) if outgoing.signal.is_some() => {
                traffic.aside.hold(outgoing);
                return None;
            }
            Some(Stop::Aside) => traffic.aside.hold(outgoing),
            Some(Stop::Unexplained) => traffic.aside.explain_later(outgoing),
            None => {
                course.again.remove(&first);
                self.settle(&outgoing.gathered, &outgoing.progress);
            }
        }
        if let Some(outage) = course.succeeded() {
            tracing::info!(component = %self.ctx.id(), ?outage, "backend takes data again");
            self.ctx.services().ledger().goes_on(self.queue.name());
        }
        self.pauses.end(&self.ctx, self.queue.name());
        None
    }

    /// A request that begins with a record.
    pub(super) fn gathered(&self, entry: &wal::Entry) -> Result<MergedRequest, String> {
        MergedRequest::new(self.context.form, self.settings.merge_bytes_max, entry)
    }

    fn suspects(&self) -> MutexGuard<'_, RecentlyRejected> {
        self.context.suspects()
    }

    /// Learns from a request that is done whose items are refused.
    fn learn(&self, gathered: &MergedRequest, progress: &Progress) {
        if let Some(refused) = &progress.cited {
            self.suspects().cite(&refused.said);
        }
        if let Some(layout) = &progress.layout {
            let refused = progress.losses().iter().filter(|loss| loss.words.is_some());
            let refused = refused.map(|loss| (&loss.places, loss.reason == OUT_OF_ORDER));
            let open = progress
                .places_left(false)
                .chain(progress.places_left(true));
            self.suspects()
                .learn(layout, gathered.items(), refused, open);
        }
    }

    /// Settles the records of a request that is done.
    fn settle(&self, gathered: &MergedRequest, progress: &Progress) {
        for loss in progress.losses() {
            let items = loss.places.end - loss.places.start;
            let bytes = gathered.plain_bytes() / gathered.items().max(1) * items;
            let (destination, tenant) = (&self.context.destination, &self.context.key.tenant);
            destination.lost(tenant, loss.reason, items, bytes);
        }
        for (parts, (position, _)) in gathered.outcomes(progress).iter().zip(&gathered.entries) {
            let dropped: Vec<_> = parts
                .iter()
                .map(|(name, items)| (&**name, *items))
                .collect();
            let outcome = match dropped.as_slice() {
                [] => wal::Outcome::Delivered,
                dropped => wal::Outcome::Mixed { dropped },
            };
            self.queue.settle(*position, outcome);
        }
    }

    /// Notes a setback and says how long to wait.
    async fn set_back(&self, course: &mut RetryState, setback: &RetryableFailure) -> Duration {
        let (pause, failing) = course.failed(setback, &self.retry);
        let (message, key) = (&setback.message, &self.context.key);
        tracing::warn!(
            component = %self.ctx.id(), signal = %key.signal, tenant = %key.tenant,
            retry_in = ?pause, failing_for = ?failing, "not delivered: {message}"
        );
        let known = ledger::RetryableFailure {
            message: message.clone(),
            since: SystemTime::now().checked_sub(failing),
            again: SystemTime::now() + pause,
        };
        self.ctx
            .services()
            .ledger()
            .set_back(self.queue.name(), known);
        match &setback.fault {
            Some(fault) => self
                .pauses
                .begin(&self.ctx, self.queue.name(), fault.clone()),
            None => self.give_up(course).await,
        }
        pause
    }

    /// Drops the requests that have failed for longer than the operator allows.
    async fn give_up(&self, course: &mut RetryState) {
        let expired = course.expired(&self.retry);
        if expired.is_empty() {
            return;
        }
        let Ok(mut reader) = self.queue.reader() else {
            return;
        };
        for (first, mut progress, reason) in expired {
            let Some(gathered) = self.read_again(&mut reader, first, &progress).await else {
                continue;
            };
            progress.give_up(gathered.items(), reason);
            let component = self.ctx.id();
            tracing::error!(%component, items = gathered.items(), reason, "data dropped");
            self.write_dead_letters(&gathered, &mut progress).await;
            self.settle(&gathered, &progress);
        }
    }

    /// The records of a request that failed, which begins with this one. Those before it are passed
    /// by.
    async fn read_again(
        &self,
        reader: &mut wal::Reader,
        first: wal::Position,
        progress: &Progress,
    ) -> Option<MergedRequest> {
        let last = progress.last?;
        let mut gathered: Option<MergedRequest> = None;
        loop {
            let next = tokio::time::timeout(READ_WAIT, reader.next()).await;
            let entry = next.ok()?.ok()?;
            match &mut gathered {
                Some(gathered) => gathered.append(&entry).ok()?,
                None if entry.position < first => continue,
                None => gathered = Some(self.gathered(&entry).ok()?),
            }
            if entry.position >= last {
                return gathered;
            }
        }
    }

    /// Gives requests under way a moment to end when the lane stops.
    async fn finish(self: &Arc<Self>, mut traffic: Traffic, course: &mut RetryState) {
        let ends = async {
            loop {
                traffic.aside.end(self, course);
                let ended = tokio::select! {
                    Some(ended) = traffic.ahead.next() => ended,
                    Some(ended) = traffic.aside.running.next() => {
                        traffic.aside.ended(&ended.outgoing);
                        ended
                    }
                    else => return,
                };
                self.ended(ended, course, &mut traffic);
            }
        };
        let _ = tokio::time::timeout(STOP_GRACE, ends).await;
    }

    /// Keeps what the destination refused for good, so that it can be settled. Where there is no room for
    /// it, it is given up after a while: a queue must not stand still for what will never be delivered.
    async fn write_dead_letters(&self, gathered: &MergedRequest, progress: &mut Progress) {
        let component = &self.context.component;
        let letters = match self.context.letters(gathered, progress).await {
            Ok(letters) if letters.is_empty() => return,
            Ok(letters) => letters,
            Err(error) => {
                tracing::error!(%component, "cannot keep the dead letters of a permanent error: {error}");
                return progress.forget_letters();
            }
        };
        let mut refused: BTreeMap<&str, (u64, &str)> = BTreeMap::new();
        for letter in &letters {
            refused
                .entry(&letter.reason)
                .or_insert((0, &letter.words))
                .0 += letter.items;
        }
        for (reason, (items, words)) in refused {
            let (signal, tenant) = (&self.context.key.signal, &self.context.key.tenant);
            tracing::error!(
                %component, %signal, %tenant, items, reason, "permanent error from the backend: {words}"
            );
        }
        let dead_letters = DeadLetters::new(self.ctx.services().log().clone());
        let deadline = Instant::now() + LETTER_WAIT_MAX;
        while let Err(error) = dead_letters.write_dead_letters(component, &letters).await {
            let for_good = matches!(error, wal::CommitError::TooLarge { .. });
            if for_good || Instant::now() >= deadline {
                tracing::error!(%component, "no room for dead letters, which are dropped: {error}");
                return progress.forget_letters();
            }
            tokio::time::sleep(READ_RETRY).await;
        }
    }
}

/// Sleeps until then, or for ever.
async fn sleep_until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

/// What ends a delivery, with another setback: the longest wait that any answer asked for holds.
fn later_of(
    end: Option<Result<End, ReadError>>,
    setback: Option<RetryableFailure>,
) -> Option<Result<End, ReadError>> {
    match (end, setback) {
        (end, None) => end,
        (Some(Err(trouble)), _) => Some(Err(trouble)),
        (Some(Ok(End::SetBack(one))), Some(other)) => {
            let after = one.after.max(other.after);
            Some(Ok(End::SetBack(RetryableFailure {
                after,
                fault: one.fault.or(other.fault),
                unready: one.unready && other.unready,
                ..other
            })))
        }
        (_, Some(setback)) => Some(Ok(End::SetBack(setback))),
    }
}

//! What is done with the spans of one tenant: reads them in the log when they come, decides about traces
//! when it is time, reads the spans of those that are sampled once more, and hands them on.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{Batch, Consumer, Context, Otlp, Payload, QueueKey, Refusal, RefusalKind},
    cluster::Owners,
    delivery::{Intake, batch_of},
    graph::ComponentContext,
    trail::{Decision, Question, TraceId, trace_id},
};
use futures::{StreamExt, stream};
use protos::{Grain, Part, Signal, Span};
use ring::RingKey;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    journal::Journal,
    meters::Meters,
    policies::{Policies, Verdict},
    traces::{Decisions, End, Fate, Reason, Record, Rules, Trace, Traces},
};
use crate::sharing::Sharing;

/// How often it is looked which traces are to be decided, as in the Collector.
const TICK: Duration = Duration::from_secs(1);

/// Bytes of records that are read again at once.
const READ_BYTES_MAX: usize = 8 << 20;

/// Bytes up to which spans of several records are handed on as one batch.
const BATCH_BYTES: usize = 1 << 20;

/// Batches that are handed on at once: their commits share a sync.
const BATCHES_AT_ONCE: usize = 8;

/// The part of all open traces that is decided early when there are too many: each round costs a sync.
const EARLY_PART: usize = 10;

/// For how long traces are looked for that are another node's, after the cluster's members have changed or
/// one was not reached: until all nodes agree who owns what.
const MOVING: Duration = Duration::from_secs(10);

/// How long to wait before a log that cannot be read is tried again.
const READ_RETRY: Duration = Duration::from_secs(1);

/// What the workers of all tenants have in common.
pub(super) struct Common {
    pub(super) ctx: ComponentContext,
    pub(super) intake: Intake,
    /// Where the spans of sampled traces go.
    pub(super) output: Arc<dyn Consumer>,
    pub(super) sharing: Option<Sharing>,
    pub(super) rules: Rules,
    /// For all tenants together, so that what limits a rate limits the component's.
    pub(super) policies: Mutex<Policies>,
    /// The reasons for which spans are dropped, by the numbers of policies.
    pub(super) drop_reasons: Vec<String>,
    pub(super) meters: Meters,
    /// Undecided traces of all tenants.
    pub(super) open: AtomicUsize,
    pub(super) open_max: usize,
    /// Whether reading waits when there are too many, instead of some being decided early.
    pub(super) blocks: bool,
}

/// Told to stop before it was done.
struct Stopped;

pub(super) struct Worker {
    common: Arc<Common>,
    key: QueueKey,
    queue: wal::Queue,
    traces: Traces,
    journal: Journal,
    /// The last record that was read.
    read: wal::Position,
    /// Whether spans were handed on of which the journal does not know that they were.
    carried_out: bool,
    /// Traces of this tenant that are counted in `Common::open`.
    counted: usize,
    moving: Option<Moving>,
    stop: CancellationToken,
}

/// Which traces are another node's.
struct Moving {
    sharing: Sharing,
    owners: watch::Receiver<Arc<Owners>>,
    /// Until when they are looked for.
    until: Option<Instant>,
    /// Spans that this node has taken for others, when it was last looked.
    taken_for_others: u64,
    /// Whether this node has owned anything yet: what it finds in its log when it starts may be its own
    /// again in a moment.
    was_member: bool,
}

/// Spans on their way, all to the same place and with the same context.
struct Lot {
    to: u64,
    context: Context,
    /// Encoded requests, and how many bytes and spans these are.
    bodies: Vec<Bytes>,
    bytes: usize,
    spans: u64,
    /// The records out of which they are.
    records: Vec<u32>,
}

/// Where spans go.
enum Way {
    /// To the component's output, whatever their number is.
    On,
    /// To the member of the cluster with their number.
    Members(Vec<String>),
}

/// Spans that did not arrive.
struct Failure {
    to: u64,
    records: Vec<u32>,
    /// What becomes of them; none if they stay here.
    end: Option<End>,
}

/// The number of spans that nobody wants.
const NOBODY: u64 = u64::MAX;

// === impl Worker ===

impl Worker {
    /// Takes up what an earlier life has left in the log.
    ///
    /// # Errors
    /// If the log cannot give it out.
    pub(super) async fn new(
        common: Arc<Common>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
    ) -> Result<Self, String> {
        let rules = common.rules.clone();
        let (log, name) = (
            common.ctx.services().log(),
            key.journal_name(common.ctx.id()),
        );
        let keep = rules.sampled_max + rules.not_sampled_max;
        let (journal, past) = Journal::open(log, name, keep).await?;
        let moving = common.sharing.clone().map(|sharing| {
            let mut owners = sharing.owners();
            owners.mark_changed();
            Moving {
                sharing,
                owners,
                until: None,
                taken_for_others: 0,
                was_member: false,
            }
        });
        Ok(Self {
            traces: Traces::new(rules, past, Instant::now()),
            common,
            key,
            queue,
            journal,
            read: wal::Position::default(),
            carried_out: false,
            counted: 0,
            moving,
            stop,
        })
    }

    /// Works until told to stop. What is not decided then stays in the log.
    ///
    /// # Errors
    /// If the log cannot be read; a new worker can try again.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let mut reader = self.queue.reader().map_err(|error| error.to_string())?;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stop = self.stop.clone();
        let ctx = &self.common.ctx;
        let mut questions = ctx.services().trail().decider(ctx.id());
        loop {
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => Err(Stopped),
                _ = ticks.tick() => self.round().await,
                Some(question) = questions.recv() => {
                    self.answer(question);
                    Ok(())
                }
                entry = reader.next(), if !self.waits_for_room() => {
                    self.take(&entry.map_err(|error| error.to_string())?)?;
                    self.make_room().await
                }
            };
            if ended.is_err() {
                self.end().await;
                return Ok(());
            }
        }
    }

    /// Says what is known of a trace.
    fn answer(&self, question: Question) {
        let fate = self.traces.fate(&question.trace, Instant::now());
        // Who asked may not wait any more.
        let _ = question
            .answer
            .send(fate.map(|fate| self.common.tell(fate)));
    }

    /// Notes what is in a record.
    fn take(&mut self, entry: &wal::Entry) -> Result<(), String> {
        let batch = batch_of(&self.key, &entry.record)?;
        let body = batch.payload.otlp().and_then(|otlp| {
            let body = otlp.bytes();
            body.map_err(|error| Refusal::invalid("malformed", error.to_string()))
        });
        let body = body.map_err(|refusal| refusal.to_string())?;
        let settled = self.traces.take(entry.position, &body, Instant::now());
        self.read = entry.position;
        self.settle(settled);
        self.count();
        Ok(())
    }

    /// Whether nothing more is read until traces are decided.
    fn waits_for_room(&self) -> bool {
        self.common.blocks && self.common.open.load(Ordering::Relaxed) >= self.common.open_max
    }

    /// Decides early about those that have waited longest, if there are too many traces.
    async fn make_room(&mut self) -> Result<(), Stopped> {
        let common = &self.common;
        if common.blocks || common.open.load(Ordering::Relaxed) <= common.open_max {
            return Ok(());
        }
        let early = (common.open_max / EARLY_PART).max(1).min(self.traces.len());
        if early == 0 {
            return Ok(());
        }
        common.meters.early.inc_by(early as u64);
        self.traces.hasten(early);
        self.round().await
    }

    /// Decides about the traces whose time has come, and carries it out.
    async fn round(&mut self) -> Result<(), Stopped> {
        self.move_away().await?;
        let due = self.traces.due(Instant::now());
        if !due.is_empty() || self.carried_out {
            let ended = self.decide(due).await;
            self.journal.trim(self.traces.cursor());
            self.count();
            ended?;
        }
        Ok(())
    }

    async fn decide(&mut self, due: Vec<(TraceId, Trace)>) -> Result<(), Stopped> {
        let (ended, decisions, reasons) = self.ask_policies(due);
        // Without it a crash in this moment may decide again, about a part of a trace: no reason to stop.
        if let Err(error) = self.journal.note(self.read, &decisions).await {
            let component = self.common.ctx.id();
            tracing::warn!(%component, "decisions are not on the disk: {error}");
        }
        let sampled = ended.iter().filter(|(.., end)| *end == End::HandedOn);
        let sampled: Vec<_> = sampled.map(|(id, trace, _)| (*id, 0, trace)).collect();
        self.carried_out = false;
        let failures = self.carry(&sampled, &Way::On).await?;
        self.carried_out = !sampled.is_empty();
        let failed = ends(&failures);
        for (_, trace, end) in &ended {
            self.close(trace, *end, &failed);
        }
        for ((id, is_sampled), reason) in decisions.into_iter().zip(reasons) {
            self.traces.remember(id, is_sampled, reason);
        }
        Ok(())
    }

    /// What becomes of each trace, and which of it was decided just now, with the reason for each decision.
    fn ask_policies(
        &self,
        due: Vec<(TraceId, Trace)>,
    ) -> (Vec<(TraceId, Trace, End)>, Decisions, Vec<Reason>) {
        let now = Instant::now();
        let mut policies = self
            .common
            .policies
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (mut decisions, mut reasons) = (Decisions::new(), Vec::new());
        let mut decide = |(id, trace): (TraceId, Trace)| {
            let by = |policy| u16::try_from(policy).map_or(Reason::Unknown, Reason::Policy);
            let (end, reason) = match trace.end {
                Some(End::HandedOn) => return (id, trace, End::HandedOn),
                Some(end) => (end, Reason::TooLarge),
                None => match policies.decide(&id, &trace.facts, now) {
                    Verdict::Sampled(policy) => (End::HandedOn, by(policy)),
                    Verdict::NotSampled => (End::NotSampled, Reason::NoPolicy),
                    Verdict::Dropped(policy) => (End::Dropped(policy), by(policy)),
                },
            };
            reasons.push(reason);
            decisions.push((id, end == End::HandedOn));
            self.common.meters.decided(end);
            (id, trace, end)
        };
        let ended = due.into_iter().map(&mut decide).collect();
        self.common.meters.answered(&policies.take_answers());
        (ended, decisions, reasons)
    }

    /// Reads the spans of these traces once more and takes each to the number beside it.
    async fn carry(
        &self,
        traces: &[(TraceId, u64, &Trace)],
        way: &Way,
    ) -> Result<Vec<Failure>, Stopped> {
        let wanted: HashMap<TraceId, u64> = traces.iter().map(|(id, to, _)| (*id, *to)).collect();
        let wanted = Arc::new(wanted);
        let pieces = traces.iter().flat_map(|(.., trace)| &trace.pieces);
        let numbers: HashSet<u32> = pieces.map(|(record, _)| *record).collect();
        let records = numbers.into_iter().filter_map(|number| {
            let record = self.traces.record(number)?;
            Some((record.position, (number, record.bytes)))
        });
        // In the order of the log, in which the disk has them.
        let mut records: BTreeMap<wal::Position, (u32, usize)> = records.collect();
        let mut failures = Vec::new();
        while !records.is_empty() {
            let (mut at_once, mut bytes) = (BTreeMap::new(), 0);
            while bytes < READ_BYTES_MAX
                && let Some((position, (number, length))) = records.pop_first()
            {
                bytes += length;
                at_once.insert(position, number);
            }
            let lots = self.gather(at_once, wanted.clone(), &mut failures).await?;
            let deliveries = lots.into_iter().map(|lot| self.deliver(lot, way));
            let mut deliveries = stream::iter(deliveries).buffer_unordered(BATCHES_AT_ONCE);
            while let Some(delivered) = deliveries.next().await {
                failures.extend(delivered?);
            }
        }
        Ok(failures)
    }

    /// The wanted spans of some records, in lots. Records that are damaged are added to the failures.
    async fn gather(
        &self,
        records: BTreeMap<wal::Position, u32>,
        wanted: Arc<HashMap<TraceId, u64>>,
        failures: &mut Vec<Failure>,
    ) -> Result<Vec<Lot>, Stopped> {
        loop {
            let (queue, key) = (self.queue.clone(), self.key.clone());
            let (numbers, wanted) = (records.clone(), wanted.clone());
            let gather = move || gather(&queue, &key, &numbers, &wanted);
            let gathered = tokio::task::spawn_blocking(gather).await;
            match gathered.unwrap_or_else(|error| Err(error.to_string())) {
                Ok((lots, damaged)) => {
                    failures.extend(damaged);
                    return Ok(lots);
                }
                Err(error) => {
                    let component = self.common.ctx.id();
                    tracing::error!(%component, "cannot read sampled spans again: {error}");
                    self.pause(READ_RETRY).await?;
                }
            }
        }
    }

    /// Takes a lot where it belongs. To the output it is taken again and again until it is durable there,
    /// or refused for good; a member of the cluster is asked once.
    async fn deliver(&self, lot: Lot, way: &Way) -> Result<Option<Failure>, Stopped> {
        let (to, records) = (lot.to, lot.records);
        let body = protos::merge(&lot.bodies);
        let batch = Batch {
            context: lot.context,
            payload: Payload::Otlp(Otlp::plain(Signal::Traces, lot.spans, body)),
        };
        if let Way::Members(members) = way {
            let given = match (&self.common.sharing, members.get(to as usize)) {
                (Some(sharing), Some(member)) => sharing.give(member, &batch).await.is_ok(),
                _ => false,
            };
            let end = None;
            return Ok((!given).then_some(Failure { to, records, end }));
        }
        let output = &*self.common.output;
        let mut has_waited = false;
        loop {
            let refusal = match self.common.intake.submit(output, batch.clone()).await {
                Ok(_) => return Ok(None),
                Err(refusal) => refusal,
            };
            let (RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after }) =
                refusal.kind
            else {
                let component = self.common.ctx.id();
                tracing::error!(%component, "permanent error, sampled spans are dropped: {refusal}");
                let end = Some(End::Refused(refusal.reason));
                return Ok(Some(Failure { to, records, end }));
            };
            if !std::mem::replace(&mut has_waited, true) {
                let component = self.common.ctx.id();
                tracing::warn!(%component, "sampled spans stay queued in the WAL: {refusal}");
            }
            self.pause(retry_after).await?;
        }
    }

    async fn pause(&self, duration: Duration) -> Result<(), Stopped> {
        tokio::select! {
            () = sleep(duration) => Ok(()),
            () = self.stop.cancelled() => Err(Stopped),
        }
    }

    /// Hands undecided traces to the nodes that own them now. What does not arrive stays here, and is
    /// decided here if its time comes first.
    async fn move_away(&mut self) -> Result<(), Stopped> {
        let Some(owners) = self.moving.as_mut().and_then(Moving::look) else {
            return Ok(());
        };
        let Some((me, ring)) = owners.shared() else {
            return Ok(());
        };
        let owner = |id: &TraceId| ring.owner_index(RingKey::of(id));
        let is_mine = |index: Option<usize>| {
            index
                .and_then(|index| ring.members().get(index))
                .is_none_or(|name| name == me)
        };
        let leaving = self.traces.leaving(|id| !is_mine(owner(id)));
        if leaving.is_empty() {
            return Ok(());
        }
        let to = |id: &TraceId| owner(id).map_or(NOBODY, |index| index as u64);
        let traces: Vec<_> = leaving
            .iter()
            .map(|(id, trace)| (*id, to(id), trace))
            .collect();
        let way = Way::Members(ring.members().to_vec());
        let failures = self.carry(&traces, &way).await?;
        let staying = failures.iter().filter(|failure| failure.end.is_none());
        let staying: HashSet<u64> = staying.map(|failure| failure.to).collect();
        let failed = ends(&failures);
        for (id, trace) in leaving {
            match staying.contains(&to(&id)) {
                true => self.traces.put_back(id, trace),
                false => self.close(&trace, End::HandedOn, &failed),
            }
        }
        self.count();
        Ok(())
    }

    /// Takes the spans of a trace off their records, but for those of which something else became.
    fn close(&mut self, trace: &Trace, end: End, failed: &HashMap<u32, End>) {
        for (record, spans) in &trace.pieces {
            let end = match end {
                End::HandedOn => failed.get(record).copied().unwrap_or(end),
                end => end,
            };
            let settled = self.traces.end(*record, *spans, end);
            self.settle(settled);
        }
    }

    /// Settles a record of which nothing is left.
    fn settle(&self, record: Option<Record>) {
        let Some(record) = record else {
            return;
        };
        let dropped = record
            .lost
            .iter()
            .map(|(end, spans)| (self.common.reason(*end), *spans));
        let dropped: Vec<(&str, u64)> = dropped.collect();
        let outcome = match &dropped[..] {
            [] => wal::Outcome::Delivered,
            dropped => wal::Outcome::Mixed { dropped },
        };
        self.queue.settle(record.position, outcome);
    }

    /// Keeps the number of open traces of all tenants.
    fn count(&mut self) {
        let open = &self.common.open;
        open.fetch_add(self.traces.len(), Ordering::Relaxed);
        let all = open.fetch_sub(self.counted, Ordering::Relaxed) - self.counted;
        self.counted = self.traces.len();
        self.common.meters.open.set(all as i64);
    }

    /// Lets others have what is theirs, and sees to it that nothing is handed on twice.
    async fn end(&mut self) {
        // Stopped is what it is already.
        let _ = self.move_away().await;
        if self.carried_out {
            let _ = self.journal.note(self.read, &[]).await;
        }
        self.common.open.fetch_sub(self.counted, Ordering::Relaxed);
    }
}

impl Moving {
    /// Who owns what, if there may be traces here that are another node's.
    fn look(&mut self) -> Option<Arc<Owners>> {
        let now = Instant::now();
        let taken = self.sharing.taken_for_others();
        let were_taken = std::mem::replace(&mut self.taken_for_others, taken) != taken;
        if were_taken || self.owners.has_changed().unwrap_or_default() {
            self.until = Some(now + MOVING);
        }
        let owners = self.owners.borrow_and_update().clone();
        let is_member = owners.shared().is_none_or(|(me, ring)| {
            let mut members = ring.members().iter();
            members.any(|member| member == me)
        });
        self.was_member |= is_member;
        let looks = self.was_member && self.until.is_some_and(|until| now < until);
        looks.then_some(owners)
    }
}

impl Common {
    /// What is known of a trace, in words.
    fn tell(&self, fate: Fate) -> Decision {
        let (is_sampled, reason) = match fate {
            Fate::Waits { spans, left } => {
                let left = left.as_secs();
                return Decision::Waits(format!(
                    "has {spans} spans of it and decides about them in {left} s"
                ));
            }
            Fate::Decided(is_sampled, reason) => (is_sampled, reason),
        };
        let name = |number: u16| {
            let policies = self.policies.lock();
            let policies = policies.unwrap_or_else(PoisonError::into_inner);
            let name = policies.names().nth(number.into());
            name.unwrap_or_default().to_owned()
        };
        match (is_sampled, reason) {
            (true, Reason::Policy(number)) => {
                Decision::Kept(format!("has sampled it: its policy {} does", name(number)))
            }
            (true, _) => Decision::Kept("has sampled it".to_owned()),
            (false, Reason::Policy(number)) => {
                Decision::Dropped(format!("has dropped it: its policy {} does", name(number)))
            }
            (false, Reason::TooLarge) => Decision::Dropped(
                "has not sampled it: it is larger than maximum_trace_size_bytes".to_owned(),
            ),
            (false, Reason::NoPolicy) => {
                Decision::Dropped("has not sampled it: no policy does".to_owned())
            }
            (false, Reason::Unknown) => Decision::Dropped("has not sampled it".to_owned()),
        }
    }

    /// The reason under which the log counts spans that were not handed on.
    fn reason(&self, end: End) -> &str {
        match end {
            End::HandedOn => "",
            End::NotSampled => "not_sampled",
            End::Dropped(policy) => self
                .drop_reasons
                .get(policy)
                .map_or("dropped", String::as_str),
            End::TooLarge => "trace_too_large",
            End::Damaged => "damaged",
            End::Refused(reason) => reason,
        }
    }
}

/// Reads records once more, and cuts the wanted spans out of them.
fn gather(
    queue: &wal::Queue,
    key: &QueueKey,
    numbers: &BTreeMap<wal::Position, u32>,
    wanted: &HashMap<TraceId, u64>,
) -> Result<(Vec<Lot>, Option<Failure>), String> {
    let positions: Vec<_> = numbers.keys().copied().collect();
    let records = queue
        .read_again(&positions)
        .map_err(|error| error.to_string())?;
    let mut missing = numbers.clone();
    let mut lots: Vec<Lot> = Vec::new();
    for (position, record) in records {
        let Some(number) = missing.remove(&position) else {
            continue;
        };
        let batch = batch_of(key, &record)?;
        let otlp = batch
            .payload
            .otlp()
            .map_err(|refusal| refusal.to_string())?;
        let body = otlp.bytes().map_err(|error| error.to_string())?;
        let parts = protos::split(Signal::Traces, &body, Grain::Entry, |span| {
            let to = wanted.get(&trace_id(Span::new(span)));
            to.copied().unwrap_or(NOBODY)
        });
        for part in parts.into_iter().filter(|part| part.bucket != NOBODY) {
            add(&mut lots, &batch.context, number, part);
        }
    }
    let damaged = (!missing.is_empty()).then(|| Failure {
        to: NOBODY,
        records: missing.into_values().collect(),
        end: Some(End::Damaged),
    });
    Ok((lots, damaged))
}

/// Adds a part of a record to the last lot that goes to the same place, if the two may be one batch.
fn add(lots: &mut Vec<Lot>, context: &Context, record: u32, part: Part) {
    let bytes = part.body.len();
    let fits = |lot: &&mut Lot| {
        lot.to == part.bucket
            && lot.bytes + bytes <= BATCH_BYTES
            && (&lot.context.metadata, lot.context.merging) == (&context.metadata, context.merging)
    };
    if let Some(lot) = lots.iter_mut().rev().find(fits) {
        lot.bodies.push(part.body);
        lot.bytes += bytes;
        lot.spans += part.items;
        lot.records.push(record);
        return;
    }
    lots.push(Lot {
        to: part.bucket,
        context: context.clone(),
        bodies: vec![part.body],
        bytes,
        spans: part.items,
        records: vec![record],
    });
}

/// What became of the spans of records that did not arrive.
fn ends(failures: &[Failure]) -> HashMap<u32, End> {
    let ends = failures
        .iter()
        .filter_map(|failure| Some((failure.end?, &failure.records)));
    ends.flat_map(|(end, records)| records.iter().map(move |record| (*record, end)))
        .collect()
}

#[cfg(test)]
mod tests;

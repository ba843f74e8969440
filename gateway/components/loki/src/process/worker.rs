//! Takes lines through the stages that may have to wait for what follows them.
//!
//! ```text
//! source -> the log -> Worker: stages, with the blocks of lines that are not complete -> outputs
//!              ^---------------- lines in these blocks ------------'
//! ```
//!
//! Whoever sent a line is answered when it is in the log, and it stays there until it is durable behind the
//! component: so a crash loses no half of a stack trace, and one that is still being written holds up nothing but
//! its own stream. What is in blocks when the other lines of its record are done gets a record of its own in the very
//! commit with which these are durable. So a crash repeats none of these; it may repeat a block whose record another
//! one was still waiting in.

use std::{collections::HashMap, ops::Range, rc::Rc, sync::Arc, time::Duration};

use engine::{
    batch::{Batch, Context, Effects, Loki, Payload, QueueKey, RefusalKind, Signal, Stream, With},
    delivery::{Intake, body_of, record_of},
};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    Component,
    line::Line,
    run,
    stage::Pass,
    stored::{self, Lines},
    unfinished::Unfinished,
};

/// Bytes of records that are taken together: one commit carries what comes of them.
const ROUND_BYTES: usize = 1 << 20;

/// How long it is certain for that nothing is at hand: a block is not ended while what follows it comes from the
/// disk.
const LOOK: Duration = Duration::from_millis(50);

/// What takes the lines of one tenant through the stages.
pub(super) struct Worker {
    component: Arc<Component>,
    intake: Intake,
    key: QueueKey,
    queue: wal::Queue,
    unfinished: Unfinished,
    /// The number of the next line.
    next: usize,
    /// Records of which lines are in blocks, by the number of their first line; none where it has not been read
    /// back yet.
    waiting: HashMap<usize, Option<wal::Position>>,
    /// The first lines of records that were written here and not read back yet, by what these are known as.
    written: HashMap<u64, usize>,
    /// Records that were read and are not settled.
    open: u64,
    started: Instant,
}

/// Records that came with the same context.
struct Round {
    context: Context,
    records: Vec<(wal::Position, Loki)>,
    /// When the last of them has arrived.
    arrived: Instant,
}

/// What became of a round.
#[derive(Default)]
struct Outcome {
    loki: Option<Loki>,
    /// Lines in blocks that need a record of their own.
    appends: Vec<(wal::Queue, wal::Record)>,
    effects: Effects,
    /// Records that are of no more use when this is durable.
    done: Vec<wal::Position>,
}

impl Worker {
    pub(super) fn new(component: Arc<Component>, key: QueueKey, queue: wal::Queue) -> Self {
        Self {
            intake: Intake::behind_backlog(&component.ctx),
            component,
            key,
            queue,
            unfinished: Unfinished::going_on(),
            next: 0,
            waiting: HashMap::new(),
            written: HashMap::new(),
            open: 0,
            started: Instant::now(),
        }
    }

    /// Works until told to stop. What is in blocks then is in the log, too, and goes on with the next worker.
    ///
    /// # Errors
    /// If the log cannot be read, or a newer version has written to it.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), String> {
        let reader = self.queue.reader();
        let mut reader = reader.map_err(|error| error.to_string())?;
        loop {
            let entries = tokio::select! {
                () = stop.cancelled() => return Ok(()),
                entries = self.read(&mut reader) => entries.map_err(|error| error.to_string())?,
            };
            let is_idle = entries.is_empty();
            let mut rounds = self.rounds(entries)?;
            if rounds.is_empty() {
                rounds.push(Round {
                    context: self.context(),
                    records: Vec::new(),
                    arrived: Instant::now(),
                });
            }
            for round in rounds {
                // The log gives out records in the order in which they have come.
                let known = match is_idle || self.has_all() {
                    true => Instant::now(),
                    false => round.arrived,
                };
                let context = round.context.clone();
                let outcome = self.process(round, known);
                if !self.forward(context, outcome, &stop).await {
                    return Ok(());
                }
            }
        }
    }

    fn context(&self) -> Context {
        Context {
            tenant: self.key.tenant.clone(),
            ..Context::default()
        }
    }

    /// Whether nothing is in the log that was not read.
    fn has_all(&self) -> bool {
        self.queue.owed_records() <= self.open
    }

    /// The next records; none if a block is due and nothing comes.
    async fn read(&mut self, reader: &mut wal::Reader) -> Result<Vec<wal::Entry>, wal::Error> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while bytes < ROUND_BYTES {
            let entry = match reader.try_next()? {
                Some(entry) => entry,
                None if !entries.is_empty() => break,
                None => match self.unfinished.soonest() {
                    None => reader.next().await?,
                    Some(due) => {
                        let until = due.max(Instant::now() + LOOK);
                        match timeout_at(until, reader.next()).await {
                            Ok(entry) => entry?,
                            Err(_) => break,
                        }
                    }
                },
            };
            bytes += entry.record.payload.len();
            entries.push(entry);
        }
        self.open += entries.len() as u64;
        Ok(entries)
    }

    /// The lines of records that this worker does not have yet.
    fn rounds(&mut self, entries: Vec<wal::Entry>) -> Result<Vec<Round>, String> {
        let mut rounds: Vec<Round> = Vec::new();
        for entry in entries {
            let (context, body) = body_of(&self.key, &entry.record)?;
            let lines = Lines::read(&body)?;
            if let Some(first) = self.written.remove(&lines.known_as) {
                match self.waiting.get_mut(&first) {
                    Some(position) => *position = Some(entry.position),
                    // Its lines have left their blocks meanwhile.
                    None => self.settle(entry.position),
                }
                continue;
            }
            // What an earlier life has left waits anew: what follows it may have been written meanwhile.
            let age = entry.record.accepted_at.elapsed().unwrap_or_default();
            let arrived = Instant::now().checked_sub(age);
            let arrived = arrived.map_or(self.started, |at| at.max(self.started));
            let record = (entry.position, lines.loki());
            match rounds.last_mut() {
                Some(round)
                    if (&round.context.metadata, round.context.merging)
                        == (&context.metadata, context.merging) =>
                {
                    round.records.push(record);
                    round.arrived = arrived;
                }
                _ => rounds.push(Round {
                    context,
                    records: vec![record],
                    arrived,
                }),
            }
        }
        Ok(rounds)
    }

    /// Takes the lines of a round through the stages. Blocks that were due by `known` end.
    fn process(&mut self, round: Round, known: Instant) -> Outcome {
        let (sets, mut lines) = (Rc::default(), Vec::new());
        let mut records: Vec<(Range<usize>, wal::Position, Loki)> = Vec::new();
        for (position, loki) in round.records {
            let first = self.next;
            for stream in loki.streams() {
                lines.extend(Line::of(stream, &sets, self.next));
                self.next += stream.entries.len();
            }
            records.push((first..self.next, position, loki));
        }
        let firsts: Vec<usize> = records.iter().map(|(lines, ..)| lines.start).collect();
        let times = [round.arrived, known];
        self.unfinished.begin(&firsts, self.next, times);
        let mut pass = Pass::new(&mut self.unfinished, sets);
        let loki = run(&self.component.pipeline, lines, &mut pass);
        let mut outcome = Outcome {
            effects: self.component.effects(&self.key.tenant, pass),
            loki: Some(loki).filter(|loki| loki.entries() > 0),
            ..Outcome::default()
        };
        for (lines, position, loki) in records {
            let rest = self.rest(&loki, lines.start);
            let open = rest.entries();
            if open > 0 {
                self.waiting.insert(lines.start, Some(position));
            }
            if open == loki.entries() && open > 0 {
                continue;
            }
            outcome.done.push(position);
            if open > 0 {
                let known_as = rand::random::<u64>().max(1);
                self.waiting.insert(lines.start, None);
                self.written.insert(known_as, lines.start);
                let body = stored::write(&rest, known_as);
                let record = record_of(&round.context, body, open);
                outcome.appends.push((self.queue.unlimited(), record));
            }
        }
        let finished = self.unfinished.finished().into_iter();
        let finished = finished.filter_map(|first| self.waiting.remove(&first).flatten());
        outcome.done.extend(finished);
        outcome
    }

    /// The lines of a record that are in blocks.
    fn rest(&self, loki: &Loki, first: usize) -> Loki {
        let mut line = first..;
        let streams = loki.streams().iter().map(|stream| {
            let entries = stream.entries.iter().zip(line.by_ref());
            let entries = entries.filter(|(_, line)| self.unfinished.has(*line));
            Stream {
                labels: stream.labels.clone(),
                entries: entries.map(|(entry, _)| entry.clone()).collect(),
            }
        });
        Loki::new(
            streams
                .filter(|stream| !stream.entries.is_empty())
                .collect(),
        )
    }

    /// Hands on what came out, again and again until it is durable, and settles what it was made of. False if it was
    /// told to stop before that.
    async fn forward(
        &mut self,
        context: Context,
        outcome: Outcome,
        stop: &CancellationToken,
    ) -> bool {
        let Outcome {
            loki,
            appends,
            effects,
            done,
        } = outcome;
        let mut payload = loki.unwrap_or_else(|| Loki::new(Vec::new()));
        let mut with = With {
            consumer: self.component.outputs.clone(),
            appends,
            effects,
        };
        let mut has_waited = false;
        while payload.entries() > 0 || !with.appends.is_empty() || !with.effects.is_empty() {
            let batch = Batch {
                context: context.clone(),
                payload: Payload::Loki(payload.clone()),
            };
            let submitted = async {
                self.component.open_gates().await?;
                self.intake.submit(&with, batch).await
            };
            let refusal = match submitted.await {
                Ok(_) => break,
                Err(refusal) => refusal,
            };
            let component = self.component.ctx.id();
            match refusal.kind {
                RefusalKind::Unavailable { retry_after }
                | RefusalKind::Throttled { retry_after } => {
                    if !std::mem::replace(&mut has_waited, true) {
                        tracing::debug!(%component, "lines stay queued in the WAL: {refusal}");
                    }
                    tokio::select! {
                        () = stop.cancelled() => return false,
                        () = sleep(retry_after) => {}
                    }
                }
                _ => {
                    let lines = payload.entries();
                    tracing::error!(%component, lines, "permanent error, dropped: {refusal}");
                    let (ctx, reason) = (&self.component.ctx, refusal.reason);
                    with.effects
                        .dropped(ctx.id(), Signal::Logs, &context.tenant, reason, lines);
                    if lines == 0 {
                        // What is in blocks is only in the records that it came with.
                        return true;
                    }
                    payload = Loki::new(Vec::new());
                }
            }
        }
        done.into_iter().for_each(|position| self.settle(position));
        true
    }

    fn settle(&mut self, position: wal::Position) {
        self.queue.settle(position, wal::Outcome::Delivered);
        self.open -= 1;
    }
}

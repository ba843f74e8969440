//! Releases one tenant's logs in order. They stay unread in the WAL until they are due, so each
//! request is read and scanned once, and memory does not grow with the wait.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use engine::{
    batch::{OtlpPayload, QueueKey},
    delivery::batch_of,
    graph::{ComponentContext, ComponentError},
    stateful::{
        Checkpoint, FlushCause, Flushed, InputBacklog, QueuedRecord, StatefulProcessor, Step,
    },
    trace_tracker::TraceId,
};
use protos::{Signal, StateCharge};
use support::rate_limited_log::RateLimitedLog;
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::Instant,
};

use super::{
    super::{
        lookup::{DecisionLookup, LookupResponse, TraceVerdict},
        metrics::LogMetrics,
        worker::SharedState,
    },
    LogOutputs,
    arrivals::ArrivalTimes,
    history::ReleaseHistory,
    release::{DueRequest, LogRelease},
};

/// The memory of a tenant's due requests at which reading pauses.
const DUE_BYTES_MAX: usize = 8 << 20;

/// How often a lookup without a final verdict is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout while overdue logs pile up behind a silent member, which would otherwise limit the
/// throughput to [`DUE_BYTES_MAX`] for each [`CALL_TIMEOUT`].
const OVERDUE_CALL_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct LogFollower {
    ctx: ComponentContext,
    backlog: Arc<InputBacklog>,
    /// The shortest wait, and half of the longest.
    wait: Duration,
    lookup: Arc<DecisionLookup>,
    outputs: LogOutputs,
    metrics: Arc<LogMetrics>,
    history: Arc<ReleaseHistory>,
    warnings: RateLimitedLog,
}

/// The logs of one tenant.
pub(super) struct WaitingLogs {
    arrivals: ArrivalTimes,
    has_records: bool,
    /// When the first unread record is due, if that is known and in the future.
    next_due: Option<Instant>,
    due: VecDeque<DueRequest>,
    /// The memory of `due`.
    bytes: usize,
    charge: StateCharge,
    is_full: bool,
    lookup: Option<RunningLookup>,
    next_lookup: Option<Instant>,
    /// Whether a member did not respond to the last lookup.
    has_silent_member: bool,
    /// The sequence number of the last record whose logs have left.
    progress: wal::PersistentCounter,
}

struct RunningLookup {
    started: Instant,
    /// The number of due requests that it covers. None leaves while it runs.
    requests: usize,
    response: oneshot::Receiver<LookupResponse>,
}

impl StatefulProcessor for LogFollower {
    type State = WaitingLogs;

    async fn restore(
        &self,
        key: &QueueKey,
        queue: &wal::Queue,
    ) -> Result<WaitingLogs, ComponentError> {
        Ok(WaitingLogs {
            arrivals: ArrivalTimes::new(self.wait * 2),
            has_records: false,
            next_due: None,
            due: VecDeque::new(),
            bytes: 0,
            charge: self.ctx.state_charge(&key.tenant),
            is_full: false,
            lookup: None,
            next_lookup: None,
            has_silent_member: false,
            progress: self.backlog.open_progress(queue)?,
        })
    }

    fn begin_step(&self, logs: &mut WaitingLogs, step: &mut Step) -> bool {
        let has_records = step.queue().pending_records() > 0;
        // The worker can hold a record that an operator has dropped from the queue.
        if std::mem::replace(&mut logs.has_records, has_records) || has_records {
            logs.arrivals.mark(step.queue().end(), Instant::now());
        }
        // Refused outputs still have the memory of their requests.
        if step.refusal().is_none() {
            logs.charge.set(logs.bytes);
        }
        logs.receive_verdicts();

        // The spans of their traces may reach only the next run, or another node.
        let shutdown = self.ctx.services().shutdown();
        if shutdown.is_draining()
            && !self.has_no_next_run()
            && let Ok(stats) = step.queue().stats()
        {
            shutdown.retain_queue(&stats);
        }
        true
    }

    fn accepts_input(&self, logs: &mut WaitingLogs, step: &mut Step) -> bool {
        logs.has_records = true;
        let arrival = logs.arrivals.arrival(step.next_position());
        let due = arrival.map(|arrival| arrival + self.wait);
        let is_due = due.is_some_and(|due| due <= Instant::now()) || self.has_no_next_run();
        logs.next_due = due.filter(|_| !is_due);
        is_due && !logs.is_full && step.refusal().is_none() && !step.is_stopping()
    }

    fn ingest(
        &self,
        logs: &mut WaitingLogs,
        record: QueuedRecord,
        step: &mut Step,
    ) -> Result<(), ComponentError> {
        let (position, items) = (record.entry.position, record.entry.record.items);
        let finished = logs.progress.get();
        // A crash can lose the acknowledgement of a record that has left.
        if finished > 0 && position.sequence() <= finished {
            step.ack(position, items, &[]);
            return Ok(());
        }

        let stored = batch_of(step.key(), &record.entry.record)?;
        let frame = stored.payload.otlp()?.frame().clone();
        let original = OtlpPayload::new(Signal::Logs, items, frame, Some(record.body.clone()));
        let now = Instant::now();
        let expires = logs.arrivals.arrival(position).unwrap_or(now) + self.wait * 2;
        let request = DueRequest::new(position, record.context, original, record.body, expires);

        logs.bytes += request.bytes();
        logs.due.push_back(request);
        logs.is_full = !logs.charge.resize(logs.bytes) || logs.bytes >= DUE_BYTES_MAX;
        logs.next_lookup = Some(now);
        Ok(())
    }

    fn next_deadline(&self, logs: &WaitingLogs) -> Option<Instant> {
        let can_release = logs.due.front().is_some_and(|first| first.is_resolved);
        let deadlines = [
            can_release.then(Instant::now),
            logs.next_lookup.filter(|_| logs.lookup.is_none()),
            logs.next_due,
            logs.has_records.then(|| logs.arrivals.next_mark()),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn flush(
        &self,
        logs: &mut WaitingLogs,
        _: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        if let Some(first) = logs.take_resolved(|_| true) {
            let mut release = LogRelease::new(&self.outputs, first);
            while let Some(next) = logs.take_resolved(|next| release.fits(next)) {
                release.add(next);
            }
            let checkpoint = self.checkpoint(logs, &mut release, step.key());
            release.emit(checkpoint, step);
            return Ok(Flushed::Part);
        }

        let is_lookup_due = logs.next_lookup.is_some_and(|at| at <= Instant::now());
        if is_lookup_due && logs.lookup.is_none() && !step.is_stopping() {
            self.start_lookup(logs, step);
        }
        Ok(Flushed::All)
    }
}

impl LogFollower {
    pub(super) fn new(
        common: &SharedState,
        outputs: LogOutputs,
        history: Arc<ReleaseHistory>,
    ) -> Self {
        Self {
            ctx: common.ctx.clone(),
            backlog: common.backlog.clone(),
            wait: common.log_wait,
            lookup: common.lookup.clone(),
            outputs,
            metrics: common.log_metrics.clone(),
            history,
            warnings: RateLimitedLog::for_component(&common.ctx),
        }
    }

    /// Whether a removed sampler shuts down, which decides its traces at once.
    fn has_no_next_run(&self) -> bool {
        let services = self.ctx.services();
        services.shutdown().is_draining() && !services.configured().contains(self.ctx.id())
    }

    fn start_lookup(&self, logs: &mut WaitingLogs, step: &Step) {
        let started = Instant::now();
        let unresolved = logs.due.iter().filter(|request| !request.is_resolved);
        let runs = unresolved.flat_map(|request| &request.runs);
        let runs = runs.filter(|run| !run.verdict.is_final());
        let ids: Vec<TraceId> = runs.map(|run| run.id).collect();

        let is_overdue = logs.due.back().is_some_and(|last| last.expires <= started);
        let call_timeout = if logs.has_silent_member && is_overdue && !step.is_caught_up() {
            OVERDUE_CALL_TIMEOUT
        } else {
            CALL_TIMEOUT
        };

        let (reply, response) = oneshot::channel();
        let (lookup, tenant) = (self.lookup.clone(), step.key().tenant.clone());
        let waker = step.waker();
        engine::task::spawn(async move {
            // The worker may have stopped.
            let _ = reply.send(lookup.look_up(&tenant, &ids, call_timeout).await);
            waker.notify_one();
        });
        logs.next_lookup = None;
        logs.lookup = Some(RunningLookup {
            started,
            requests: logs.due.len(),
            response,
        });
    }

    /// The progress and the counts that a release commits.
    fn checkpoint(
        &self,
        logs: &WaitingLogs,
        release: &mut LogRelease<'_>,
        key: &QueueKey,
    ) -> Checkpoint {
        let (mut sampled, mut not_sampled, mut undecided) = (0, 0, 0);
        for run in &mut release.runs {
            let count = match run.verdict {
                TraceVerdict::Sampled => &mut sampled,
                TraceVerdict::NotSampled => &mut not_sampled,
                TraceVerdict::Unconfirmed | TraceVerdict::Open => &mut undecided,
            };
            *count += u64::from(run.lines);
            if self.outputs.observes {
                // The history reports the output that the records took.
                run.verdict = TraceVerdict::Sampled;
            }
        }
        if undecided > 0 {
            let (tenant, wait) = (&key.tenant, self.wait * 2);
            let message = format_args!(
                "no sampling decision arrived within {wait:?} for {undecided} log records of \
                 tenant \"{tenant}\"; they count as not sampled"
            );
            self.warnings.warn(self.ctx.id(), "undecided", message);
        }

        let mut checkpoint = Checkpoint {
            counters: vec![(logs.progress.clone(), release.last_position().sequence())],
            ..Checkpoint::default()
        };
        let effects = &mut checkpoint.effects;
        effects.add(&self.metrics.sampled, sampled);
        effects.add(&self.metrics.not_sampled, not_sampled);
        effects.add(&self.metrics.undecided, undecided);
        let (history, runs) = (self.history.clone(), std::mem::take(&mut release.runs));
        effects.then(move || history.add(&runs));
        checkpoint
    }
}

impl WaitingLogs {
    /// Applies the response to the lookup, if it has arrived.
    fn receive_verdicts(&mut self) {
        let Some(lookup) = &mut self.lookup else {
            return;
        };
        let (started, requests) = (lookup.started, lookup.requests);
        let verdicts = match lookup.response.try_recv() {
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Closed) => Vec::new(),
            Ok(response) => {
                self.has_silent_member = response.has_silent_member;
                response.verdicts
            }
        };
        self.lookup = None;

        let mut verdicts = verdicts.into_iter();
        let covered = self.due.iter_mut().take(requests);
        for request in covered.filter(|request| !request.is_resolved) {
            let mut is_final = true;
            for run in request.runs.iter_mut().filter(|it| !it.verdict.is_final()) {
                run.verdict = verdicts.next().unwrap_or(run.verdict);
                is_final &= run.verdict.is_final();
            }
            request.is_resolved = is_final || request.expires <= started;
            if !request.is_resolved {
                self.next_lookup.get_or_insert(started + RETRY_INTERVAL);
            }
        }
    }

    /// Removes the first request, if it is resolved and `fits`.
    fn take_resolved(&mut self, fits: impl FnOnce(&DueRequest) -> bool) -> Option<DueRequest> {
        let request = self.due.pop_front_if(|it| it.is_resolved && fits(it))?;
        self.bytes -= request.bytes();
        self.is_full = self.bytes >= DUE_BYTES_MAX;
        Some(request)
    }
}

//! Connects an exporter's input to its backend: stages batches to queues and runs their consumers.

mod account;
mod rename;
mod supervisor;

use std::{
    collections::HashMap,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use transport::backoff::{Backoff, Jitter};

use self::supervisor::ConsumerSupervisor;
pub(crate) use self::supervisor::NEARLY_FULL_QUEUES;
pub(super) use self::supervisor::OpenedQueues;
use super::{
    DeliverySettings, DeliveryVerdict, Destination, ExportRequest, OnFull, PayloadFamily,
    QueueSettings, Rejection,
    arrivals::DeliveryCounter,
    bisect::budget::HalvingBudget,
    blocked_queues::BlockedQueues,
    capacity::CapacityMeter,
    consumer::{
        QueueConsumer,
        attempt::request_sender::RequestSender,
        failure::health::BackendHealth,
        pacing::{
            concurrency::AdaptiveConcurrency, link::LinkWindow, request_limits::RequestLimits,
        },
        window::merged_request,
    },
    endpoints::QueueName,
    loop_guard::LoopGuard,
    order::RecordOrder,
    pair::{QueuePair, QueueSlot},
    payload_format::PayloadFormat,
    permits::QueuePermits,
    record,
    record_compression::compress_records,
    sent_usage::SentUsageMeter,
    tenant_header,
};
use crate::{
    batch::{
        self, Batch, Codec, ConsumeFuture, Consumer, MergeSettings, OtlpFrame, Payload, QueueKey,
        Refusal, RefusalCause, RefusalKind, RequestMetadata, Signal, StagedWrites, Tenant,
    },
    boxed,
    graph::ComponentContext,
    services::{BackendAccount, DestinationLimits, QueueCharge},
};

/// The most queues that one component may have. Each costs memory, and clients choose the
/// tenant names. Idle queues are removed long before this limit is reached.
pub(crate) const QUEUES_MAX: usize = 40_000;

/// The queues that requests may open concurrently. Each occupies a blocking thread, and the WAL
/// creates only one at a time.
const CONCURRENT_OPENS: usize = 4;

/// The longest time until a component's first sweep, which finds the queues that its previous
/// instance has opened. It is also the interval while there are too many queues.
pub(crate) const RESCAN_INTERVAL: Duration = Duration::from_secs(30);

/// The backoff between checks of a destination that is not ready.
const READY_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(30)).with_jitter(Jitter::None);

/// The destination name, signal and tenant of a queue pair.
type PairKey = (Arc<str>, QueueKey);

/// Queues data for one backend in the WAL, and delivers it.
pub struct QueueSender {
    ctx: ComponentContext,
    name: QueueName,
    family: PayloadFamily,
    settings: DeliverySettings,
    destination: Arc<dyn Destination>,
    account: BackendAccount,
    /// Set once its queues hold no data of another account.
    claimed: OnceCell<()>,
    /// This destination's queues, and those inherited from a removed endpoint.
    queues: Mutex<HashMap<PairKey, Arc<QueuePair>>>,
    /// Notified when a queue is opened.
    opened: Arc<OpenedQueues>,
    open_permits: Semaphore,
    /// The meter of all queues, if they share one size.
    shared_meter: Option<Arc<CapacityMeter>>,
    blocked_queues: Arc<BlockedQueues>,
    is_loki: Arc<AtomicBool>,
}

impl QueueSender {
    /// Creates a sender of OTLP. It does not access the WAL until it runs or receives a batch.
    pub fn new(
        ctx: ComponentContext,
        settings: DeliverySettings,
        destination: Arc<dyn Destination>,
    ) -> Self {
        let name = ctx.id().clone();
        Self::for_family(PayloadFamily::Otlp, name, ctx, settings, destination)
    }

    /// Creates a sender of any payload family, whose queues are named after `name`.
    pub fn for_family(
        family: PayloadFamily,
        name: impl Into<QueueName>,
        ctx: ComponentContext,
        settings: DeliverySettings,
        destination: Arc<dyn Destination>,
    ) -> Self {
        for header in &settings.context_keys {
            ctx.declare_header(Some(header));
        }
        ctx.input().mark_destination();
        let destination = LoopGuard::wrap(destination, &ctx);
        let name: QueueName = name.into();
        let account = destination.address().account();
        name.set_account(account);
        let queues = Mutex::default();
        let opened = Arc::default();
        let blocked_queues = Arc::default();
        let meter = settings.queue.as_ref().and_then(CapacityMeter::new);
        Self {
            shared_meter: meter.filter(|meter| meter.is_shared()),
            ctx,
            name,
            family,
            settings,
            destination,
            account,
            claimed: OnceCell::new(),
            queues,
            opened,
            open_permits: Semaphore::new(CONCURRENT_OPENS),
            blocked_queues,
            is_loki: Arc::default(),
        }
    }

    /// Delivers queued data until `stop` is cancelled.
    ///
    /// # Errors
    /// If a queue cannot be opened. The sender can then be run again.
    #[boxed]
    pub async fn run(&self, stop: CancellationToken) -> Result<(), wal::Error> {
        self.claim_queues().await?;
        let registry = self.ctx.services().queues();
        let _limits = registry.register_limits(self.name(), self.limits());
        self.register_address();
        let rescan = registry.register(self.name());
        let _headers = registry.register_headers(self.name(), &self.settings.context_keys);
        let reserve = |_| {
            self.ctx
                .services()
                .wal()
                .reserve_share(wal::Pool::Destination(self.name()))
        };
        let _share = self.settings.queue.as_ref().map(reserve);

        let mut takeover = Box::pin(stop.run_until_cancelled(self.take_over_renamed()));
        // A move into a queue with a size limit needs the consumers to make space.
        let limits = self.limits().queue;
        let is_limited = limits.records.or(limits.items).or(limits.bytes).is_some();
        let head_start = if is_limited {
            READY_BACKOFF.base_delay(1)
        } else {
            RESCAN_INTERVAL
        };
        let is_moving = tokio::time::timeout(head_start, &mut takeover)
            .await
            .is_err();

        self.open_leftovers().await?;
        self.until_ready(&stop).await;
        let rest_of_move = OptionFuture::from(is_moving.then_some(takeover));
        tokio::join!(
            ConsumerSupervisor::new(self, &stop).run(&rescan),
            rest_of_move
        )
        .0
    }

    /// The destinations of a load balancer come and go, and are named after their servers.
    fn is_balanced(&self) -> bool {
        matches!(&self.name, QueueName::Known(name) if name != self.ctx.id())
    }

    fn usage_meter(&self, key: QueueKey) -> SentUsageMeter {
        SentUsageMeter {
            tenants: self.ctx.services().tenants().clone(),
            destination: if self.is_balanced() {
                self.ctx.id().clone()
            } else {
                self.name()
            },
            format: PayloadFormat::for_signal(self.family, key.signal),
            key,
        }
    }

    fn register_address(&self) {
        let mut name = self.name();
        let mut address = self.destination.address();
        if self.is_balanced() {
            name = format!("{}#", self.ctx.id()).into();
            address.urls.clear();
        }
        let is_ordered = !self.limits().accepts_out_of_order;
        let registry = self.ctx.services().queues();
        registry.set_address(name, address, is_ordered);
    }

    fn limits(&self) -> DestinationLimits {
        let retry = &self.settings.retry;
        DestinationLimits {
            queue: self
                .settings
                .queue
                .as_ref()
                .map(QueueSettings::limits)
                .unwrap_or_default(),
            budget: self
                .settings
                .queue
                .as_ref()
                .map(|queue| queue.limits_with_size(None))
                .unwrap_or_default(),
            is_sequential: self
                .settings
                .queue
                .as_ref()
                .is_some_and(|queue| queue.consumers == 1),
            accepts_out_of_order: self
                .settings
                .queue
                .as_ref()
                .is_some_and(|queue| queue.accepts_out_of_order),
            retry_time: if retry.enabled {
                retry.max_elapsed
            } else {
                Some(Duration::ZERO)
            },
        }
    }

    /// Waits until the destination is ready or `stop` is cancelled.
    async fn until_ready(&self, stop: &CancellationToken) {
        let mut backoff = READY_BACKOFF;
        let name = self.name();
        let mut logged_reason = String::new();
        while let Err(reason) = self.destination.ready() {
            let reason = reason.to_string();
            if reason != logged_reason {
                let component = self.ctx.id();
                tracing::error!(%component, "exporter is not ready; queuing data in the WAL: {reason}");
                self.blocked_queues.begin(&self.ctx, &name, reason.clone());
                logged_reason = reason;
            }
            if stop
                .run_until_cancelled(sleep(backoff.next_delay()))
                .await
                .is_none()
            {
                return;
            }
        }
        self.blocked_queues.end(&self.ctx, &name);
    }

    fn context(
        &self,
        key: &QueueKey,
        slot: QueueSlot,
        limit: &Arc<AdaptiveConcurrency>,
        permits: QueuePermits,
    ) -> RequestSender {
        RequestSender {
            component: self.name(),
            payload_format: PayloadFormat::for_signal(self.family, key.signal),
            limit: limit.clone(),
            key: key.clone(),
            destination: self.destination.clone(),
            is_loki: self.is_loki.clone(),
            codec: self.settings.codec,
            permits,
            halving_budget: HalvingBudget::default(),
            context_keys: self.settings.context_keys.clone(),
            link: LinkWindow::new(self.destination.timeout()),
            health: BackendHealth::default(),
            slot,
            wal: self.ctx.services().wal().clone(),
            limits: RequestLimits::new(self.settings.queue.as_ref()),
        }
    }

    fn consumer(
        &self,
        sender: RequestSender,
        queue: wal::Queue,
        slot: QueueSlot,
        settings: &QueueSettings,
        is_sparse: bool,
    ) -> QueueConsumer {
        let format = sender.payload_format;
        QueueConsumer {
            order: (!settings.accepts_out_of_order)
                .then(|| RecordOrder::new(self.ctx.services(), &self.name, &queue, &slot, format))
                .flatten(),
            ctx: self.ctx.clone(),
            queue,
            slot,
            usage: self.usage_meter(sender.key.clone()),
            sender,
            settings: settings.clone(),
            retry: self.settings.retry.clone(),
            blocked_queues: self.blocked_queues.clone(),
            is_sparse,
        }
    }

    /// The destination's name: the component ID, followed by `#NAME` if it has several endpoints.
    pub fn name(&self) -> Arc<str> {
        self.name.get(self.ctx.services().wal())
    }

    /// Opens the queues of earlier runs, and those inherited from a removed endpoint.
    async fn open_leftovers(&self) -> Result<(), wal::Error> {
        let wal = self.ctx.services().wal();
        let name = self.name();
        let mut additional: Vec<(PairKey, batch::QueueLocation)> = Vec::new();
        for stats in wal.iter_queues() {
            let kind = batch::QueueKind::parse(&stats.name);
            let Some((owner, key)) = kind.owner_and_key() else {
                continue;
            };
            let location = kind.location();
            if location.is_outbox()
                && *owner == *name
                && self.ctx.services().shared_log().reads_outboxes()
            {
                continue;
            }
            if location.is_inherited() || location.is_bypassed() {
                additional.push(((Arc::from(owner), key.clone()), location));
            }

            if *owner == *name {
                self.pair(&key).await?;
            } else if stats.items > 0 && self.inherits(owner) {
                let owner: Arc<str> = owner.into();
                if self
                    .queues
                    .lock()
                    .contains_key(&(owner.clone(), key.clone()))
                {
                    continue;
                }
                tracing::info!(
                    component = %self.ctx.id(), queue = &*owner, items = stats.items,
                    "sending the queued data of a removed endpoint"
                );
                let own = self.pair(&key).await?;
                own.wait_behind(self.pair_of(owner, &key).await?);
            }
        }

        for (pair_key, location) in additional {
            let pair = self.queues.lock().get(&pair_key).cloned();
            match pair {
                Some(pair) if location.is_bypassed() => drop(pair.open_parked(wal, location)?),
                Some(pair) => pair.inherit(wal, location)?,
                None => {}
            }
        }
        Ok(())
    }

    /// The queues of a signal and a tenant, which are opened on first use.
    pub(super) async fn pair(&self, key: &QueueKey) -> Result<Arc<QueuePair>, wal::Error> {
        self.pair_of(self.name(), key).await
    }

    async fn pair_of(&self, owner: Arc<str>, key: &QueueKey) -> Result<Arc<QueuePair>, wal::Error> {
        let pair_key = (owner, key.clone());
        if let Some(pair) = self.queues.lock().get(&pair_key) {
            return Ok(pair.clone());
        }
        let charge = self.ctx.services().queue_memory().charge_queue(&pair_key.0);
        self.open_pair(pair_key, charge).await
    }

    /// Returns the queues for new data, if there is memory for them and their consumer.
    async fn admit_pair(&self, key: QueueKey) -> Result<Arc<QueuePair>, Refusal> {
        let pair_key = (self.name(), key);
        let (owner, QueueKey { tenant, .. }) = &pair_key;
        let existing = self.queues.lock().get(&pair_key).cloned();
        if let Some(pair) = existing {
            pair.charge.admit_data(tenant)?;
            return Ok(pair);
        }

        let charge = self
            .ctx
            .services()
            .queue_memory()
            .admit_queue(owner, tenant)?;
        // The semaphore is never closed.
        let _permit = self.open_permits.acquire().await;
        self.open_pair(pair_key, charge)
            .await
            .map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))
    }

    async fn open_pair(
        &self,
        pair_key: PairKey,
        charge: QueueCharge,
    ) -> Result<Arc<QueuePair>, wal::Error> {
        // A batch can arrive before `run` starts.
        self.claim_queues().await?;
        let wal = self.ctx.services().wal().clone();
        let payload_format = PayloadFormat::for_signal(self.family, pair_key.1.signal);
        let settings = self.settings.queue.clone();
        let opened = self.opened.clone();
        let (name, key) = pair_key.clone();
        // Creating a queue blocks on an fsync.
        let open = move || {
            QueuePair::open(
                &wal,
                &name,
                &key,
                payload_format,
                settings.as_ref(),
                opened,
                charge,
            )
        };
        let pair = wal::spawn_blocking(open).await;
        let mut pair = pair.unwrap_or(Err(wal::Error::Closed))?;
        if self.shared_meter.is_some() && pair.component == self.name() {
            pair.meter.clone_from(&self.shared_meter);
        }
        let pair = Arc::new(pair);
        for (_, queue) in pair.queues() {
            self.ctx
                .services()
                .tenants()
                .attach_queue(&pair_key.1.tenant, &queue);
        }

        // A concurrent request may have opened it first. Both pairs then refer to the same queues.
        let pair = self
            .queues
            .lock()
            .entry(pair_key.clone())
            .or_insert_with(|| {
                self.opened.push(pair_key);
                pair
            })
            .clone();
        if let Some(meter) = &pair.meter {
            Box::pin(meter.attach(self.ctx.services().wal(), &pair)).await;
        }
        Ok(pair)
    }

    /// Simulates reaching the limit on the number of queues.
    #[cfg(test)]
    pub(super) fn fill(&self, tenant: &Tenant) {
        let mut queues = self.queues.lock();
        let Some(pair) = queues.values().next().cloned() else {
            return;
        };
        for number in 0..QUEUES_MAX {
            let tenant = Tenant::new(&format!("{tenant}-{number}")).unwrap_or_default();
            let signal = Signal::Logs;
            let key = QueueKey { signal, tenant };
            queues.insert((self.name(), key), pair.clone());
        }
    }

    /// Whether `key` needs a new queue and the limit on queues has been reached.
    fn is_crowded(&self, key: &QueueKey) -> bool {
        let queues = self.queues.lock();
        queues.len() >= QUEUES_MAX && !queues.contains_key(&(self.name(), key.clone()))
    }

    /// Separates the HA replicas that a stateful processor has merged into one batch. A client's own
    /// request is not inspected, so that it need not be decompressed.
    fn split_ha_replicas(&self, batch: &Batch) -> Option<Vec<batch::OtlpPayload>> {
        match &batch.payload {
            Payload::Otlp(otlp)
                if batch.signal() == Signal::Metrics
                    && batch.context.held_by.is_some()
                    && self.settings.queue.is_some() =>
            {
                super::HaLabels::DEFAULT
                    .partition_otlp(&otlp.bytes().ok()?)
                    .filter(|parts| parts.len() > 1)
            }
            _ => None,
        }
    }

    /// Stages an OTLP or Prometheus batch.
    async fn stage(&self, batch: &Batch, frame: &OtlpFrame) -> Result<StagedWrites, Refusal> {
        let key = QueueKey {
            signal: batch.signal(),
            tenant: batch.context.tenant.clone(),
        };
        let forwarded = &self.settings.context_keys;
        let metadata = tenant_header::for_record(&batch.context.metadata, &key.tenant, forwarded);
        let record = record::encode(frame, batch.items(), &metadata, &batch.context);
        let is_verbatim = batch.payload.verbatim_body().is_some();
        let mut staged = self.stage_record(key, record, is_verbatim).await?;
        staged
            .reservations
            .extend(batch.context.reservation.clone());
        Ok(staged)
    }

    /// Stages an uncompressed request body of any family.
    #[cfg(test)]
    pub(super) async fn stage_body(
        &self,
        key: QueueKey,
        body: Bytes,
        items: u64,
    ) -> Result<StagedWrites, Refusal> {
        self.stage_lines(key, body, items, 0).await
    }

    /// Stages an uncompressed Loki request, whose lines and structured metadata have `line_bytes`.
    ///
    /// # Errors
    /// If the queue cannot be opened, or the limit on queues has been reached.
    #[boxed]
    pub async fn stage_lines(
        &self,
        key: QueueKey,
        body: Bytes,
        items: u64,
        line_bytes: u64,
    ) -> Result<StagedWrites, Refusal> {
        let metadata = RequestMetadata::default();
        let context = batch::BatchContext::default();
        let mut record = record::encode(&plain_frame(body), items, &metadata, &context);
        record::set_line_bytes(&mut record, line_bytes);
        self.stage_record(key, record, false).await
    }

    /// Stages a body of one item that has its own headers and is never merged.
    ///
    /// # Errors
    /// As [`QueueSender::stage_lines`].
    #[boxed]
    pub async fn stage_alone(
        &self,
        key: QueueKey,
        body: Bytes,
        headers: &RequestMetadata,
    ) -> Result<StagedWrites, Refusal> {
        let context = batch::BatchContext {
            merging: Some(MergeSettings::NONE),
            ..batch::BatchContext::default()
        };
        let record = record::encode(&plain_frame(body), 1, headers, &context);
        self.stage_record(key, record, false).await
    }

    async fn stage_record(
        &self,
        key: QueueKey,
        mut record: wal::Record,
        is_verbatim: bool,
    ) -> Result<StagedWrites, Refusal> {
        if key.signal == Signal::Metrics {
            self.ctx.services().cluster().stamp(&mut record);
        }
        self.ctx
            .services()
            .ledger()
            .labels()
            .record(&key.tenant, record.items);
        if self.is_crowded(&key) {
            let message = format!(
                "{} has reached its limit of {QUEUES_MAX} queues (one per tenant and signal); retry when idle ones have been removed",
                self.ctx.id()
            );
            return Err(Refusal::unavailable("too_many_tenants", message));
        }
        let pair = self.admit_pair(key).await?;
        if let Some(meter) = &pair.meter {
            if meter.counts_bytes() && !is_verbatim {
                let cache_bytes = self.ctx.services().memory().plan().plain_bodies;
                compress_records(vec![&mut record], cache_bytes).await;
            }
            Box::pin(meter.prepare(&pair, &record)).await;
        }
        let mut staged = StagedWrites::append(pair.intake(), record);
        if let Some(settings) = &self.settings.queue {
            staged.blocks_on_overflow = settings.block_on_overflow;
            if let policy @ (OnFull::Block | OnFull::DropNewest) = settings.budget.on_full {
                staged.policies.push((staged.appends[0].0.clone(), policy));
            }
        }
        Ok(staged)
    }

    /// Sends a batch while the client waits, and returns the backend's response to it.
    async fn send_now(&self, batch: Batch, frame: OtlpFrame) -> Result<StagedWrites, Refusal> {
        let unreadable = |error: crate::batch::CodecError| Refusal::malformed(error.to_string());
        let frame = match &batch.payload {
            _ if frame.codec == self.settings.codec => frame,
            payload => {
                let plain = match payload {
                    Payload::Otlp(otlp) => otlp.bytes(),
                    _ => frame.codec.decompress(&frame.bytes, frame.plain_length),
                };
                merged_request::compress(plain.map_err(unreadable)?, self.settings.codec).await
            }
        };

        let tenant = batch.context.tenant.clone();
        let signal = batch.signal();
        let items = batch.items();
        let usage = self.usage_meter(QueueKey {
            signal,
            tenant: tenant.clone(),
        });
        let counter = DeliveryCounter::new(&self.ctx, usage, frame.clone());
        let request = ExportRequest {
            signal,
            frame,
            preceding: Vec::new(),
            items,
            tenant: tenant.clone(),
            metadata: tenant_header::for_request(
                &batch.context.metadata,
                &tenant,
                &self.settings.context_keys,
            ),
            accepted_at: SystemTime::now(),
            again: false,
            attempt: 0,
        };

        let verdict = self.destination.send(request).await;
        if matches!(verdict, DeliveryVerdict::Delivered) {
            self.ctx
                .services()
                .trace_tracker()
                .record_outcome(self.ctx.id(), &batch, &[]);
        }
        Self::respond(&counter, verdict, signal, items, &tenant)
    }

    fn respond(
        counter: &DeliveryCounter,
        verdict: DeliveryVerdict,
        signal: Signal,
        items: u64,
        tenant: &Tenant,
    ) -> Result<StagedWrites, Refusal> {
        match verdict {
            DeliveryVerdict::Delivered => {
                counter.delivered(signal, tenant, items);
                Ok(StagedWrites::nothing())
            }
            DeliveryVerdict::Rejected(Rejection {
                rejected: Some(rejected),
                reason,
                message,
                ..
            }) => {
                let rejected = rejected.min(items);
                counter.partly_delivered(signal, tenant, items, rejected, reason);
                Ok(StagedWrites {
                    rejected,
                    rejection: Some(message),
                    ..StagedWrites::default()
                })
            }
            DeliveryVerdict::Itemized(outcomes) => {
                let verdict = outcomes.into_summary();
                Self::respond(counter, verdict, signal, items, tenant)
            }
            DeliveryVerdict::Dropped {
                items: dropped,
                reason,
                ..
            } => {
                counter.partly_delivered(signal, tenant, items, dropped.min(items), reason);
                Ok(StagedWrites::nothing())
            }
            DeliveryVerdict::Retry { after, message, .. } => {
                let retry_after = after.unwrap_or(Refusal::RETRY_AFTER);
                Err(Refusal {
                    kind: RefusalKind::Unavailable { retry_after },
                    reason: "backend_unavailable",
                    cause: Some(RefusalCause::BackendUnavailable),
                    message: message.into(),
                })
            }
            DeliveryVerdict::TooLarge { message, .. } => {
                let kind = RefusalKind::TooLarge;
                let message = message.into();
                Err(Refusal {
                    kind,
                    reason: "too_large",
                    cause: None,
                    message,
                })
            }
            DeliveryVerdict::Rejected(Rejection {
                reason, message, ..
            }) => Err(Refusal::invalid(reason, message)),
        }
    }
}

impl Consumer for QueueSender {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if let Some(parts) = self.split_ha_replicas(&batch) {
                let mut staged = StagedWrites::nothing();
                for part in parts {
                    let part = Batch {
                        context: batch.context.clone(),
                        payload: Payload::Otlp(part),
                    };
                    staged.add_part(self.consume(part).await?);
                }
                return Ok(staged);
            }

            let frame = match self.family {
                PayloadFamily::Otlp => match (&batch.payload, &self.settings.queue) {
                    (Payload::OtlpProfiles(profiles), _) => profiles.frame.clone(),
                    (payload, Some(queue)) => {
                        let is_batched = batch.context.merging.or(queue.merging).is_some();
                        let otlp = payload.otlp()?;
                        otlp.frame_for_queue(self.settings.codec, is_batched).await
                    }
                    (payload, None) => payload.otlp()?.frame().clone(),
                },
                PayloadFamily::Prometheus => batch.payload.prometheus()?.frame(),
                PayloadFamily::Loki | PayloadFamily::Pyroscope => {
                    // Their exporters encode the requests and stage them themselves.
                    let message =
                        "log streams and profiles must be staged as encoded requests".to_owned();
                    return Err(Refusal::invalid("wrong_family", message));
                }
            };
            if self.settings.queue.is_some() {
                self.stage(&batch, &frame).await
            } else {
                Box::pin(self.send_now(batch, frame)).await
            }
        })
    }
}

/// Wraps an uncompressed body.
fn plain_frame(body: Bytes) -> OtlpFrame {
    OtlpFrame {
        codec: Codec::Identity,
        plain_length: body.len() as u64,
        bytes: body,
    }
}

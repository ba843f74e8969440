//! The output of a source that can wait: it retries each batch until the batch is durable.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{
        Batch, BatchContext, CommitEffects, CommitEffectsConsumer, ConsumeFuture, Consumer,
        MemoryReservation, Payload, QueueRole, Refusal, RefusalKind, RequestMetadata, Tenant,
        TenantSource, USERNAME_KEY,
    },
    graph::{ComponentContext, Fanout, ReadAttempt, ReadPass},
    ingest::{AcceptedBatch, Intake},
    services::Services,
    tenancy::TenantGuard,
};
use parking_lot::Mutex;
use protos::{Signal, StateCharge};
use tokio::time::{Instant, sleep};

use crate::{
    batch_memory::BatchMemory,
    identity::ClientIdentity,
    receivers::loki::{LogsReceiver, fanout},
    shared_fanout::SharedFanout,
    tenant_admission,
};

/// How long after its last batch a stateful processor is assumed to wait for more.
const STATEFUL_PERIOD: Duration = Duration::from_secs(60);

/// The number of entries at which the Collector's log receivers forward a batch.
const COLLECTOR_BATCH_ENTRIES: u32 = 100;

/// The output of a log source.
#[derive(Clone, Debug)]
pub struct SourceOutput {
    intake: Intake,
    outputs: SharedFanout,
    services: Services,
    /// Set if the tenancy policy applies to the source.
    tenant: Option<Tenant>,
    /// The metadata of batches that do not get the default tenant.
    metadata: RequestMetadata,
    /// Whether the policy also applies without `tenant`, if it has a default tenant.
    uses_default_tenant: bool,
    /// See [`BatchContext::source_batch_items`].
    batch_items: u32,
    /// When a processor last queued a batch to process it later.
    last_queued: Arc<Mutex<Option<Instant>>>,
    /// Set for a log reader.
    pass: Option<ReadPass>,
}

/// The consumers of one attempt to forward a batch.
struct SourceConsumers {
    attempt: Option<ReadAttempt>,
    outputs: SharedFanout,
    last_queued: Arc<Mutex<Option<Instant>>>,
    /// Whether the batch may wait for space in a queue.
    may_wait: bool,
}

impl Consumer for SourceConsumers {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let consumed = async { self.outputs.current().consume(batch).await };
            let mut staged = match &self.attempt {
                Some(attempt) => attempt.run(consumed).await.ok_or_else(pass_revoked)??,
                None => consumed.await?,
            };
            staged.blocks_on_overflow &= self.may_wait;
            if staged
                .roles
                .iter()
                .any(|(_, role)| *role == QueueRole::Backlog)
            {
                *self.last_queued.lock() = Some(Instant::now());
            }
            Ok(staged)
        })
    }
}

fn pass_revoked() -> Refusal {
    let message = "the configuration changed while the lines were in flight";
    Refusal::unavailable("stopping", message)
}

/// The number of lines that a source dropped itself, by reason.
pub type Drops = BTreeMap<&'static str, u64>;

/// State that is committed together with a batch of lines.
#[derive(Clone, Debug, Default)]
pub struct AttachedState {
    /// Changes to persistent counters, such as a read position.
    pub notes: Vec<(wal::PersistentCounter, u64)>,
    /// Lines that the source dropped. They are counted once the batch is durable.
    pub drops: Drops,
    /// The memory that the lines use.
    pub reservation: Option<Arc<MemoryReservation>>,
}

/// The pipeline permanently refused lines, which has been logged and counted. A shortage of space
/// never causes this. The cause is in the configuration, such as `error_mode = "propagate"` or a
/// backend's rejection behind an exporter whose queue is disabled.
///
/// The source's position has not moved. A source whose sender keeps a copy withholds the
/// acknowledgement; one that would read the same lines forever calls [`PipelineRefused::skip`].
#[derive(Debug)]
pub struct PipelineRefused {
    notes: Vec<(wal::PersistentCounter, u64)>,
}

impl PipelineRefused {
    /// Moves the source's position past the refused lines.
    pub fn skip(self) {
        for (counter, change) in self.notes {
            counter.add(change);
        }
    }
}

impl SourceOutput {
    /// Creates the output from a component to Loki receivers.
    pub fn new(ctx: &ComponentContext, forward_to: &[LogsReceiver]) -> Self {
        Self::to(ctx, fanout(forward_to).for_component(ctx))
    }

    /// Creates the output from a component to any consumers.
    pub fn to(ctx: &ComponentContext, outputs: impl Into<SharedFanout>) -> Self {
        Self {
            intake: Intake::new(ctx),
            outputs: outputs.into(),
            services: ctx.services().clone(),
            tenant: None,
            metadata: RequestMetadata::default(),
            uses_default_tenant: false,
            batch_items: 0,
            last_queued: Arc::default(),
            pass: None,
        }
    }

    /// Like [`Self::to`], for a source that encodes each OTLP body into a buffer of its exact size. The
    /// WAL then shares the body with the source, which keeps it for retries, instead of copying it.
    pub fn with_own_buffers(ctx: &ComponentContext, outputs: Fanout) -> Self {
        Self {
            intake: Intake::with_own_buffers(ctx),
            ..Self::to(ctx, outputs)
        }
    }

    /// The same output for a source that cannot wait; see [`Intake::without_backpressure`].
    #[must_use]
    pub fn without_backpressure(&self) -> Self {
        Self {
            intake: self.intake.clone().without_backpressure(),
            ..self.clone()
        }
    }

    /// The same output for a log reader. Lines wait while `pass` is not valid.
    #[must_use]
    pub fn with_pass(self, pass: ReadPass) -> Self {
        Self {
            pass: Some(pass),
            ..self
        }
    }

    /// The same output for the data of a tenant, to which the tenancy policy and its limits apply.
    #[must_use]
    pub fn for_tenant(&self, tenant: Tenant) -> Self {
        Self {
            tenant: Some(tenant),
            ..self.clone()
        }
    }

    /// Like [`Self::for_tenant`], and also makes the tenant the user name, which exporters can forward.
    #[must_use]
    pub fn for_stored_tenant(&self, tenant: Tenant) -> Self {
        let user = (USERNAME_KEY.to_owned(), tenant.bare_name().to_owned());
        Self {
            metadata: RequestMetadata::new([user]),
            ..self.for_tenant(tenant)
        }
    }

    /// Assigns the data to the policy's `default_tenant`, and applies that tenant's limits. Without one,
    /// the policy applies only to the tenants that processors assign.
    #[must_use]
    pub fn for_default_tenant(self) -> Self {
        Self {
            uses_default_tenant: true,
            ..self
        }
    }

    /// Counts entries towards `queue_size` in the batches that the Collector's log receivers form.
    /// They are still forwarded without delay.
    #[must_use]
    pub fn counted_in_batches(self) -> Self {
        Self {
            batch_items: COLLECTOR_BATCH_ENTRIES,
            ..self
        }
    }

    /// The policy's default tenant, if the source uses it.
    fn default_tenant(&self) -> Option<Tenant> {
        if !self.uses_default_tenant || self.tenant.is_some() {
            return None;
        }

        let policy = self.intake.tenants().policy(self.intake.component())?;
        Some(policy.default_tenant.clone())
    }

    /// Returns an empty charge for the lines that the source buffers.
    pub fn buffer_charge(&self) -> StateCharge {
        let budget = self.services.state_budget();
        budget.charge(self.intake.component(), &Tenant::default())
    }

    /// Returns an empty reservation for the batches of one file or container.
    pub fn batch_memory(&self) -> BatchMemory {
        BatchMemory::new(self.services.source_memory())
    }

    /// Forwards lines and returns when they are durable. It retries during backpressure, and
    /// splits a batch that is too large.
    ///
    /// # Errors
    /// If some or all of the lines were refused permanently.
    pub async fn forward(
        &self,
        payload: impl Into<Payload>,
        attached: AttachedState,
    ) -> Result<(), PipelineRefused> {
        let mut parts = vec![payload.into()];
        let mut is_refused = false;
        let memory_only = AttachedState {
            reservation: attached.reservation.clone(),
            ..AttachedState::default()
        };

        while let Some(part) = parts.pop() {
            // The position moves only with the last part.
            let is_last = parts.is_empty() && !is_refused;
            let with = if is_last { &attached } else { &memory_only };
            let Err(refusal) = self.submit(&part, with, true).await else {
                continue;
            };
            if refusal.kind == RefusalKind::TooLarge
                && let Some(halves) = self.halve(&part)
            {
                parts.extend(halves.into_iter().rev());
                continue;
            }

            let component = &**self.intake.component();
            let lines = part.items();
            let labels = first_labels(&part);
            tracing::error!(
                component,
                lines,
                labels,
                "dropping data after a permanent error: {refusal}"
            );
            self.refused("permanent_error", lines);
            is_refused = true;
        }

        if is_refused {
            self.dropped(attached.drops);
            return Err(PipelineRefused {
                notes: attached.notes,
            });
        }
        Ok(())
    }

    fn halve(&self, payload: &Payload) -> Option<Vec<Payload>> {
        payload.halves(self.outputs.current().metric_consumers().unit())
    }

    /// Forwards lines if the pipeline has space for them now. Otherwise, nothing is stored.
    pub(crate) async fn try_forward(
        &self,
        payload: &Payload,
        attached: &AttachedState,
    ) -> Result<(), Refusal> {
        self.submit(payload, attached, false).await
    }

    /// Whether recent batches went to a processor that combines them with later ones.
    pub(crate) fn feeds_stateful_processor(&self) -> bool {
        self.last_queued
            .lock()
            .is_some_and(|at| at.elapsed() < STATEFUL_PERIOD)
    }

    /// Submits one batch. If `may_wait`, it retries until the batch is durable or refused permanently.
    async fn submit(
        &self,
        payload: &Payload,
        attached: &AttachedState,
        may_wait: bool,
    ) -> Result<(), Refusal> {
        loop {
            let attempt = match &self.pass {
                Some(pass) if may_wait => Some(pass.enter().await),
                Some(pass) => Some(pass.try_enter().await.ok_or_else(pass_revoked)?),
                None => None,
            };
            let submitted = self.submit_once(payload, attached, may_wait, attempt);
            let Err(refusal) = submitted.await else {
                return Ok(());
            };
            match refusal.kind {
                RefusalKind::Unavailable { retry_after }
                | RefusalKind::Throttled { retry_after }
                    if may_wait =>
                {
                    sleep(retry_after).await
                }
                _ => return Err(refusal),
            }
        }
    }

    async fn submit_once(
        &self,
        payload: &Payload,
        attached: &AttachedState,
        may_wait: bool,
        attempt: Option<ReadAttempt>,
    ) -> Result<AcceptedBatch, Refusal> {
        let mut effects = CommitEffects::default();
        let no_tenant = Tenant::default();
        for (reason, items) in &attached.drops {
            effects.dropped(
                self.intake.component(),
                Signal::Logs,
                &no_tenant,
                reason,
                *items,
            );
        }
        let with: Arc<dyn Consumer> = Arc::new(CommitEffectsConsumer {
            consumer: SourceConsumers {
                attempt,
                outputs: self.outputs.clone(),
                last_queued: self.last_queued.clone(),
                may_wait,
            },
            appends: Vec::new(),
            effects,
        });
        let default_tenant = self.default_tenant();
        let source = default_tenant
            .is_some()
            .then(|| TenantSource::Default.to_pair());
        let tenant = default_tenant
            .filter(|tenant| !tenant.is_none())
            .or_else(|| self.tenant.clone());
        let has_tenant = tenant.is_some();

        let context = BatchContext {
            tenant: tenant.unwrap_or_default(),
            metadata: source.map_or_else(
                || self.metadata.clone(),
                |pair| RequestMetadata::new([pair]),
            ),
            reservation: attached.reservation.clone(),
            is_combined: !may_wait,
            source_batch_items: self.batch_items,
            ..BatchContext::default()
        };
        let batch = Batch {
            context,
            payload: payload.clone(),
        };
        if has_tenant {
            Box::pin(self.admit(with, batch, attached)).await
        } else {
            self.intake
                .submit_counting(&*with, batch, attached.notes.clone())
                .await
        }
    }

    async fn admit(
        &self,
        outputs: Arc<dyn Consumer>,
        batch: Batch,
        attached: &AttachedState,
    ) -> Result<AcceptedBatch, Refusal> {
        let intake = &self.intake;
        let guard = TenantGuard::new(intake.tenants(), intake.component(), outputs);
        // The data of this sender cannot name tenants, so the position moves in a single commit.
        let sender = ClientIdentity::default();
        let store = |batch| intake.submit_counting(&guard, batch, attached.notes.clone());
        tenant_admission::admit(intake, batch, &sender, store).await
    }

    /// Counts dropped lines when there is no batch to commit the count with.
    pub fn dropped(&self, drops: Drops) {
        let component = self.intake.component();
        let no_tenant = Tenant::default();
        for (reason, lines) in drops {
            let ledger = self.services.ledger();
            ledger.count_dropped(component, Signal::Logs, &no_tenant, reason, lines);
            if lines > 0 {
                self.intake.report_dropped(reason, lines);
            }
        }
    }

    /// Counts lines that were refused before they were forwarded.
    pub fn refused(&self, reason: &'static str, lines: u64) {
        self.intake
            .refused(Signal::Logs, &Tenant::default(), reason, lines);
    }
}

/// The labels of the first stream, to identify the lines in a log message.
fn first_labels(payload: &Payload) -> String {
    let stream = payload.loki().ok().and_then(|loki| loki.streams().first());
    stream.map_or_else(String::new, |stream| stream.labels.to_string())
}

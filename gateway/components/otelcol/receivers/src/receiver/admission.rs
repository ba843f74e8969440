//! Turns a request body into an accepted batch: decompression, translation, validation and the
//! pipeline, all within the memory budget.

use std::sync::Arc;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, CodecError, Consumer, MemoryBudget, OtlpFrame, OtlpPayload,
        OtlpProfilesPayload, Payload, Refusal, Signal, Tenant, columns,
    },
    graph::ComponentContext,
    ingest::{AcceptedBatch, Intake, in_own_buffer},
    net::reservation::RequestReservation,
    tenancy::TenantGuard,
};
use futures::future::Either;
use otelcol_shared::{OutputBlock, output::SignalRouter, sharding::ShardRouter};
use protos::{Budget, Counts, FormatError, Translated, json, profiles};
use support::{identity::ClientIdentity, tenant_admission};

/// The ledger reason for items that no backend would accept.
pub(super) const INVALID: &str = "invalid";

/// The number of invalid items in a partially accepted request, and the first reason.
type Rejected = Option<(u64, String)>;

/// The request processing that all OTLP-producing receivers share.
#[derive(Debug)]
pub(super) struct RequestAdmission {
    pub(super) ctx: ComponentContext,
    pub(super) intake: Intake,
    /// Routes data to other cluster nodes, unless clustering is disabled.
    pub(super) shard_router: Option<ShardRouter>,
    pub(super) outputs: SignalRouter,
    /// The outputs, behind the tenants' limits.
    pub(super) guarded: TenantGuard,
    pub(super) memory: MemoryBudget,
}

/// Translates a body in another format to OTLP, within a budget. See [`RequestReservation::translate`].
pub(super) type Translate =
    Arc<dyn Fn(&[u8], &Budget) -> Result<Translated, FormatError> + Send + Sync>;

/// The format of a request body.
#[derive(Clone)]
pub(super) enum BodyFormat {
    /// OTLP in protobuf.
    Protobuf,
    /// OTLP in JSON.
    Json,
    /// Another format.
    Other(Translate),
}

impl BodyFormat {
    /// A format whose translator converts either the whole request or none of it.
    pub(super) fn all_or_nothing(
        translate: impl Fn(&[u8], &Budget) -> Result<Vec<u8>, FormatError> + Send + Sync + 'static,
    ) -> Self {
        Self::Other(Arc::new(move |body, budget| {
            translate(body, budget).map(complete)
        }))
    }
}

/// A translation that dropped nothing.
pub(super) fn complete(body: Vec<u8>) -> Translated {
    Translated {
        body,
        dropped: 0,
        reason: None,
    }
}

/// A request whose body was read.
pub(super) struct IncomingRequest {
    pub(super) signal: Signal,
    pub(super) sender: ClientIdentity,
    pub(super) codec: Codec,
    pub(super) body: Bytes,
    pub(super) format: BodyFormat,
    /// Maximum size after decompression, in bytes.
    pub(super) plain_max: u64,
    /// The memory reserved for the body.
    pub(super) reservation: RequestReservation,
}

impl RequestAdmission {
    /// Creates the admission for a component whose data stays on this node.
    pub(super) fn new(ctx: &ComponentContext, output: &OutputBlock) -> Self {
        Self {
            ctx: ctx.clone(),
            intake: Intake::new(ctx),
            shard_router: None,
            outputs: output.outputs(ctx),
            guarded: tenant_admission::guard(ctx, output.outputs(ctx)),
            memory: ctx.services().memory().clone(),
        }
    }

    /// Returns an empty memory reservation for a new request.
    pub(super) fn new_reservation(&self, tenant: &Tenant) -> RequestReservation {
        RequestReservation::for_tenant(self.memory.clone(), tenant)
    }

    /// Returns an error message if the signal has no consumer, because acknowledged data would be
    /// lost. The Collector does not serve such a signal either.
    pub(super) fn refuse_unrouted(&self, signal: impl Into<Signal>) -> Option<String> {
        let signal: Signal = signal.into();
        self.outputs.for_signal(signal).is_empty().then(|| {
            let nobody = Tenant::default();
            self.intake.refused(signal, &nobody, "no_consumer", 1);
            let message = format!(
                "{signal} are not accepted: the receiver's output has no consumer of {signal}"
            );
            self.intake
                .explain_refusal(signal, &nobody, "no_consumer", &message);
            message
        })
    }

    /// Passes a request through the pipeline, and returns when it is durable.
    pub(super) fn admit(
        &self,
        incoming: IncomingRequest,
    ) -> impl Future<Output = Result<AcceptedBatch, Refusal>> {
        self.admit_to(&self.guarded, incoming)
    }

    /// Like [`RequestAdmission::admit`], but data that stays on this node goes to `consumer` instead of
    /// the outputs.
    pub(super) async fn admit_to(
        &self,
        consumer: &dyn Consumer,
        incoming: IncomingRequest,
    ) -> Result<AcceptedBatch, Refusal> {
        let signal = incoming.signal;
        let tenant = incoming.sender.tenant.clone();
        let sender = incoming.sender.clone();
        let (batch, rejected) = incoming
            .into_batch()
            .map_err(|refusal| self.refuse(signal, &tenant, refusal))?;
        let shard_router = self.shard_router.as_ref();
        let store = |batch| match shard_router.filter(|router| router.handles(signal)) {
            // Boxed, because this future is several times larger than the other and would be moved
            // for every request.
            Some(shard_router) => Either::Left(Box::pin(shard_router.submit(batch))),
            None => Either::Right(self.intake.submit(consumer, batch)),
        };
        let mut accepted = match batch {
            Some(batch) => tenant_admission::admit(&self.intake, batch, &sender, store).await?,
            None => AcceptedBatch::default(),
        };
        // Counted only after the rest is accepted, because a retried request would count them
        // again.
        if let Some((items, reason)) = rejected {
            self.intake.refused(signal, &tenant, INVALID, items);
            self.intake
                .explain_refusal(signal, &tenant, INVALID, &reason);
            accepted.rejected += items;
            accepted.message.get_or_insert(reason);
        }
        Ok(accepted)
    }

    /// Counts a request that was refused before it was decoded. Its number of items is unknown, so
    /// it counts as one.
    pub(super) fn refuse(
        &self,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        refusal: Refusal,
    ) -> Refusal {
        self.intake.refuse(signal, tenant, &refusal, 1);
        refusal
    }
}

impl IncomingRequest {
    /// Builds a validated batch, or `None` if the request has no valid items.
    fn into_batch(self) -> Result<(Option<Batch>, Rejected), Refusal> {
        let Self {
            signal,
            sender,
            codec,
            body,
            format,
            plain_max,
            mut reservation,
        } = self;

        let codec = codec.recognise(&body);
        let inflated = codec
            .inflate(&body, plain_max, &mut |bytes| reservation.try_grow(bytes))
            .map_err(|error| reservation.decompression_refusal(&error))?;
        let mut plain = inflated.bytes;

        let translated = match format {
            BodyFormat::Protobuf if codec == Codec::Zstd && columns::is_columnar(&plain) => {
                let restored =
                    columns::restore(&plain, plain_max, &mut |bytes| reservation.try_grow(bytes));
                Some(complete(restored.map_err(|error| {
                    reservation.decompression_refusal(&error)
                })?))
            }
            BodyFormat::Protobuf => None,
            BodyFormat::Json => Some(reservation.translate(plain.len(), |budget| {
                Ok(match signal.otlp() {
                    Some(signal) => json::translate(signal, &plain, budget)?,
                    None => complete(json::profiles_to_protobuf(&plain, budget)?),
                })
            })?),
            BodyFormat::Other(translate) => {
                Some(reservation.translate(plain.len(), |budget| translate(&plain, budget))?)
            }
        };

        let is_translated = translated.is_some();
        let mut rejected = None;
        if let Some(translated) = translated {
            let reason = translated.reason.filter(|_| translated.dropped > 0);
            rejected = reason.map(|reason| (translated.dropped, reason.to_string()));
            plain = translated.body.into();
            if plain.len() as u64 > plain_max {
                return Err(
                    reservation.decompression_refusal(&CodecError::TooLarge { limit: plain_max })
                );
            }
        }

        // The limits follow the translated size, which can be much larger than the original.
        let budget = Budget::for_bodies(plain.len() as u64);
        let (counts, rewritten) = match signal.otlp() {
            Some(signal) => {
                let accepted = protos::accept(signal, &plain, &budget)
                    .map_err(|error| Refusal::malformed(error.to_string()))?;
                if let Some(reason) = accepted.reason {
                    let (items, _) = rejected.get_or_insert_with(|| (0, reason.to_string()));
                    *items += accepted.rejected;
                }
                (accepted.counts, accepted.body)
            }
            None => accept_profiles(&plain, &budget, plain_max, &mut reservation)?,
        };

        let items = counts.items;
        if items == 0 {
            // This is reported as a partial success too, because some clients retry errors
            // indefinitely.
            return Ok((None, rejected));
        }

        let is_changed = is_translated || rewritten.is_some();
        if let Some(body) = rewritten {
            plain = body.into();
        }
        let plain_length = plain.len() as u64;

        // The compressed body is stored unchanged, unless some receivers could not read all of it.
        let keeps_frame = codec != Codec::Identity && !is_changed && inflated.is_usual;
        let compressed = if keeps_frame { body.len() as u64 } else { 0 };
        let payload: Payload = if keeps_frame {
            let frame = OtlpFrame {
                codec,
                bytes: in_own_buffer(body),
                plain_length,
            };
            match signal.otlp() {
                Some(signal) => OtlpPayload::new(signal, items, frame, Some(plain)).into(),
                None => OtlpProfilesPayload {
                    items,
                    frame,
                    body: plain,
                }
                .into(),
            }
        } else {
            // Without compression, `body` and `plain` share one buffer.
            drop(body);
            match signal.otlp() {
                Some(signal) if codec == Codec::Identity && !is_changed => {
                    OtlpPayload::verbatim(signal, items, in_own_buffer(plain)).into()
                }
                Some(signal) => OtlpPayload::plain(signal, items, in_own_buffer(plain)).into(),
                None => OtlpProfilesPayload::plain(items, plain).into(),
            }
        };

        let held = plain_length + compressed + index_bytes(&counts, plain_length);
        reservation.reserve(held.saturating_sub(reservation.bytes()))?;
        let context = BatchContext {
            tenant: sender.tenant,
            metadata: sender.metadata,
            client: sender.client,
            reservation: reservation.settle(held),
            ..BatchContext::default()
        };
        let batch = Batch { context, payload };
        Ok((Some(batch), rejected))
    }
}

/// Validates profiles. Also returns a new body if attributes had to be resolved.
fn accept_profiles(
    plain: &[u8],
    budget: &Budget,
    plain_max: u64,
    reservation: &mut RequestReservation,
) -> Result<(Counts, Option<Vec<u8>>), Refusal> {
    let counts =
        profiles::check(plain, budget).map_err(|error| Refusal::malformed(error.to_string()))?;
    if !profiles::has_string_references(plain) {
        return Ok((counts, None));
    }
    let body = reservation.translate(plain.len(), |budget| {
        profiles::inline_strings(plain, budget)
    })?;
    if body.len() as u64 > plain_max {
        return Err(reservation.decompression_refusal(&CodecError::TooLarge { limit: plain_max }));
    }
    Ok((counts, Some(body)))
}

/// The extra charge for a request of unusually small messages. Components that edit or split a
/// request index its messages, and an empty one takes two bytes on the wire.
fn index_bytes(counts: &Counts, plain_length: u64) -> u64 {
    const ENTRY_BYTES: u64 = 96;
    const USUAL_ELEMENT_BYTES: u64 = 12;
    const FREE_ELEMENTS: u64 = 4096;
    let usual = FREE_ELEMENTS + plain_length / USUAL_ELEMENT_BYTES;
    counts.elements.saturating_sub(usual) * ENTRY_BYTES
}

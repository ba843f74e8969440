//! From the bytes of a request to an accepted batch: memory, decompression, the check, the pipeline.

use std::sync::Arc;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, Codec, CodecError, Context, Frame, MemoryBudget, Otlp, Payload, Refusal, Tenant,
    },
    delivery::{Accepted, Intake, in_own_buffer},
    graph::ComponentContext,
    net::share::Share,
};
use protos::{Budget, FormatError, Invalid, Signal, json};

use super::identity::Sender;
use crate::{Output, output::Outputs, sharing::Sharing};

/// How much longer OTLP's protobuf can be than the form that it came from: `0,` in JSON becomes eight bytes.
const GROWTH: u64 = 4;

/// Why items are refused that no backend takes.
const INVALID: &str = "invalid";

/// Items that are refused of a request of which others are taken, and why the first of them is.
type Rejected = Option<(u64, Invalid)>;

/// What both servers do with a body.
#[derive(Debug)]
pub(super) struct Admission {
    pub(super) intake: Intake,
    /// Whether data goes to other nodes of a cluster.
    pub(super) sharing: Option<Sharing>,
    pub(super) outputs: Outputs,
    pub(super) memory: MemoryBudget,
}

/// Makes a request of OTLP of a body in another format.
pub(super) type Translate = Arc<dyn Fn(&[u8]) -> Result<Vec<u8>, FormatError> + Send + Sync>;

/// How a request is written.
#[derive(Clone)]
pub(super) enum Form {
    /// OTLP in protobuf.
    Protobuf,
    /// OTLP in JSON.
    Json,
    /// Another format.
    Other(Translate),
}

/// A request whose body was read.
pub(super) struct Arrival {
    pub(super) signal: Signal,
    pub(super) sender: Sender,
    pub(super) codec: Codec,
    pub(super) body: Bytes,
    pub(super) form: Form,
    /// Largest size after decompression, in bytes.
    pub(super) plain_max: u64,
    /// The memory that reading it took.
    pub(super) share: Share,
}

impl Admission {
    /// The entrance of the component that stands here, whose data stays on this node.
    pub(super) fn new(ctx: &ComponentContext, output: &Output) -> Self {
        Self {
            intake: Intake::new(ctx),
            sharing: None,
            outputs: output.outputs(ctx),
            memory: ctx.services().memory().clone(),
        }
    }

    /// A share of the memory budget for a new request.
    pub(super) fn share(&self) -> Share {
        Share::new(self.memory.clone())
    }

    /// Refuses a request of a signal that nothing consumes, and says why: what is acknowledged
    /// would vanish. In the Collector such a signal has no service, so clients hear the same here.
    pub(super) fn refuse_unrouted(&self, signal: Signal) -> Option<String> {
        self.outputs.of(signal).is_empty().then(|| {
            let nobody = Tenant::default();
            self.intake.refused(signal, &nobody, "no_consumer", 1);
            format!(
                "{signal} are not taken here: the receiver's output has no consumer of {signal}"
            )
        })
    }

    /// Takes a request through the pipeline, and returns when it is durable.
    pub(super) async fn admit(&self, arrival: Arrival) -> Result<Accepted, Refusal> {
        let (signal, tenant) = (arrival.signal, arrival.sender.tenant.clone());
        let (batch, rejected) = arrival
            .into_batch()
            .map_err(|refusal| self.refuse(signal, &tenant, refusal))?;
        let mut accepted = match (batch, &self.sharing) {
            // Its future is several times as large as the other, and every request would move it.
            (Some(batch), Some(sharing)) => Box::pin(sharing.submit(batch)).await?,
            (Some(batch), None) => self.intake.submit(self.outputs.of(signal), batch).await?,
            (None, _) => Accepted::default(),
        };
        // Counted when the others are taken: what comes again is refused again.
        if let Some((items, reason)) = rejected {
            self.intake.refused(signal, &tenant, INVALID, items);
            accepted.rejected += items;
            accepted.message.get_or_insert_with(|| reason.to_string());
        }
        Ok(accepted)
    }

    /// Counts a request that was refused before there was a batch. How many items are in it is not
    /// known, as it was not decoded, so it counts as one: at least one item was lost or delayed.
    pub(super) fn refuse(&self, signal: Signal, tenant: &Tenant, refusal: Refusal) -> Refusal {
        self.intake.refused(signal, tenant, refusal.reason, 1);
        refusal
    }
}

impl Arrival {
    /// Makes a checked batch, or none of a request without items.
    fn into_batch(self) -> Result<(Option<Batch>, Rejected), Refusal> {
        let Self {
            signal,
            sender,
            codec,
            body,
            form,
            plain_max,
            mut share,
        } = self;
        let codec = codec.recognise(&body);
        let inflated = codec
            .inflate(&body, plain_max, &mut |bytes| share.take(bytes))
            .map_err(|error| share.undo(&error))?;
        let mut plain = inflated.bytes;
        let translate: Option<Translate> = match form {
            Form::Protobuf => None,
            Form::Json => Some(Arc::new(move |body| {
                let budget = Budget::for_bodies(body.len() as u64);
                Ok(json::to_protobuf(signal, body, &budget)?)
            })),
            Form::Other(translate) => Some(translate),
        };
        let is_translated = translate.is_some();
        if let Some(translate) = translate {
            share
                .take(plain.len() as u64 * GROWTH)
                .map_err(|exhausted| share.no_memory(exhausted))?;
            plain = translate(&plain)
                .map_err(|error| Refusal::invalid("malformed", error.to_string()))?
                .into();
            if plain.len() as u64 > plain_max {
                return Err(share.undo(&CodecError::TooLarge { limit: plain_max }));
            }
        }
        // What was translated can be far larger than it came, and is no worse for it.
        let budget = Budget::for_bodies(plain.len() as u64);
        let accepted = protos::accept(signal, &plain, &budget)
            .map_err(|error| Refusal::invalid("malformed", error.to_string()))?;
        let rejected = accepted.reason.map(|reason| (accepted.rejected, reason));
        let items = accepted.counts.items;
        if items == 0 {
            // Also of these the sender hears by `partial_success`: who keeps an error's request would send
            // it again and again.
            return Ok((None, rejected));
        }
        let is_changed = is_translated || accepted.body.is_some();
        if let Some(body) = accepted.body {
            plain = body.into();
        }
        let plain_length = plain.len() as u64;
        // Only the body as it came is stored, unless a reader could take a part for the whole.
        let as_it_came = codec != Codec::Identity && !is_changed && inflated.is_usual;
        let otlp = if as_it_came {
            let frame = Frame {
                codec,
                bytes: in_own_buffer(body),
                plain_length,
            };
            Otlp::new(signal, items, frame, Some(plain))
        } else {
            // Without compression the two are one buffer.
            drop(body);
            Otlp::plain(signal, items, in_own_buffer(plain))
        };
        let compressed = if as_it_came {
            otlp.frame().bytes.len() as u64
        } else {
            0
        };
        let context = Context {
            tenant: sender.tenant,
            metadata: sender.metadata,
            client: sender.client,
            merging: None,
            reservation: share.settle(plain_length + compressed),
            origin: None,
            own: false,
            is_dated: false,
        };
        let batch = Batch {
            context,
            payload: Payload::Otlp(otlp),
        };
        Ok((Some(batch), rejected))
    }
}

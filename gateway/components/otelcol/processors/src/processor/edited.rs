//! Replaces the payload of a batch with an edited request.

use bytes::Bytes;
use engine::{
    batch::{Batch, OtlpPayload, OtlpProfilesPayload, Payload, Refusal, WorkingMemory},
    graph::ComponentContext,
};
use protos::{MemoryMeter, Signal};

/// An encoded request.
#[derive(Debug)]
pub(super) struct EditedRequest {
    pub(super) body: Vec<u8>,
    /// Number of log records, data points or spans.
    pub(super) items: u64,
}

/// Replaces the batch's request with the result of `edit`, if there is one.
///
/// # Errors
/// Fails if the memory budget is exhausted.
pub(super) fn rewrite(
    batch: &mut Batch,
    ctx: &ComponentContext,
    edit: impl FnOnce(Signal, &[u8], &mut dyn MemoryMeter) -> Option<EditedRequest>,
) -> Result<(), Refusal> {
    let (signal, body) = request(batch)?;
    let mut memory = ctx.working_memory(batch);
    match edit(signal, &body, &mut memory) {
        Some(edited) => replace(batch, memory, edited),
        None => memory.check(),
    }
}

/// Returns the uncompressed request of a batch, and the signal whose layout it has.
///
/// # Errors
/// Fails if the payload is not OTLP or is malformed.
pub(super) fn request(batch: &Batch) -> Result<(Signal, Bytes), Refusal> {
    let signal = match &batch.payload {
        // Processors that accept profiles edit only resources, which are alike in all signals.
        Payload::OtlpProfiles(_) => Signal::Logs,
        other => other.otlp()?.signal(),
    };
    Ok((signal, batch.payload.otlp_body()?))
}

/// Replaces the batch's request with one that was built within `memory`.
///
/// # Errors
/// Fails if the memory budget is exhausted.
pub(super) fn replace(
    batch: &mut Batch,
    memory: WorkingMemory,
    edited: EditedRequest,
) -> Result<(), Refusal> {
    let EditedRequest { body, items } = edited;
    memory.attach(&mut batch.context, body.len())?;
    batch.payload = match batch.signal().otlp() {
        Some(signal) => OtlpPayload::plain(signal, items, body.into()).into(),
        None => OtlpProfilesPayload::plain(items, body.into()).into(),
    };
    Ok(())
}

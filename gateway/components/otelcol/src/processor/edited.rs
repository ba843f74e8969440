//! Replaces the payload of a batch with an edited request.

use std::sync::Arc;

use bytes::Bytes;
use engine::{
    batch::{Batch, OtlpPayload, Payload, Refusal},
    graph::ComponentContext,
};
use protos::Signal;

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
    edit: impl FnOnce(Signal, &[u8]) -> Option<EditedRequest>,
) -> Result<(), Refusal> {
    let (signal, body) = request(batch)?;
    match edit(signal, &body) {
        Some(edited) => replace(batch, ctx, edited),
        None => Ok(()),
    }
}

/// Returns the uncompressed request of a batch.
///
/// # Errors
/// Fails if the payload is not OTLP or is malformed.
pub(super) fn request(batch: &Batch) -> Result<(Signal, Bytes), Refusal> {
    let otlp = batch.payload.otlp()?;
    let body = otlp.bytes();
    let body = body.map_err(|error| Refusal::invalid("malformed", error.to_string()))?;
    Ok((otlp.signal(), body))
}

/// Replaces the batch's request.
///
/// # Errors
/// Fails if the memory budget is exhausted.
pub(super) fn replace(
    batch: &mut Batch,
    ctx: &ComponentContext,
    edited: EditedRequest,
) -> Result<(), Refusal> {
    let signal = batch.payload.otlp()?.signal();
    let EditedRequest { body, items } = edited;
    // The source keeps its own reservation for the original request.
    let memory = ctx.services().memory();
    let reservation = memory
        .reserve(body.len() as u64)
        .map_err(|exhausted| Refusal::unavailable("memory", exhausted.to_string()))?;
    batch.context.reservation = Some(Arc::new(reservation));
    batch.payload = Payload::Otlp(OtlpPayload::plain(signal, items, body.into()));
    Ok(())
}

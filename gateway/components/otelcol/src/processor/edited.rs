//! Another request in the place of the one that a batch came with.

use std::sync::Arc;

use bytes::Bytes;
use engine::{
    batch::{Batch, Otlp, Payload, Refusal},
    graph::ComponentContext,
};
use protos::Signal;

/// An encoded request.
#[derive(Debug)]
pub(super) struct Edited {
    pub(super) body: Vec<u8>,
    /// Log records, data points or spans in it.
    pub(super) items: u64,
}

/// Gives a batch the request that `edit` makes of its own, if it makes another one.
///
/// # Errors
/// If there is no memory for it now.
pub(super) fn rewrite(
    batch: &mut Batch,
    ctx: &ComponentContext,
    edit: impl FnOnce(Signal, &[u8]) -> Option<Edited>,
) -> Result<(), Refusal> {
    let (signal, body) = request(batch)?;
    match edit(signal, &body) {
        Some(edited) => replace(batch, ctx, edited),
        None => Ok(()),
    }
}

/// The request of a batch.
///
/// # Errors
/// If it is none, or malformed.
pub(super) fn request(batch: &Batch) -> Result<(Signal, Bytes), Refusal> {
    let otlp = batch.payload.otlp()?;
    let body = otlp.bytes();
    let body = body.map_err(|error| Refusal::invalid("malformed", error.to_string()))?;
    Ok((otlp.signal(), body))
}

/// Gives a batch another request.
///
/// # Errors
/// If there is no memory for it now.
pub(super) fn replace(
    batch: &mut Batch,
    ctx: &ComponentContext,
    edited: Edited,
) -> Result<(), Refusal> {
    let signal = batch.payload.otlp()?.signal();
    let Edited { body, items } = edited;
    // The source holds what it has reserved for the request as it came.
    let memory = ctx.services().memory();
    let reservation = memory
        .reserve(body.len() as u64)
        .map_err(|exhausted| Refusal::unavailable("memory", exhausted.to_string()))?;
    batch.context.reservation = Some(Arc::new(reservation));
    batch.payload = Payload::Otlp(Otlp::plain(signal, items, body.into()));
    Ok(())
}

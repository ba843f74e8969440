//! Forwards data derived from a request as part of the same acknowledgement.

use std::sync::Arc;

use engine::{
    batch::{Batch, Consumer, OtlpPayload, Payload, Refusal, StagedWrites},
    graph::{ComponentContext, Fanout},
};
use protos::Signal;

/// Forwards an encoded request of `items` items that was derived from `batch`.
pub(super) async fn forward(
    ctx: &ComponentContext,
    output: &Fanout,
    mut batch: Batch,
    (signal, items, body): (Signal, u64, Vec<u8>),
) -> Result<StagedWrites, Refusal> {
    if items == 0 {
        return Ok(StagedWrites::nothing());
    }
    // The source keeps its own reservation for the original request.
    let memory = ctx.services().memory();
    let reservation = memory.reserve(body.len() as u64);
    let reservation =
        reservation.map_err(|error| Refusal::unavailable("memory", error.to_string()))?;
    batch.context.reservation = Some(Arc::new(reservation));
    batch.payload = Payload::Otlp(OtlpPayload::plain(signal, items, body.into()));
    let staged = output.consume(batch).await?;
    // Rejections of derived items do not apply to the sender's items.
    Ok(StagedWrites {
        rejected: 0,
        rejection: None,
        ..staged
    })
}

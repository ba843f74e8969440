//! Hands on what was made of a request, while its sender waits.

use std::sync::Arc;

use engine::{
    batch::{Batch, Consumer, Otlp, Payload, Refusal, Staged},
    graph::{ComponentContext, Fanout},
};
use protos::Signal;

/// Hands on an encoded request with so many items that was made of a batch.
pub(super) async fn forward(
    ctx: &ComponentContext,
    output: &Fanout,
    mut batch: Batch,
    (signal, items, body): (Signal, u64, Vec<u8>),
) -> Result<Staged, Refusal> {
    if items == 0 {
        return Ok(Staged::nothing());
    }
    // The source holds what it has reserved for its own.
    let memory = ctx.services().memory();
    let reservation = memory.reserve(body.len() as u64);
    let reservation =
        reservation.map_err(|error| Refusal::unavailable("memory", error.to_string()))?;
    batch.context.reservation = Some(Arc::new(reservation));
    batch.payload = Payload::Otlp(Otlp::plain(signal, items, body.into()));
    let staged = output.consume(batch).await?;
    // What is refused of it says nothing of the items that the sender knows.
    Ok(Staged {
        rejected: 0,
        rejection: None,
        ..staged
    })
}

//! Forwards data derived from a request as part of the same acknowledgement.

use engine::batch::{
    Batch, BatchRouting, Consumer, OtlpPayload, Payload, Refusal, SeriesTakeover, StagedWrites,
    WorkingMemory,
};
use protos::Signal;

/// Forwards an encoded request of `items` items that was derived from `batch` within `memory`.
pub(super) async fn forward_derived(
    memory: WorkingMemory,
    output: &dyn Consumer,
    mut batch: Batch,
    (signal, items, body): (Signal, u64, Vec<u8>),
) -> Result<StagedWrites, Refusal> {
    if items == 0 {
        return Ok(StagedWrites::nothing());
    }
    memory.attach(&mut batch.context, body.len())?;
    batch.payload = Payload::Otlp(OtlpPayload::plain(signal, items, body.into()));
    // Derived series belong to this node, whatever the keys of their input.
    batch.context.routing = BatchRouting::Untracked;
    batch.context.takeover = SeriesTakeover::default();
    batch.context.owned_since = 0;
    let mut staged = output.consume(batch).await?;
    staged.mark_as_subset();
    // Derived items were never received.
    staged.effects.assignments = engine::batch::TenantAssignments::default();

    // Rejections of derived items do not apply to the sender's items.
    Ok(StagedWrites {
        rejected: 0,
        rejected_by_reason: Vec::new(),
        rejection: None,
        is_over_limit: false,
        ..staged
    })
}

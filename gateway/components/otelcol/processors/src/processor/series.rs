//! Code shared by the processors that keep state for each series.

pub(super) mod transfer;

use bytes::Bytes;
use engine::{
    batch::{Batch, Consumer, Refusal, StagedWrites, offload},
    graph::ComponentContext,
};
pub(super) use otelcol_shared::series_state::{PendingChange, SWEEP, SeriesLimit, TenantStates};
use protos::{Converted, Signal, count_items};

use super::edited::{EditedRequest, replace, request};

/// Runs `work` on a batch's metrics, on a blocking thread if they are large.
///
/// # Errors
/// Fails if the batch is malformed or `work` panics.
pub(super) async fn convert<T: Send + 'static>(
    ctx: &ComponentContext,
    batch: &Batch,
    work: impl FnOnce(Bytes) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let (_, body) = request(batch)?;
    let mut memory = ctx.working_memory(batch);
    memory.reserve(body.len())?;
    let converted = offload(body.len(), move || work(body)).await;
    converted.map_err(|error| {
        let message = format!("failed to convert metrics: {error}");
        Refusal::unavailable("not_converted", message)
    })
}

/// Forwards the converted metrics and counts the dropped data points.
pub(super) async fn forward(
    ctx: &ComponentContext,
    output: &dyn Consumer,
    mut batch: Batch,
    converted: Converted,
) -> Result<StagedWrites, Refusal> {
    if let Some(body) = converted.body {
        let items = count_items(Signal::Metrics, &body);
        let memory = ctx.working_memory(&batch);
        replace(&mut batch, memory, EditedRequest { body, items })?;
    }
    let tenant = batch.context.tenant.clone();
    let mut staged = match batch.items() {
        0 => StagedWrites::nothing(),
        _ => output.consume(batch).await?,
    };
    for (reason, items) in converted.dropped {
        let effects = &mut staged.effects;
        effects.dropped(ctx.id(), Signal::Metrics, &tenant, reason, items);
    }
    Ok(staged)
}

//! Writes incoming log entries to Corten's own log, for debugging.
//!
//! ```alloy
//! loki.echo "default" { }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites},
    graph::{self, ComponentContext, ComponentError, TenantRole},
    ledger::ItemOutcome,
    telemetry::SHOWN,
};
use support::receivers::loki::{metadata, time};

use super::{LogsReceiver, ReceiverExports};

/// This component has no arguments.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {}

/// The `loki.echo` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(_: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self { ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::Neutral
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: LogsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Component {
    fn print(&self, batch: &Batch) -> Result<StagedWrites, Refusal> {
        let loki = batch.payload.loki()?;
        for stream in loki.streams() {
            for entry in &stream.entries {
                tracing::info!(
                    target: SHOWN,
                    component_id = %self.ctx.id(),
                    entry = entry.line,
                    entry_timestamp = time(entry.timestamp_nanoseconds),
                    labels = %stream.labels,
                    structured_metadata = metadata(&entry.metadata),
                    "received log entry"
                );
            }
        }
        let ledger = self.ctx.services().ledger();
        let tenant = &batch.context.tenant;
        for outcome in [ItemOutcome::Accepted, ItemOutcome::Delivered] {
            ledger.count(
                self.ctx.id(),
                batch.signal(),
                tenant,
                outcome,
                loki.entries(),
            );
        }
        Ok(StagedWrites::nothing())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move { self.print(&batch) })
    }
}

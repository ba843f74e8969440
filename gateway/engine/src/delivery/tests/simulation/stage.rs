//! A stateful processor that changes nothing, on the real worker loop.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::{
    backend::BackendProtocol,
    fan_out::{RecordingFanOut, batch},
};
use crate::{
    batch::QueueKey,
    graph::{ComponentContext, ComponentError},
    stateful::{
        FlushCause, Flushed, InputBacklog, Output, OutputPath, QueuedRecord, StatefulProcessor,
        StatefulRuntime, Step,
    },
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Holding {
    /// The interval at which the held records are forwarded.
    pub(super) interval: Duration,
    /// The most records that are merged into one batch.
    pub(super) records_max: usize,
}

pub(super) struct Stage {
    holding: Holding,
    protocol: BackendProtocol,
}

pub(super) struct HeldRecords {
    records: Vec<QueuedRecord>,
    next_tick: Instant,
}

impl Stage {
    pub(super) fn runtime(
        ctx: &ComponentContext,
        holding: Holding,
        output: RecordingFanOut,
    ) -> StatefulRuntime<Self> {
        let protocol = output.0.protocol;
        let backlog = Arc::new(InputBacklog::new(ctx.clone()));
        let path = OutputPath::new(ctx, Arc::new(output));
        StatefulRuntime::new(ctx, Self { holding, protocol }, backlog, path)
    }
}

impl StatefulProcessor for Stage {
    type State = HeldRecords;

    async fn restore(&self, _: &QueueKey, _: &wal::Queue) -> Result<HeldRecords, ComponentError> {
        Ok(HeldRecords {
            records: Vec::new(),
            next_tick: Instant::now() + self.holding.interval,
        })
    }

    fn ingest(
        &self,
        held: &mut HeldRecords,
        record: QueuedRecord,
        _: &mut Step,
    ) -> Result<(), ComponentError> {
        held.records.push(record);
        Ok(())
    }

    fn next_deadline(&self, held: &HeldRecords) -> Option<Instant> {
        Some(held.next_tick)
    }

    fn flush(
        &self,
        held: &mut HeldRecords,
        _: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        held.next_tick = Instant::now() + self.holding.interval;
        for records in std::mem::take(&mut held.records).chunks(self.holding.records_max) {
            let bodies: Vec<Bytes> = records.iter().map(|it| it.body.clone()).collect();
            let items = records.iter().map(|it| it.entry.record.items).sum();
            let tenant = step.key().tenant.clone();
            let merged = batch(self.protocol, tenant, items, bodies.concat().into());
            step.emit(Output::new(merged.context, [merged.payload]));
            for QueuedRecord { entry, .. } in records {
                step.ack(entry.position, entry.record.items, &[]);
            }
        }
        Ok(Flushed::All)
    }
}

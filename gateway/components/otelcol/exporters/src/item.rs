//! Decodes an OTLP request one item at a time, because a whole request can take a hundred times its
//! encoded size.

use engine::batch::{BatchContext, MemoryBudget, Refusal, WorkingMemory};
use engine::delivery::ExportRequest;
use protos::{
    DataPoint, MemoryMeter, Metric, RequestPart, Signal,
    otlp::{
        Message, common::v1::InstrumentationScope, logs::v1::LogRecord, resource::v1::Resource,
        trace::v1::Span,
    },
};

use crate::{
    point::MetricHeader,
    value::{JsonMap, to_map},
};

/// A message is in memory as itself, as JSON values, as part of a document and as text.
const COPIES: usize = 6;

/// The memory for each encoded byte of a data point, which is highest for empty attributes.
const POINT_EXPANSION: usize = 64;

/// A log record, span or data point.
#[derive(Clone, Copy)]
pub(crate) enum OtlpItem<'a> {
    Log(&'a LogRecord),
    Span(&'a Span),
    Point(MetricHeader<'a>, DataPoint<'a>),
}

/// The resource and the scope of an item.
#[derive(Default)]
pub(crate) struct ItemContext<'a> {
    pub(crate) resource: JsonMap,
    pub(crate) resource_schema_url: &'a str,
    pub(crate) scope: InstrumentationScope,
    pub(crate) scope_attributes: JsonMap,
    pub(crate) scope_schema_url: &'a str,
    /// When the request was accepted, in Unix nanoseconds. Unlike a clock reading, it is the same in a
    /// retry.
    accepted_at: u64,
    /// The number of earlier log records in the request that have no time.
    logs_without_time: u64,
}

impl ItemContext<'_> {
    /// The timestamp, or the time of acceptance if it is not set, which increases with each such log
    /// record.
    pub(crate) fn time(&self, nanoseconds: u64) -> u64 {
        if nanoseconds == 0 {
            self.accepted_at + self.logs_without_time
        } else {
            nanoseconds
        }
    }

    pub(crate) fn log_time(&self, record: &LogRecord) -> u64 {
        self.time(own_time(record).unwrap_or_default())
    }

    /// Like [`Self::log_time`], but independent of the record's position in the request. For an exporter
    /// that makes equal times distinct itself.
    pub(crate) fn shared_log_time(&self, record: &LogRecord) -> u64 {
        own_time(record).unwrap_or(self.accepted_at)
    }
}

fn own_time(record: &LogRecord) -> Option<u64> {
    let times = [record.time_unix_nano, record.observed_time_unix_nano];
    times.into_iter().find(|time| *time != 0)
}

/// An empty charge to the request's tenant.
pub(crate) fn working_memory(budget: &MemoryBudget, request: &ExportRequest) -> WorkingMemory {
    let context = BatchContext {
        tenant: request.tenant.clone(),
        ..BatchContext::default()
    };
    WorkingMemory::new(budget, &context)
}

/// Passes each item of an uncompressed request to `visit`, in order.
pub(crate) fn for_each_item(
    signal: Signal,
    request: &ExportRequest,
    memory: &mut WorkingMemory,
    visit: &mut dyn FnMut(&ItemContext<'_>, OtlpItem<'_>, &mut WorkingMemory),
) -> Result<(), Refusal> {
    let since_epoch = request.accepted_at.duration_since(std::time::UNIX_EPOCH);
    let mut context = ItemContext {
        accepted_at: since_epoch.unwrap_or_default().as_nanos() as u64,
        ..ItemContext::default()
    };

    for resource in protos::resources(&request.frame.bytes) {
        let (decoded, resource_charge) =
            decode_charged::<Resource>(RequestPart::Resource, resource.identity(), memory)?;
        context.resource = to_map(&decoded.attributes);
        context.resource_schema_url = resource.schema_url();
        for scope in resource.scopes() {
            let (decoded, scope_charge) =
                decode_charged(RequestPart::Scope, scope.identity(), memory)?;
            context.scope = decoded;
            context.scope_attributes = to_map(&context.scope.attributes);
            context.scope_schema_url = scope.schema_url();
            for entry in scope.entries() {
                let mut lacks_time = false;
                visit_entry(signal, entry, memory, &mut |item, memory| {
                    if let OtlpItem::Log(record) = item {
                        lacks_time = own_time(record).is_none();
                    }
                    visit(&context, item, memory)
                })?;
                context.logs_without_time += u64::from(lacks_time);
            }
            memory.release(scope_charge);
        }
        memory.release(resource_charge);
    }
    memory.check()
}

fn visit_entry(
    signal: Signal,
    entry: &[u8],
    memory: &mut WorkingMemory,
    visit: &mut dyn FnMut(OtlpItem<'_>, &mut WorkingMemory),
) -> Result<(), Refusal> {
    match signal {
        Signal::Logs => {
            let (record, charge) =
                decode_charged::<LogRecord>(RequestPart::LogRecord, entry, memory)?;
            visit(OtlpItem::Log(&record), memory);
            memory.release(charge);
        }
        Signal::Traces => {
            let (span, charge) = decode_charged::<Span>(RequestPart::Span, entry, memory)?;
            visit(OtlpItem::Span(&span), memory);
            memory.release(charge);
        }
        Signal::Metrics => {
            let metric = Metric::new(entry);
            let header = MetricHeader::new(metric);
            for point in metric.points() {
                let charge = POINT_EXPANSION * point.bytes().len();
                memory.reserve(charge)?;
                visit(OtlpItem::Point(header, point), memory);
                memory.release(charge);
            }
        }
    }
    Ok(())
}

/// Decodes a message, and returns it with the bytes that were charged for it.
fn decode_charged<M: Message + Default>(
    part: RequestPart,
    encoded: &[u8],
    memory: &mut WorkingMemory,
) -> Result<(M, usize), Refusal> {
    let charge = COPIES * part.decoded_size(encoded);
    memory.reserve(charge)?;
    let message =
        M::decode(encoded).map_err(|error| Refusal::invalid("unreadable", error.to_string()))?;
    Ok((message, charge))
}

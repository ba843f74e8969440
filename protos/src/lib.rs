//! Wire formats: OTLP, Prometheus, Loki and Pyroscope messages, with readers that work on encoded
//! bytes.
//!
//! A request that is not edited is never re-encoded. Everything the gateway needs is read in place:
//!
//! ```text
//!   body ── check ──▶ Counts            once, on receipt: validated, counted, within a budget
//!        ├─ accept ▶ the same, without items that backends would reject
//!        ├─ resources ▶ scopes ▶ items  zero-copy views
//!        ├─ split / split_items / split_bytes ──▶ parts
//!        ├─ merge ──▶ one request
//!        ├─ Latest ──▶ one request with the last point of each series
//!        ├─ Deltas, Totals ──▶ cumulative to delta temporality, and back
//!        └─ edit ──▶ the same with changed attributes or removed items
//! ```
//!
//! The types in [`otlp`] decode a request into structs; [`check`] guarantees that decoding succeeds
//! and estimates its memory. See [`prometheus`] for remote write and exposition formats, [`loki`]
//! and [`pyroscope`] for push requests, and [`pprof`] and [`profiles`] for profiles. [`zipkin`],
//! [`jaeger`] and [`datadog`] translate to OTLP.
//! This crate does no I/O and is independent of the engine.

#![warn(missing_docs)]

mod accept;
#[cfg(test)]
mod arbitrary;
mod attribute;
mod budget;
mod check;
pub mod datadog;
pub mod edit;
mod error;
mod field;
pub mod fluent;
pub mod influx;
pub mod jaeger;
pub mod json;
pub mod large_integers;
mod latest;
pub mod lenient;
mod log;
pub mod loki;
mod merge;
mod meter;
mod metric;
mod msgpack;
mod outline;
pub mod pprof;
pub mod profiles;
pub mod prometheus;
pub mod pyroscope;
mod resource;
pub mod response;
mod schema;
mod series_map;
mod signal;
mod span;
mod split;
pub mod splunk;
mod state_charge;
pub mod status;
mod temporality;
mod thrift;
mod translate;
mod varint;
pub mod zipkin;

pub use accept::{Accepted, InvalidReason, accept};
pub use attribute::{Attribute, AttributeValue, Attributes, Values};
pub use budget::{Budget, Counts};
pub use check::check;
pub use error::{WireError, WireErrorKind};
pub use field::{Field, Fields, Value};
pub use latest::LatestPoints;
pub use log::LogRecord;
pub use merge::merge;
pub use meter::{BufferCharge, MemoryMeter, RequestPart, Unmetered, json_tree_size};
pub use metric::{DataPoint, Metric, MetricKind};
pub use outline::SplitGranularity;
pub use resource::{Resource, Scope, count_items, resource_attribute, resources};
pub use signal::{ParseSignalError, Signal};
pub use span::{Span, SpanHead};
pub use split::{SplitPart, split, split_bytes, split_except, split_items, split_mapped};
pub use state_charge::{StateCharge, StateMeter};
pub use temporality::{
    AppliedDeltas, Converted, DeltaState, ExpiringState, FirstPointPolicy, INSTANCE_ATTRIBUTE,
    KeyedSeries, MovableState, RunningTotals, SentDeltas, StartTimePolicy, StartTimes,
    UndoableState, add_delta, follows_clock_error, totals,
};
pub use translate::{FormatError, Translated};

/// Helpers for encoding protobuf fields by hand.
pub mod write {
    pub use crate::field::{
        write_bytes as bytes, write_fixed32 as fixed32, write_fixed64 as fixed64,
        write_nested as nested, write_varint as varint,
    };
    pub use crate::varint::{len as number_len, read as read_number, write as number};
}

/// Generated OTLP message types.
pub mod otlp {
    pub use opentelemetry_proto::tonic::collector::logs::v1::{
        ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
    };
    pub use opentelemetry_proto::tonic::collector::metrics::v1::{
        ExportMetricsPartialSuccess, ExportMetricsServiceRequest, ExportMetricsServiceResponse,
    };
    pub use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
    };
    pub use opentelemetry_proto::tonic::{common, logs, metrics, resource, trace};
    pub use prost::Message;
}

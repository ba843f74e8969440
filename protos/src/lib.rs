//! The wire: messages of OTLP, Prometheus, Loki and Pyroscope, and readers that walk encoded bytes without
//! decoding them.
//!
//! A request that nobody edits stays the bytes it came in. What a gateway must know of it is read in
//! place:
//!
//! ```text
//!   body ── check ──▶ Counts            once, at the door: valid, counted, within a budget
//!        ├─ accept ▶ the same, without what every backend would refuse
//!        ├─ resources ▶ scopes ▶ items  views over byte ranges, nothing copied
//!        ├─ split / split_items / split_bytes ──▶ parts
//!        ├─ merge ──▶ one request
//!        ├─ Latest ──▶ one request, with the last point of each series
//!        ├─ Deltas, Totals ──▶ the same with increments in the place of totals, or the other way round
//!        └─ edit ──▶ the same with other attributes, or with less in it
//! ```
//!
//! Whoever wants structs decodes with the types in [`otlp`]; [`check`] has then already said that this
//! will succeed and about how much memory it takes. Prometheus's series and expositions are in
//! [`prometheus`], Loki's push requests in [`loki`], Pyroscope's in [`pyroscope`] and profiles in
//! [`pprof`]. Spans of [`zipkin`] and [`jaeger`], and all that [`datadog`] sends, become requests of OTLP. Nothing here does I/O, and nothing knows of tenants, queues or components.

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
mod latest;
pub mod lenient;
mod log;
pub mod loki;
mod merge;
mod metric;
mod msgpack;
mod outline;
pub mod pprof;
pub mod prometheus;
pub mod pyroscope;
mod resource;
pub mod response;
mod schema;
mod signal;
mod span;
mod spans;
mod split;
pub mod splunk;
pub mod status;
mod temporality;
mod thrift;
mod varint;
pub mod zipkin;

pub use accept::{Accepted, Invalid, accept};
pub use attribute::{Attribute, AttributeValue, Attributes, Values};
pub use budget::{Budget, Counts};
pub use check::check;
pub use error::{Reason, WireError};
pub use field::{Field, Fields, Value};
pub use latest::Latest;
pub use log::LogRecord;
pub use merge::merge;
pub use metric::{DataPoint, Metric, MetricKind};
pub use outline::Grain;
pub use resource::{Resource, Scope, count_items, resource_attribute, resources};
pub use signal::{Signal, UnknownSignal};
pub use span::{Span, SpanHead};
pub use spans::{FormatError, Translated};
pub use split::{Part, split, split_bytes, split_items};
pub use temporality::{
    Begin, Brought, Converted, Deltas, First, Parts, Remembered, Revocable, Starts, Totals, totals,
};

/// Encoding by hand: fields one after the other, and the numbers that they are made of.
pub mod write {
    pub use crate::field::{
        write_bytes as bytes, write_fixed32 as fixed32, write_fixed64 as fixed64,
        write_varint as varint,
    };
    pub use crate::varint::{len as number_len, read as read_number, write as number};
}

/// The decoded messages, for those who must look at everything.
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

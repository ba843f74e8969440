//! The paths of each context.

use super::{Form, Place, PointField};
use crate::context::{Frame, Level};

/// A path without its context prefix, and its field.
pub(super) type Row = (&'static str, Place);

const fn row(name: &'static str, frame: Frame, number: u32, form: Form) -> Row {
    let place = Place {
        frame,
        number,
        form,
    };
    (name, place)
}

/// The paths of `level`.
pub(super) const fn of(level: Level) -> &'static [Row] {
    match level {
        Level::Resource => RESOURCE,
        Level::Scope => SCOPE,
        Level::Log => LOG,
        Level::Span => SPAN,
        Level::SpanEvent => SPAN_EVENT,
        Level::Metric => METRIC,
        Level::DataPoint => DATA_POINT,
        Level::Exemplar => EXEMPLAR,
    }
}

const RESOURCE: &[Row] = &[
    row("attributes", Frame::Resource, 1, Form::Attributes),
    row("dropped_attributes_count", Frame::Resource, 2, Form::Count),
    row("schema_url", Frame::ResourceEntry, 3, Form::Text),
];

const SCOPE: &[Row] = &[
    row("name", Frame::Scope, 1, Form::Text),
    row("version", Frame::Scope, 2, Form::Text),
    row("attributes", Frame::Scope, 3, Form::Attributes),
    row("dropped_attributes_count", Frame::Scope, 4, Form::Count),
    row("schema_url", Frame::ScopeEntry, 3, Form::Text),
];

const LOG: &[Row] = &[
    row("time_unix_nano", Frame::Item, 1, Form::Nanoseconds),
    row(
        "observed_time_unix_nano",
        Frame::Item,
        11,
        Form::Nanoseconds,
    ),
    row("time", Frame::Item, 1, Form::Time),
    row("observed_time", Frame::Item, 11, Form::Time),
    row("severity_number", Frame::Item, 2, Form::Enum),
    row("severity_text", Frame::Item, 3, Form::Text),
    row("body", Frame::Item, 5, Form::Body),
    row("body.string", Frame::Item, 5, Form::BodyText),
    row("attributes", Frame::Item, 6, Form::Attributes),
    row("dropped_attributes_count", Frame::Item, 7, Form::Count),
    row("flags", Frame::Item, 8, Form::Flags),
    row("trace_id", Frame::Item, 9, Form::TraceId),
    row("trace_id.string", Frame::Item, 9, Form::TraceIdText),
    row("span_id", Frame::Item, 10, Form::SpanId),
    row("span_id.string", Frame::Item, 10, Form::SpanIdText),
    row("event_name", Frame::Item, 12, Form::Text),
];

const SPAN: &[Row] = &[
    row("trace_id", Frame::Item, 1, Form::TraceId),
    row("trace_id.string", Frame::Item, 1, Form::TraceIdText),
    row("span_id", Frame::Item, 2, Form::SpanId),
    row("span_id.string", Frame::Item, 2, Form::SpanIdText),
    row("trace_state", Frame::Item, 3, Form::TraceState),
    row("parent_span_id", Frame::Item, 4, Form::SpanId),
    row("parent_span_id.string", Frame::Item, 4, Form::SpanIdText),
    row("name", Frame::Item, 5, Form::Text),
    row("kind", Frame::Item, 6, Form::Enum),
    row("kind.string", Frame::Item, 6, Form::KindText),
    row("kind.deprecated_string", Frame::Item, 6, Form::KindSymbol),
    row("start_time_unix_nano", Frame::Item, 7, Form::Nanoseconds),
    row("end_time_unix_nano", Frame::Item, 8, Form::Nanoseconds),
    row("start_time", Frame::Item, 7, Form::Time),
    row("end_time", Frame::Item, 8, Form::Time),
    row("attributes", Frame::Item, 9, Form::Attributes),
    row("dropped_attributes_count", Frame::Item, 10, Form::Count),
    row(
        "events",
        Frame::Item,
        11,
        Form::Messages("ptrace.SpanEventSlice"),
    ),
    row("dropped_events_count", Frame::Item, 12, Form::Count),
    row(
        "links",
        Frame::Item,
        13,
        Form::Messages("ptrace.SpanLinkSlice"),
    ),
    row("dropped_links_count", Frame::Item, 14, Form::Count),
    row("status", Frame::Item, 15, Form::Status),
    row("status.code", Frame::Item, 15, Form::StatusCode),
    row("status.message", Frame::Item, 15, Form::StatusMessage),
    row("flags", Frame::Item, 16, Form::Flags),
];

const SPAN_EVENT: &[Row] = &[
    row("time_unix_nano", Frame::Part, 1, Form::Nanoseconds),
    row("time", Frame::Part, 1, Form::Time),
    row("name", Frame::Part, 2, Form::Text),
    row("attributes", Frame::Part, 3, Form::Attributes),
    row("dropped_attributes_count", Frame::Part, 4, Form::Count),
    row("event_index", Frame::Part, 0, Form::EventIndex),
];

const METRIC: &[Row] = &[
    row("name", Frame::Item, 1, Form::Text),
    row("description", Frame::Item, 2, Form::Text),
    row("unit", Frame::Item, 3, Form::Text),
    row("type", Frame::Item, 0, Form::MetricType),
    row("aggregation_temporality", Frame::Data, 2, Form::Temporality),
    row("is_monotonic", Frame::Data, 3, Form::IsMonotonic),
    row("data_points", Frame::Data, 1, Form::DataPoints),
    row("metadata", Frame::Item, 12, Form::Attributes),
];

const fn point(name: &'static str, field: PointField) -> Row {
    row(name, Frame::Part, 0, Form::Point(field))
}

const DATA_POINT: &[Row] = &[
    point("attributes", PointField::Attributes),
    row("start_time_unix_nano", Frame::Part, 2, Form::Nanoseconds),
    row("time_unix_nano", Frame::Part, 3, Form::Nanoseconds),
    row("start_time", Frame::Part, 2, Form::Time),
    row("time", Frame::Part, 3, Form::Time),
    point("value_double", PointField::ValueDouble),
    point("value_int", PointField::ValueInt),
    point("exemplars", PointField::Exemplars),
    point("flags", PointField::Flags),
    point("count", PointField::Count),
    point("sum", PointField::Sum),
    point("bucket_counts", PointField::BucketCounts),
    point("explicit_bounds", PointField::ExplicitBounds),
    point("scale", PointField::Scale),
    point("zero_count", PointField::ZeroCount),
    point("positive", PointField::Positive),
    point("positive.offset", PointField::PositiveOffset),
    point("positive.bucket_counts", PointField::PositiveCounts),
    point("negative", PointField::Negative),
    point("negative.offset", PointField::NegativeOffset),
    point("negative.bucket_counts", PointField::NegativeCounts),
    point("quantile_values", PointField::QuantileValues),
];

/// The OTTL name of a data point field.
pub(super) fn point_name(field: PointField) -> &'static str {
    let mut rows = DATA_POINT.iter();
    let found = rows.find(|(_, place)| place.form == Form::Point(field));
    found.map_or("", |(name, _)| name)
}

const EXEMPLAR: &[Row] = &[
    row("time_unix_nano", Frame::Exemplar, 2, Form::Nanoseconds),
    row("time", Frame::Exemplar, 2, Form::Time),
    row("double_value", Frame::Exemplar, 3, Form::ExemplarDouble),
    row("int_value", Frame::Exemplar, 6, Form::ExemplarInt),
    row("trace_id", Frame::Exemplar, 5, Form::TraceId),
    row("trace_id.string", Frame::Exemplar, 5, Form::TraceIdText),
    row("span_id", Frame::Exemplar, 4, Form::SpanId),
    row("span_id.string", Frame::Exemplar, 4, Form::SpanIdText),
    row("filtered_attributes", Frame::Exemplar, 7, Form::Attributes),
];

/// The `otelcol` paths, which describe the client.
pub(super) const CLIENT: &[Row] = &[
    row("client.addr", Frame::Item, 0, Form::ClientAddress),
    row("client.metadata", Frame::Item, 0, Form::ClientMetadata),
    row("client.auth.attributes", Frame::Item, 0, Form::ClientAuth),
    row("grpc.metadata", Frame::Item, 0, Form::ClientMetadata),
];

/// Temporary storage shared by the statements that run on one item.
pub(super) const CACHE: Row = row("cache", Frame::Item, 0, Form::Cache);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        for level in Level::ALL {
            let mut names: Vec<&str> = of(level).iter().map(|(name, _)| *name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count, "{level:?}");
        }
    }
}

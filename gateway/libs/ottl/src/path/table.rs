//! The paths of each context.

use super::{FieldRef, FieldType, PointField};
use crate::context::{Frame, Level};

/// A path without its context prefix, and its field.
pub(super) type Row = (&'static str, FieldRef);

const fn row(name: &'static str, frame: Frame, number: u32, form: FieldType) -> Row {
    let place = FieldRef {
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
    row("attributes", Frame::Resource, 1, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        Frame::Resource,
        2,
        FieldType::Count,
    ),
    row("schema_url", Frame::ResourceEntry, 3, FieldType::Text),
];

const SCOPE: &[Row] = &[
    row("name", Frame::Scope, 1, FieldType::Text),
    row("version", Frame::Scope, 2, FieldType::Text),
    row("attributes", Frame::Scope, 3, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        Frame::Scope,
        4,
        FieldType::Count,
    ),
    row("schema_url", Frame::ScopeEntry, 3, FieldType::Text),
];

const LOG: &[Row] = &[
    row("time_unix_nano", Frame::Item, 1, FieldType::Nanoseconds),
    row(
        "observed_time_unix_nano",
        Frame::Item,
        11,
        FieldType::Nanoseconds,
    ),
    row("time", Frame::Item, 1, FieldType::Time),
    row("observed_time", Frame::Item, 11, FieldType::Time),
    row("severity_number", Frame::Item, 2, FieldType::Enum),
    row("severity_text", Frame::Item, 3, FieldType::Text),
    row("body", Frame::Item, 5, FieldType::Body),
    row("body.string", Frame::Item, 5, FieldType::BodyText),
    row("attributes", Frame::Item, 6, FieldType::Attributes),
    row("dropped_attributes_count", Frame::Item, 7, FieldType::Count),
    row("flags", Frame::Item, 8, FieldType::Flags),
    row("trace_id", Frame::Item, 9, FieldType::TraceId),
    row("trace_id.string", Frame::Item, 9, FieldType::TraceIdText),
    row("span_id", Frame::Item, 10, FieldType::SpanId),
    row("span_id.string", Frame::Item, 10, FieldType::SpanIdText),
    row("event_name", Frame::Item, 12, FieldType::Text),
];

const SPAN: &[Row] = &[
    row("trace_id", Frame::Item, 1, FieldType::TraceId),
    row("trace_id.string", Frame::Item, 1, FieldType::TraceIdText),
    row("span_id", Frame::Item, 2, FieldType::SpanId),
    row("span_id.string", Frame::Item, 2, FieldType::SpanIdText),
    row("trace_state", Frame::Item, 3, FieldType::TraceState),
    row("parent_span_id", Frame::Item, 4, FieldType::SpanId),
    row(
        "parent_span_id.string",
        Frame::Item,
        4,
        FieldType::SpanIdText,
    ),
    row("name", Frame::Item, 5, FieldType::Text),
    row("kind", Frame::Item, 6, FieldType::Enum),
    row("kind.string", Frame::Item, 6, FieldType::KindText),
    row(
        "kind.deprecated_string",
        Frame::Item,
        6,
        FieldType::KindSymbol,
    ),
    row(
        "start_time_unix_nano",
        Frame::Item,
        7,
        FieldType::Nanoseconds,
    ),
    row("end_time_unix_nano", Frame::Item, 8, FieldType::Nanoseconds),
    row("start_time", Frame::Item, 7, FieldType::Time),
    row("end_time", Frame::Item, 8, FieldType::Time),
    row("attributes", Frame::Item, 9, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        Frame::Item,
        10,
        FieldType::Count,
    ),
    row(
        "events",
        Frame::Item,
        11,
        FieldType::Messages("ptrace.SpanEventSlice"),
    ),
    row("dropped_events_count", Frame::Item, 12, FieldType::Count),
    row(
        "links",
        Frame::Item,
        13,
        FieldType::Messages("ptrace.SpanLinkSlice"),
    ),
    row("dropped_links_count", Frame::Item, 14, FieldType::Count),
    row("status", Frame::Item, 15, FieldType::Status),
    row("status.code", Frame::Item, 15, FieldType::StatusCode),
    row("status.message", Frame::Item, 15, FieldType::StatusMessage),
    row("flags", Frame::Item, 16, FieldType::Flags),
];

const SPAN_EVENT: &[Row] = &[
    row("time_unix_nano", Frame::Part, 1, FieldType::Nanoseconds),
    row("time", Frame::Part, 1, FieldType::Time),
    row("name", Frame::Part, 2, FieldType::Text),
    row("attributes", Frame::Part, 3, FieldType::Attributes),
    row("dropped_attributes_count", Frame::Part, 4, FieldType::Count),
    row("event_index", Frame::Part, 0, FieldType::EventIndex),
];

const METRIC: &[Row] = &[
    row("name", Frame::Item, 1, FieldType::Text),
    row("description", Frame::Item, 2, FieldType::Text),
    row("unit", Frame::Item, 3, FieldType::Text),
    row("type", Frame::Item, 0, FieldType::MetricType),
    row(
        "aggregation_temporality",
        Frame::Data,
        2,
        FieldType::Temporality,
    ),
    row("is_monotonic", Frame::Data, 3, FieldType::IsMonotonic),
    row("data_points", Frame::Data, 1, FieldType::DataPoints),
    row("metadata", Frame::Item, 12, FieldType::Attributes),
];

const fn point(name: &'static str, field: PointField) -> Row {
    row(name, Frame::Part, 0, FieldType::Point(field))
}

const DATA_POINT: &[Row] = &[
    point("attributes", PointField::Attributes),
    row(
        "start_time_unix_nano",
        Frame::Part,
        2,
        FieldType::Nanoseconds,
    ),
    row("time_unix_nano", Frame::Part, 3, FieldType::Nanoseconds),
    row("start_time", Frame::Part, 2, FieldType::Time),
    row("time", Frame::Part, 3, FieldType::Time),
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
    let found = rows.find(|(_, place)| place.form == FieldType::Point(field));
    found.map_or("", |(name, _)| name)
}

const EXEMPLAR: &[Row] = &[
    row("time_unix_nano", Frame::Exemplar, 2, FieldType::Nanoseconds),
    row("time", Frame::Exemplar, 2, FieldType::Time),
    row(
        "double_value",
        Frame::Exemplar,
        3,
        FieldType::ExemplarDouble,
    ),
    row("int_value", Frame::Exemplar, 6, FieldType::ExemplarInt),
    row("trace_id", Frame::Exemplar, 5, FieldType::TraceId),
    row(
        "trace_id.string",
        Frame::Exemplar,
        5,
        FieldType::TraceIdText,
    ),
    row("span_id", Frame::Exemplar, 4, FieldType::SpanId),
    row("span_id.string", Frame::Exemplar, 4, FieldType::SpanIdText),
    row(
        "filtered_attributes",
        Frame::Exemplar,
        7,
        FieldType::Attributes,
    ),
];

/// The `otelcol` paths, which describe the client.
pub(super) const CLIENT: &[Row] = &[
    row("client.addr", Frame::Item, 0, FieldType::ClientAddress),
    row("client.metadata", Frame::Item, 0, FieldType::ClientMetadata),
    row(
        "client.auth.attributes",
        Frame::Item,
        0,
        FieldType::ClientAuth,
    ),
    row("grpc.metadata", Frame::Item, 0, FieldType::ClientMetadata),
];

/// Temporary storage shared by the statements that run on one item.
pub(super) const CACHE: Row = row("cache", Frame::Item, 0, FieldType::Cache);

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

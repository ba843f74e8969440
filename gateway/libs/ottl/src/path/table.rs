//! The paths of each context.

use super::{FieldRef, FieldType, PointField};
use crate::context::{ContextFrame, ContextLevel};

/// A path without its context prefix, and its field.
pub(super) type Row = (&'static str, FieldRef);

const fn row(name: &'static str, frame: ContextFrame, number: u32, form: FieldType) -> Row {
    let field = FieldRef {
        frame,
        number,
        form,
    };
    (name, field)
}

/// The paths of `level`.
pub(super) const fn paths_for(level: ContextLevel) -> &'static [Row] {
    match level {
        ContextLevel::Resource => RESOURCE,
        ContextLevel::Scope => SCOPE,
        ContextLevel::Log => LOG,
        ContextLevel::Span => SPAN,
        ContextLevel::SpanEvent => SPAN_EVENT,
        ContextLevel::Metric => METRIC,
        ContextLevel::DataPoint => DATA_POINT,
        ContextLevel::Exemplar => EXEMPLAR,
    }
}

const RESOURCE: &[Row] = &[
    row(
        "attributes",
        ContextFrame::Resource,
        1,
        FieldType::Attributes,
    ),
    row(
        "dropped_attributes_count",
        ContextFrame::Resource,
        2,
        FieldType::Count,
    ),
    row(
        "schema_url",
        ContextFrame::ResourceEntry,
        3,
        FieldType::Text,
    ),
];

const SCOPE: &[Row] = &[
    row("name", ContextFrame::Scope, 1, FieldType::Text),
    row("version", ContextFrame::Scope, 2, FieldType::Text),
    row("attributes", ContextFrame::Scope, 3, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        ContextFrame::Scope,
        4,
        FieldType::Count,
    ),
    row("schema_url", ContextFrame::ScopeEntry, 3, FieldType::Text),
];

const LOG: &[Row] = &[
    row(
        "time_unix_nano",
        ContextFrame::Item,
        1,
        FieldType::Nanoseconds,
    ),
    row(
        "observed_time_unix_nano",
        ContextFrame::Item,
        11,
        FieldType::Nanoseconds,
    ),
    row("time", ContextFrame::Item, 1, FieldType::Time),
    row("observed_time", ContextFrame::Item, 11, FieldType::Time),
    row("severity_number", ContextFrame::Item, 2, FieldType::Enum),
    row("severity_text", ContextFrame::Item, 3, FieldType::Text),
    row("body", ContextFrame::Item, 5, FieldType::Body),
    row("body.string", ContextFrame::Item, 5, FieldType::BodyText),
    row("attributes", ContextFrame::Item, 6, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        ContextFrame::Item,
        7,
        FieldType::Count,
    ),
    row("flags", ContextFrame::Item, 8, FieldType::Flags),
    row("trace_id", ContextFrame::Item, 9, FieldType::TraceId),
    row(
        "trace_id.string",
        ContextFrame::Item,
        9,
        FieldType::TraceIdText,
    ),
    row("span_id", ContextFrame::Item, 10, FieldType::SpanId),
    row(
        "span_id.string",
        ContextFrame::Item,
        10,
        FieldType::SpanIdText,
    ),
    row("event_name", ContextFrame::Item, 12, FieldType::Text),
];

const SPAN: &[Row] = &[
    row("trace_id", ContextFrame::Item, 1, FieldType::TraceId),
    row(
        "trace_id.string",
        ContextFrame::Item,
        1,
        FieldType::TraceIdText,
    ),
    row("span_id", ContextFrame::Item, 2, FieldType::SpanId),
    row(
        "span_id.string",
        ContextFrame::Item,
        2,
        FieldType::SpanIdText,
    ),
    row("trace_state", ContextFrame::Item, 3, FieldType::TraceState),
    row("parent_span_id", ContextFrame::Item, 4, FieldType::SpanId),
    row(
        "parent_span_id.string",
        ContextFrame::Item,
        4,
        FieldType::SpanIdText,
    ),
    row("name", ContextFrame::Item, 5, FieldType::Text),
    row("kind", ContextFrame::Item, 6, FieldType::Enum),
    row("kind.string", ContextFrame::Item, 6, FieldType::KindText),
    row(
        "kind.deprecated_string",
        ContextFrame::Item,
        6,
        FieldType::KindSymbol,
    ),
    row(
        "start_time_unix_nano",
        ContextFrame::Item,
        7,
        FieldType::Nanoseconds,
    ),
    row(
        "end_time_unix_nano",
        ContextFrame::Item,
        8,
        FieldType::Nanoseconds,
    ),
    row("start_time", ContextFrame::Item, 7, FieldType::Time),
    row("end_time", ContextFrame::Item, 8, FieldType::Time),
    row("attributes", ContextFrame::Item, 9, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        ContextFrame::Item,
        10,
        FieldType::Count,
    ),
    row(
        "events",
        ContextFrame::Item,
        11,
        FieldType::Messages("ptrace.SpanEventSlice"),
    ),
    row(
        "dropped_events_count",
        ContextFrame::Item,
        12,
        FieldType::Count,
    ),
    row(
        "links",
        ContextFrame::Item,
        13,
        FieldType::Messages("ptrace.SpanLinkSlice"),
    ),
    row(
        "dropped_links_count",
        ContextFrame::Item,
        14,
        FieldType::Count,
    ),
    row("status", ContextFrame::Item, 15, FieldType::Status),
    row("status.code", ContextFrame::Item, 15, FieldType::StatusCode),
    row(
        "status.message",
        ContextFrame::Item,
        15,
        FieldType::StatusMessage,
    ),
    row("flags", ContextFrame::Item, 16, FieldType::Flags),
];

const SPAN_EVENT: &[Row] = &[
    row(
        "time_unix_nano",
        ContextFrame::Part,
        1,
        FieldType::Nanoseconds,
    ),
    row("time", ContextFrame::Part, 1, FieldType::Time),
    row("name", ContextFrame::Part, 2, FieldType::Text),
    row("attributes", ContextFrame::Part, 3, FieldType::Attributes),
    row(
        "dropped_attributes_count",
        ContextFrame::Part,
        4,
        FieldType::Count,
    ),
    row("event_index", ContextFrame::Part, 0, FieldType::EventIndex),
];

const METRIC: &[Row] = &[
    row("name", ContextFrame::Item, 1, FieldType::Text),
    row("description", ContextFrame::Item, 2, FieldType::Text),
    row("unit", ContextFrame::Item, 3, FieldType::Text),
    row("type", ContextFrame::Item, 0, FieldType::MetricType),
    row(
        "aggregation_temporality",
        ContextFrame::Data,
        2,
        FieldType::Temporality,
    ),
    row(
        "is_monotonic",
        ContextFrame::Data,
        3,
        FieldType::IsMonotonic,
    ),
    row("data_points", ContextFrame::Data, 1, FieldType::DataPoints),
    row("metadata", ContextFrame::Item, 12, FieldType::Attributes),
];

const fn point(name: &'static str, field: PointField) -> Row {
    row(name, ContextFrame::Part, 0, FieldType::Point(field))
}

const DATA_POINT: &[Row] = &[
    point("attributes", PointField::Attributes),
    row(
        "start_time_unix_nano",
        ContextFrame::Part,
        2,
        FieldType::Nanoseconds,
    ),
    row(
        "time_unix_nano",
        ContextFrame::Part,
        3,
        FieldType::Nanoseconds,
    ),
    row("start_time", ContextFrame::Part, 2, FieldType::Time),
    row("time", ContextFrame::Part, 3, FieldType::Time),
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
    let found = rows.find(|(_, candidate)| candidate.form == FieldType::Point(field));
    found.map_or("", |(name, _)| name)
}

const EXEMPLAR: &[Row] = &[
    row(
        "time_unix_nano",
        ContextFrame::Exemplar,
        2,
        FieldType::Nanoseconds,
    ),
    row("time", ContextFrame::Exemplar, 2, FieldType::Time),
    row(
        "double_value",
        ContextFrame::Exemplar,
        3,
        FieldType::ExemplarDouble,
    ),
    row(
        "int_value",
        ContextFrame::Exemplar,
        6,
        FieldType::ExemplarInt,
    ),
    row("trace_id", ContextFrame::Exemplar, 5, FieldType::TraceId),
    row(
        "trace_id.string",
        ContextFrame::Exemplar,
        5,
        FieldType::TraceIdText,
    ),
    row("span_id", ContextFrame::Exemplar, 4, FieldType::SpanId),
    row(
        "span_id.string",
        ContextFrame::Exemplar,
        4,
        FieldType::SpanIdText,
    ),
    row(
        "filtered_attributes",
        ContextFrame::Exemplar,
        7,
        FieldType::Attributes,
    ),
];

/// The `otelcol` paths, which describe the client.
pub(super) const CLIENT: &[Row] = &[
    row(
        "client.addr",
        ContextFrame::Item,
        0,
        FieldType::ClientAddress,
    ),
    row(
        "client.metadata",
        ContextFrame::Item,
        0,
        FieldType::ClientMetadata,
    ),
    row(
        "client.auth.attributes",
        ContextFrame::Item,
        0,
        FieldType::ClientAuth,
    ),
    row(
        "grpc.metadata",
        ContextFrame::Item,
        0,
        FieldType::ClientMetadata,
    ),
];

/// Temporary storage shared by the statements that run on one item.
pub(super) const CACHE: Row = row("cache", ContextFrame::Item, 0, FieldType::Cache);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        for level in ContextLevel::ALL {
            let mut names: Vec<&str> = paths_for(level).iter().map(|(name, _)| *name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count, "{level:?}");
        }
    }
}

//! The fields of every message in `opentelemetry/proto` 1.10 and remote write 1.0 and 2.0-rc.4.

use super::FieldKind::{
    Bool, Bytes, Double, Fixed32, Fixed64, Id, Int32, Int64, Message, Sfixed64, Sint32, Sint64,
    Text, Uint32, Uint64,
};
use super::enums::{SEVERITY, SPAN_KIND, STATUS_CODE, TEMPORALITY, UNNAMED};
use super::{FieldDescriptor, FieldKind, FieldLabel, JsonName, MessageName};

const TRACE_ID: FieldKind = Id(16);

const SPAN_ID: FieldKind = Id(8);

pub(super) const fn fields(name: MessageName) -> &'static [FieldDescriptor] {
    match name {
        MessageName::LogsRequest => LOGS_REQUEST,
        MessageName::ResourceLogs => RESOURCE_LOGS,
        MessageName::ScopeLogs => SCOPE_LOGS,
        MessageName::LogRecord => LOG_RECORD,
        MessageName::MetricsRequest => METRICS_REQUEST,
        MessageName::ResourceMetrics => RESOURCE_METRICS,
        MessageName::ScopeMetrics => SCOPE_METRICS,
        MessageName::Metric => METRIC,
        MessageName::Gauge => GAUGE,
        MessageName::Sum => SUM,
        MessageName::Histogram => HISTOGRAM,
        MessageName::ExponentialHistogram => EXPONENTIAL_HISTOGRAM,
        MessageName::Summary => SUMMARY,
        MessageName::NumberDataPoint => NUMBER_DATA_POINT,
        MessageName::HistogramDataPoint => HISTOGRAM_DATA_POINT,
        MessageName::ExponentialHistogramDataPoint => EXPONENTIAL_HISTOGRAM_DATA_POINT,
        MessageName::Buckets => BUCKETS,
        MessageName::SummaryDataPoint => SUMMARY_DATA_POINT,
        MessageName::ValueAtQuantile => VALUE_AT_QUANTILE,
        MessageName::Exemplar => EXEMPLAR,
        MessageName::TracesRequest => TRACES_REQUEST,
        MessageName::ResourceSpans => RESOURCE_SPANS,
        MessageName::ScopeSpans => SCOPE_SPANS,
        MessageName::Span => SPAN,
        MessageName::Event => EVENT,
        MessageName::Link => LINK,
        MessageName::SpanStatus => SPAN_STATUS,
        MessageName::Resource => RESOURCE,
        MessageName::EntityRef => ENTITY_REF,
        MessageName::Scope => SCOPE,
        MessageName::KeyValue => KEY_VALUE,
        MessageName::AnyValue => ANY_VALUE,
        MessageName::ArrayValue => ARRAY_VALUE,
        MessageName::KeyValueList => KEY_VALUE_LIST,
        MessageName::LogsResponse => LOGS_RESPONSE,
        MessageName::LogsPartialSuccess => LOGS_PARTIAL_SUCCESS,
        MessageName::MetricsResponse => METRICS_RESPONSE,
        MessageName::MetricsPartialSuccess => METRICS_PARTIAL_SUCCESS,
        MessageName::TracesResponse => TRACES_RESPONSE,
        MessageName::TracesPartialSuccess => TRACES_PARTIAL_SUCCESS,
        MessageName::WriteRequest => WRITE_REQUEST,
        MessageName::WriteSeries => WRITE_SERIES,
        MessageName::WriteLabel => WRITE_LABEL,
        MessageName::WriteSample => WRITE_SAMPLE,
        MessageName::WriteExemplar => WRITE_EXEMPLAR,
        MessageName::WriteMetadata => WRITE_METADATA,
        MessageName::NativeHistogram => NATIVE_HISTOGRAM,
        MessageName::BucketSpan => BUCKET_SPAN,
        MessageName::WriteRequestV2 => WRITE_REQUEST_V2,
        MessageName::WriteSeriesV2 => WRITE_SERIES_V2,
        MessageName::WriteExemplarV2 => WRITE_EXEMPLAR_V2,
        MessageName::WriteMetadataV2 => WRITE_METADATA_V2,
        MessageName::ProfilesRequest => PROFILES_REQUEST,
        MessageName::ResourceProfiles => RESOURCE_PROFILES,
        MessageName::ScopeProfiles => SCOPE_PROFILES,
        MessageName::Profile => PROFILE,
        MessageName::ValueType => VALUE_TYPE,
        MessageName::ProfileSample => PROFILE_SAMPLE,
        MessageName::ProfilesDictionary => PROFILES_DICTIONARY,
        MessageName::Mapping => MAPPING,
        MessageName::Location => LOCATION,
        MessageName::Line => LINE,
        MessageName::Function => FUNCTION,
        MessageName::ProfileLink => PROFILE_LINK,
        MessageName::KeyValueAndUnit => KEY_VALUE_AND_UNIT,
        MessageName::Stack => STACK,
        MessageName::ProfilesResponse => PROFILES_RESPONSE,
        MessageName::ProfilesPartialSuccess => PROFILES_PARTIAL_SUCCESS,
    }
}

const fn one(number: u32, name: &'static str, kind: FieldKind) -> FieldDescriptor {
    labelled(number, name, kind, FieldLabel::Single)
}

const fn many(number: u32, name: &'static str, kind: FieldKind) -> FieldDescriptor {
    labelled(number, name, kind, FieldLabel::Repeated)
}

const fn maybe(number: u32, name: &'static str, kind: FieldKind) -> FieldDescriptor {
    labelled(number, name, kind, FieldLabel::Optional)
}

const fn either(number: u32, name: &'static str, kind: FieldKind) -> FieldDescriptor {
    labelled(number, name, kind, FieldLabel::Oneof)
}

const fn labelled(
    number: u32,
    name: &'static str,
    kind: FieldKind,
    label: FieldLabel,
) -> FieldDescriptor {
    FieldDescriptor {
        number,
        name,
        json_name: JsonName::from_snake_case(name),
        kind,
        label,
    }
}

const LOGS_REQUEST: &[FieldDescriptor] =
    &[many(1, "resource_logs", Message(MessageName::ResourceLogs))];

const RESOURCE_LOGS: &[FieldDescriptor] = &[
    one(1, "resource", Message(MessageName::Resource)),
    many(2, "scope_logs", Message(MessageName::ScopeLogs)),
    one(3, "schema_url", Text),
];

const SCOPE_LOGS: &[FieldDescriptor] = &[
    one(1, "scope", Message(MessageName::Scope)),
    many(2, "log_records", Message(MessageName::LogRecord)),
    one(3, "schema_url", Text),
];

const LOG_RECORD: &[FieldDescriptor] = &[
    one(1, "time_unix_nano", Fixed64),
    one(2, "severity_number", SEVERITY),
    one(3, "severity_text", Text),
    one(5, "body", Message(MessageName::AnyValue)),
    many(6, "attributes", Message(MessageName::KeyValue)),
    one(7, "dropped_attributes_count", Uint32),
    one(8, "flags", Fixed32),
    one(9, "trace_id", TRACE_ID),
    one(10, "span_id", SPAN_ID),
    one(11, "observed_time_unix_nano", Fixed64),
    one(12, "event_name", Text),
];

const METRICS_REQUEST: &[FieldDescriptor] = &[many(
    1,
    "resource_metrics",
    Message(MessageName::ResourceMetrics),
)];

const RESOURCE_METRICS: &[FieldDescriptor] = &[
    one(1, "resource", Message(MessageName::Resource)),
    many(2, "scope_metrics", Message(MessageName::ScopeMetrics)),
    one(3, "schema_url", Text),
];

const SCOPE_METRICS: &[FieldDescriptor] = &[
    one(1, "scope", Message(MessageName::Scope)),
    many(2, "metrics", Message(MessageName::Metric)),
    one(3, "schema_url", Text),
];

const METRIC: &[FieldDescriptor] = &[
    one(1, "name", Text),
    one(2, "description", Text),
    one(3, "unit", Text),
    either(5, "gauge", Message(MessageName::Gauge)),
    either(7, "sum", Message(MessageName::Sum)),
    either(9, "histogram", Message(MessageName::Histogram)),
    either(
        10,
        "exponential_histogram",
        Message(MessageName::ExponentialHistogram),
    ),
    either(11, "summary", Message(MessageName::Summary)),
    many(12, "metadata", Message(MessageName::KeyValue)),
];

const GAUGE: &[FieldDescriptor] = &[many(
    1,
    "data_points",
    Message(MessageName::NumberDataPoint),
)];

const SUM: &[FieldDescriptor] = &[
    many(1, "data_points", Message(MessageName::NumberDataPoint)),
    one(2, "aggregation_temporality", TEMPORALITY),
    one(3, "is_monotonic", Bool),
];

const HISTOGRAM: &[FieldDescriptor] = &[
    many(1, "data_points", Message(MessageName::HistogramDataPoint)),
    one(2, "aggregation_temporality", TEMPORALITY),
];

const EXPONENTIAL_HISTOGRAM: &[FieldDescriptor] = &[
    many(
        1,
        "data_points",
        Message(MessageName::ExponentialHistogramDataPoint),
    ),
    one(2, "aggregation_temporality", TEMPORALITY),
];

const SUMMARY: &[FieldDescriptor] = &[many(
    1,
    "data_points",
    Message(MessageName::SummaryDataPoint),
)];

const NUMBER_DATA_POINT: &[FieldDescriptor] = &[
    one(2, "start_time_unix_nano", Fixed64),
    one(3, "time_unix_nano", Fixed64),
    either(4, "as_double", Double),
    many(5, "exemplars", Message(MessageName::Exemplar)),
    either(6, "as_int", Sfixed64),
    many(7, "attributes", Message(MessageName::KeyValue)),
    one(8, "flags", Uint32),
];

const HISTOGRAM_DATA_POINT: &[FieldDescriptor] = &[
    one(2, "start_time_unix_nano", Fixed64),
    one(3, "time_unix_nano", Fixed64),
    one(4, "count", Fixed64),
    maybe(5, "sum", Double),
    many(6, "bucket_counts", Fixed64),
    many(7, "explicit_bounds", Double),
    many(8, "exemplars", Message(MessageName::Exemplar)),
    many(9, "attributes", Message(MessageName::KeyValue)),
    one(10, "flags", Uint32),
    maybe(11, "min", Double),
    maybe(12, "max", Double),
];

const EXPONENTIAL_HISTOGRAM_DATA_POINT: &[FieldDescriptor] = &[
    many(1, "attributes", Message(MessageName::KeyValue)),
    one(2, "start_time_unix_nano", Fixed64),
    one(3, "time_unix_nano", Fixed64),
    one(4, "count", Fixed64),
    maybe(5, "sum", Double),
    one(6, "scale", Sint32),
    one(7, "zero_count", Fixed64),
    one(8, "positive", Message(MessageName::Buckets)),
    one(9, "negative", Message(MessageName::Buckets)),
    one(10, "flags", Uint32),
    many(11, "exemplars", Message(MessageName::Exemplar)),
    maybe(12, "min", Double),
    maybe(13, "max", Double),
    one(14, "zero_threshold", Double),
];

const BUCKETS: &[FieldDescriptor] = &[one(1, "offset", Sint32), many(2, "bucket_counts", Uint64)];

const SUMMARY_DATA_POINT: &[FieldDescriptor] = &[
    one(2, "start_time_unix_nano", Fixed64),
    one(3, "time_unix_nano", Fixed64),
    one(4, "count", Fixed64),
    one(5, "sum", Double),
    many(6, "quantile_values", Message(MessageName::ValueAtQuantile)),
    many(7, "attributes", Message(MessageName::KeyValue)),
    one(8, "flags", Uint32),
];

const VALUE_AT_QUANTILE: &[FieldDescriptor] =
    &[one(1, "quantile", Double), one(2, "value", Double)];

const EXEMPLAR: &[FieldDescriptor] = &[
    one(2, "time_unix_nano", Fixed64),
    either(3, "as_double", Double),
    one(4, "span_id", SPAN_ID),
    one(5, "trace_id", TRACE_ID),
    either(6, "as_int", Sfixed64),
    many(7, "filtered_attributes", Message(MessageName::KeyValue)),
];

const TRACES_REQUEST: &[FieldDescriptor] = &[many(
    1,
    "resource_spans",
    Message(MessageName::ResourceSpans),
)];

const RESOURCE_SPANS: &[FieldDescriptor] = &[
    one(1, "resource", Message(MessageName::Resource)),
    many(2, "scope_spans", Message(MessageName::ScopeSpans)),
    one(3, "schema_url", Text),
];

const SCOPE_SPANS: &[FieldDescriptor] = &[
    one(1, "scope", Message(MessageName::Scope)),
    many(2, "spans", Message(MessageName::Span)),
    one(3, "schema_url", Text),
];

const SPAN: &[FieldDescriptor] = &[
    one(1, "trace_id", TRACE_ID),
    one(2, "span_id", SPAN_ID),
    one(3, "trace_state", Text),
    one(4, "parent_span_id", SPAN_ID),
    one(5, "name", Text),
    one(6, "kind", SPAN_KIND),
    one(7, "start_time_unix_nano", Fixed64),
    one(8, "end_time_unix_nano", Fixed64),
    many(9, "attributes", Message(MessageName::KeyValue)),
    one(10, "dropped_attributes_count", Uint32),
    many(11, "events", Message(MessageName::Event)),
    one(12, "dropped_events_count", Uint32),
    many(13, "links", Message(MessageName::Link)),
    one(14, "dropped_links_count", Uint32),
    one(15, "status", Message(MessageName::SpanStatus)),
    one(16, "flags", Fixed32),
];

const EVENT: &[FieldDescriptor] = &[
    one(1, "time_unix_nano", Fixed64),
    one(2, "name", Text),
    many(3, "attributes", Message(MessageName::KeyValue)),
    one(4, "dropped_attributes_count", Uint32),
];

const LINK: &[FieldDescriptor] = &[
    one(1, "trace_id", TRACE_ID),
    one(2, "span_id", SPAN_ID),
    one(3, "trace_state", Text),
    many(4, "attributes", Message(MessageName::KeyValue)),
    one(5, "dropped_attributes_count", Uint32),
    one(6, "flags", Fixed32),
];

const SPAN_STATUS: &[FieldDescriptor] = &[one(2, "message", Text), one(3, "code", STATUS_CODE)];

const RESOURCE: &[FieldDescriptor] = &[
    many(1, "attributes", Message(MessageName::KeyValue)),
    one(2, "dropped_attributes_count", Uint32),
    many(3, "entity_refs", Message(MessageName::EntityRef)),
];

const ENTITY_REF: &[FieldDescriptor] = &[
    one(1, "schema_url", Text),
    one(2, "type", Text),
    many(3, "id_keys", Text),
    many(4, "description_keys", Text),
];

const SCOPE: &[FieldDescriptor] = &[
    one(1, "name", Text),
    one(2, "version", Text),
    many(3, "attributes", Message(MessageName::KeyValue)),
    one(4, "dropped_attributes_count", Uint32),
];

const KEY_VALUE: &[FieldDescriptor] = &[
    one(1, "key", Text),
    one(2, "value", Message(MessageName::AnyValue)),
    one(3, "key_strindex", Int32),
];

const ANY_VALUE: &[FieldDescriptor] = &[
    either(1, "string_value", Text),
    either(2, "bool_value", Bool),
    either(3, "int_value", Int64),
    either(4, "double_value", Double),
    either(5, "array_value", Message(MessageName::ArrayValue)),
    either(6, "kvlist_value", Message(MessageName::KeyValueList)),
    either(7, "bytes_value", Bytes),
    either(8, "string_value_strindex", Int32),
];

const ARRAY_VALUE: &[FieldDescriptor] = &[many(1, "values", Message(MessageName::AnyValue))];

const KEY_VALUE_LIST: &[FieldDescriptor] = &[many(1, "values", Message(MessageName::KeyValue))];

const LOGS_RESPONSE: &[FieldDescriptor] = &[one(
    1,
    "partial_success",
    Message(MessageName::LogsPartialSuccess),
)];

const LOGS_PARTIAL_SUCCESS: &[FieldDescriptor] = &[
    one(1, "rejected_log_records", Int64),
    one(2, "error_message", Text),
];

const METRICS_RESPONSE: &[FieldDescriptor] = &[one(
    1,
    "partial_success",
    Message(MessageName::MetricsPartialSuccess),
)];

const METRICS_PARTIAL_SUCCESS: &[FieldDescriptor] = &[
    one(1, "rejected_data_points", Int64),
    one(2, "error_message", Text),
];

const TRACES_RESPONSE: &[FieldDescriptor] = &[one(
    1,
    "partial_success",
    Message(MessageName::TracesPartialSuccess),
)];

const TRACES_PARTIAL_SUCCESS: &[FieldDescriptor] = &[
    one(1, "rejected_spans", Int64),
    one(2, "error_message", Text),
];

const WRITE_REQUEST: &[FieldDescriptor] = &[
    many(1, "timeseries", Message(MessageName::WriteSeries)),
    many(3, "metadata", Message(MessageName::WriteMetadata)),
];

const WRITE_SERIES: &[FieldDescriptor] = &[
    many(1, "labels", Message(MessageName::WriteLabel)),
    many(2, "samples", Message(MessageName::WriteSample)),
    many(3, "exemplars", Message(MessageName::WriteExemplar)),
    many(4, "histograms", Message(MessageName::NativeHistogram)),
];

const WRITE_LABEL: &[FieldDescriptor] = &[one(1, "name", Text), one(2, "value", Text)];

/// The sample of both versions; 1.0 has no start timestamp.
const WRITE_SAMPLE: &[FieldDescriptor] = &[
    one(1, "value", Double),
    one(2, "timestamp", Int64),
    one(3, "start_timestamp", Int64),
];

const WRITE_EXEMPLAR: &[FieldDescriptor] = &[
    many(1, "labels", Message(MessageName::WriteLabel)),
    one(2, "value", Double),
    one(3, "timestamp", Int64),
];

const WRITE_METADATA: &[FieldDescriptor] = &[
    one(1, "type", UNNAMED),
    one(2, "metric_family_name", Text),
    one(4, "help", Text),
    one(5, "unit", Text),
];

/// The message has two oneofs. The second is listed as optional fields, which validates the same.
const NATIVE_HISTOGRAM: &[FieldDescriptor] = &[
    either(1, "count_int", Uint64),
    either(2, "count_float", Double),
    one(3, "sum", Double),
    one(4, "schema", Sint32),
    one(5, "zero_threshold", Double),
    maybe(6, "zero_count_int", Uint64),
    maybe(7, "zero_count_float", Double),
    many(8, "negative_spans", Message(MessageName::BucketSpan)),
    many(9, "negative_deltas", Sint64),
    many(10, "negative_counts", Double),
    many(11, "positive_spans", Message(MessageName::BucketSpan)),
    many(12, "positive_deltas", Sint64),
    many(13, "positive_counts", Double),
    one(14, "reset_hint", UNNAMED),
    one(15, "timestamp", Int64),
    many(16, "custom_values", Double),
    one(17, "start_timestamp", Int64),
];

const BUCKET_SPAN: &[FieldDescriptor] = &[one(1, "offset", Sint32), one(2, "length", Uint32)];

const WRITE_REQUEST_V2: &[FieldDescriptor] = &[
    many(4, "symbols", Text),
    many(5, "timeseries", Message(MessageName::WriteSeriesV2)),
];

const WRITE_SERIES_V2: &[FieldDescriptor] = &[
    many(1, "labels_refs", Uint32),
    many(2, "samples", Message(MessageName::WriteSample)),
    many(3, "histograms", Message(MessageName::NativeHistogram)),
    many(4, "exemplars", Message(MessageName::WriteExemplarV2)),
    one(5, "metadata", Message(MessageName::WriteMetadataV2)),
];

const WRITE_EXEMPLAR_V2: &[FieldDescriptor] = &[
    many(1, "labels_refs", Uint32),
    one(2, "value", Double),
    one(3, "timestamp", Int64),
];

const WRITE_METADATA_V2: &[FieldDescriptor] = &[
    one(1, "type", UNNAMED),
    one(3, "help_ref", Uint32),
    one(4, "unit_ref", Uint32),
];

const PROFILES_REQUEST: &[FieldDescriptor] = &[
    many(
        1,
        "resource_profiles",
        Message(MessageName::ResourceProfiles),
    ),
    one(2, "dictionary", Message(MessageName::ProfilesDictionary)),
];

const RESOURCE_PROFILES: &[FieldDescriptor] = &[
    one(1, "resource", Message(MessageName::Resource)),
    many(2, "scope_profiles", Message(MessageName::ScopeProfiles)),
    one(3, "schema_url", Text),
];

const SCOPE_PROFILES: &[FieldDescriptor] = &[
    one(1, "scope", Message(MessageName::Scope)),
    many(2, "profiles", Message(MessageName::Profile)),
    one(3, "schema_url", Text),
];

const PROFILE: &[FieldDescriptor] = &[
    one(1, "sample_type", Message(MessageName::ValueType)),
    many(2, "samples", Message(MessageName::ProfileSample)),
    one(3, "time_unix_nano", Fixed64),
    one(4, "duration_nano", Uint64),
    one(5, "period_type", Message(MessageName::ValueType)),
    one(6, "period", Int64),
    one(7, "profile_id", Id(16)),
    one(8, "dropped_attributes_count", Uint32),
    one(9, "original_payload_format", Text),
    one(10, "original_payload", Bytes),
    many(11, "attribute_indices", Int32),
];

const VALUE_TYPE: &[FieldDescriptor] = &[
    one(1, "type_strindex", Int32),
    one(2, "unit_strindex", Int32),
];

const PROFILE_SAMPLE: &[FieldDescriptor] = &[
    one(1, "stack_index", Int32),
    many(2, "attribute_indices", Int32),
    one(3, "link_index", Int32),
    many(4, "values", Int64),
    many(5, "timestamps_unix_nano", Fixed64),
];

const PROFILES_DICTIONARY: &[FieldDescriptor] = &[
    many(1, "mapping_table", Message(MessageName::Mapping)),
    many(2, "location_table", Message(MessageName::Location)),
    many(3, "function_table", Message(MessageName::Function)),
    many(4, "link_table", Message(MessageName::ProfileLink)),
    many(5, "string_table", Text),
    many(6, "attribute_table", Message(MessageName::KeyValueAndUnit)),
    many(7, "stack_table", Message(MessageName::Stack)),
];

const MAPPING: &[FieldDescriptor] = &[
    one(1, "memory_start", Uint64),
    one(2, "memory_limit", Uint64),
    one(3, "file_offset", Uint64),
    one(4, "filename_strindex", Int32),
    many(5, "attribute_indices", Int32),
];

const LOCATION: &[FieldDescriptor] = &[
    one(1, "mapping_index", Int32),
    one(2, "address", Uint64),
    many(3, "lines", Message(MessageName::Line)),
    many(4, "attribute_indices", Int32),
];

const LINE: &[FieldDescriptor] = &[
    one(1, "function_index", Int32),
    one(2, "line", Int64),
    one(3, "column", Int64),
];

const FUNCTION: &[FieldDescriptor] = &[
    one(1, "name_strindex", Int32),
    one(2, "system_name_strindex", Int32),
    one(3, "filename_strindex", Int32),
    one(4, "start_line", Int64),
];

const PROFILE_LINK: &[FieldDescriptor] =
    &[one(1, "trace_id", TRACE_ID), one(2, "span_id", SPAN_ID)];

const KEY_VALUE_AND_UNIT: &[FieldDescriptor] = &[
    one(1, "key_strindex", Int32),
    one(2, "value", Message(MessageName::AnyValue)),
    one(3, "unit_strindex", Int32),
];

const STACK: &[FieldDescriptor] = &[many(1, "location_indices", Int32)];

const PROFILES_RESPONSE: &[FieldDescriptor] = &[one(
    1,
    "partial_success",
    Message(MessageName::ProfilesPartialSuccess),
)];

const PROFILES_PARTIAL_SUCCESS: &[FieldDescriptor] = &[
    one(1, "rejected_profiles", Int64),
    one(2, "error_message", Text),
];

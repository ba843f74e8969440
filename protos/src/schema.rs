//! Schema tables for OTLP and remote write: the number, name and type of each field.
//!
//! The validator, the JSON conversion and error paths all use these tables. Differential tests
//! compare them with the generated types, because a missing field would go unvalidated.

mod enums;
mod tables;

use crate::Signal;

/// A message type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum MessageName {
    LogsRequest,
    ResourceLogs,
    ScopeLogs,
    LogRecord,
    MetricsRequest,
    ResourceMetrics,
    ScopeMetrics,
    Metric,
    Gauge,
    Sum,
    Histogram,
    ExponentialHistogram,
    Summary,
    NumberDataPoint,
    HistogramDataPoint,
    ExponentialHistogramDataPoint,
    Buckets,
    SummaryDataPoint,
    ValueAtQuantile,
    Exemplar,
    TracesRequest,
    ResourceSpans,
    ScopeSpans,
    Span,
    Event,
    Link,
    SpanStatus,
    Resource,
    EntityRef,
    Scope,
    KeyValue,
    AnyValue,
    ArrayValue,
    KeyValueList,
    LogsResponse,
    LogsPartialSuccess,
    MetricsResponse,
    MetricsPartialSuccess,
    TracesResponse,
    TracesPartialSuccess,
    WriteRequest,
    WriteSeries,
    WriteLabel,
    WriteSample,
    WriteExemplar,
    WriteMetadata,
    NativeHistogram,
    BucketSpan,
    WriteRequestV2,
    WriteSeriesV2,
    WriteExemplarV2,
    WriteMetadataV2,
    ProfilesRequest,
    ResourceProfiles,
    ScopeProfiles,
    Profile,
    ValueType,
    ProfileSample,
    ProfilesDictionary,
    Mapping,
    Location,
    Line,
    Function,
    ProfileLink,
    KeyValueAndUnit,
    Stack,
    ProfilesResponse,
    ProfilesPartialSuccess,
}

impl MessageName {
    /// All message types, indexed by discriminant.
    pub(crate) const ALL: [Self; 68] = [
        Self::LogsRequest,
        Self::ResourceLogs,
        Self::ScopeLogs,
        Self::LogRecord,
        Self::MetricsRequest,
        Self::ResourceMetrics,
        Self::ScopeMetrics,
        Self::Metric,
        Self::Gauge,
        Self::Sum,
        Self::Histogram,
        Self::ExponentialHistogram,
        Self::Summary,
        Self::NumberDataPoint,
        Self::HistogramDataPoint,
        Self::ExponentialHistogramDataPoint,
        Self::Buckets,
        Self::SummaryDataPoint,
        Self::ValueAtQuantile,
        Self::Exemplar,
        Self::TracesRequest,
        Self::ResourceSpans,
        Self::ScopeSpans,
        Self::Span,
        Self::Event,
        Self::Link,
        Self::SpanStatus,
        Self::Resource,
        Self::EntityRef,
        Self::Scope,
        Self::KeyValue,
        Self::AnyValue,
        Self::ArrayValue,
        Self::KeyValueList,
        Self::LogsResponse,
        Self::LogsPartialSuccess,
        Self::MetricsResponse,
        Self::MetricsPartialSuccess,
        Self::TracesResponse,
        Self::TracesPartialSuccess,
        Self::WriteRequest,
        Self::WriteSeries,
        Self::WriteLabel,
        Self::WriteSample,
        Self::WriteExemplar,
        Self::WriteMetadata,
        Self::NativeHistogram,
        Self::BucketSpan,
        Self::WriteRequestV2,
        Self::WriteSeriesV2,
        Self::WriteExemplarV2,
        Self::WriteMetadataV2,
        Self::ProfilesRequest,
        Self::ResourceProfiles,
        Self::ScopeProfiles,
        Self::Profile,
        Self::ValueType,
        Self::ProfileSample,
        Self::ProfilesDictionary,
        Self::Mapping,
        Self::Location,
        Self::Line,
        Self::Function,
        Self::ProfileLink,
        Self::KeyValueAndUnit,
        Self::Stack,
        Self::ProfilesResponse,
        Self::ProfilesPartialSuccess,
    ];

    /// The request message of `signal`.
    pub(crate) const fn request(signal: Signal) -> Self {
        match signal {
            Signal::Logs => Self::LogsRequest,
            Signal::Metrics => Self::MetricsRequest,
            Signal::Traces => Self::TracesRequest,
        }
    }

    /// The response message of `signal`.
    pub(crate) const fn response(signal: Signal) -> Self {
        match signal {
            Signal::Logs => Self::LogsResponse,
            Signal::Metrics => Self::MetricsResponse,
            Signal::Traces => Self::TracesResponse,
        }
    }

    /// Its fields, sorted by number.
    pub(crate) const fn fields(self) -> &'static [FieldDescriptor] {
        tables::fields(self)
    }

    /// The field with this number.
    pub(crate) fn field(self, number: u32) -> Option<&'static FieldDescriptor> {
        self.fields().iter().find(|field| field.number == number)
    }

    /// Looks up a field by its lowerCamelCase or snake_case name.
    #[inline]
    pub(crate) fn field_by_key(self, key: &str) -> Option<&'static FieldDescriptor> {
        let fields = self.fields();
        fields
            .iter()
            .find(|field| field.json_name.matches(key.as_bytes()))
            .or_else(|| fields.iter().find(|field| field.name == key))
    }

    /// The fields that backends require.
    pub(crate) const fn identity(self) -> &'static [u32] {
        match self {
            // Trace id and span id.
            Self::Span => &[1, 2],
            // The name.
            Self::Metric => &[1],
            _ => &[],
        }
    }

    /// Whether this message counts as one item.
    pub(crate) const fn is_item(self) -> bool {
        matches!(
            self,
            Self::LogRecord
                | Self::Span
                | Self::Profile
                | Self::NumberDataPoint
                | Self::HistogramDataPoint
                | Self::ExponentialHistogramDataPoint
                | Self::SummaryDataPoint
                | Self::WriteSample
                | Self::NativeHistogram
        )
    }

    /// Whether this message is a top-level element of a request.
    pub(crate) const fn is_resource(self) -> bool {
        matches!(
            self,
            Self::ResourceLogs
                | Self::ResourceMetrics
                | Self::ResourceSpans
                | Self::ResourceProfiles
                | Self::WriteSeries
                | Self::WriteSeriesV2
        )
    }
}

/// A field of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldDescriptor {
    pub(crate) number: u32,
    /// The snake_case name from the `.proto` file.
    pub(crate) name: &'static str,
    json_name: JsonName,
    pub(crate) kind: FieldKind,
    pub(crate) label: FieldLabel,
}

impl FieldDescriptor {
    /// The bytes of its lowerCamelCase JSON name.
    pub(crate) fn camel(&self) -> impl Iterator<Item = u8> + use<> {
        self.json_name.bytes.into_iter().take(self.json_name.length)
    }
}

/// A lowerCamelCase field name, computed at compile time.
#[derive(Clone, Copy, Debug)]
struct JsonName {
    bytes: [u8; 32],
    length: usize,
}

impl JsonName {
    const fn from_snake_case(name: &str) -> Self {
        let mut bytes = [0; 32];
        let mut length = 0;
        let mut starts_word = false;
        let mut remaining = name.as_bytes();

        while let [byte, rest @ ..] = remaining {
            if *byte != b'_' {
                bytes[length] = if starts_word {
                    byte.to_ascii_uppercase()
                } else {
                    *byte
                };
                length += 1;
            }
            starts_word = *byte == b'_';
            remaining = rest;
        }
        Self { bytes, length }
    }

    #[inline]
    fn matches(&self, key: &[u8]) -> bool {
        self.length == key.len() && self.bytes.first() == key.first() && self.bytes.starts_with(key)
    }
}

/// The cardinality and presence of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldLabel {
    /// Singular with implicit presence: the default value is omitted.
    Single,
    /// Singular with explicit presence.
    Optional,
    /// A oneof member. No message has more than one oneof.
    Oneof,
    /// Repeated.
    Repeated,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    /// An enum, with its value names indexed by number.
    Enum(&'static [&'static str]),
    Fixed32,
    Fixed64,
    Sfixed64,
    Double,
    Text,
    Bytes,
    /// A trace or span ID of this length, hexadecimal in JSON.
    Id(u8),
    Message(MessageName),
}

impl FieldKind {
    /// The wire type of one value: 0 varint, 1 fixed64, 2 length-delimited, 5 fixed32.
    pub(crate) const fn wire_type(self) -> u8 {
        match self {
            Self::Bool
            | Self::Int32
            | Self::Int64
            | Self::Uint32
            | Self::Uint64
            | Self::Sint32
            | Self::Sint64
            | Self::Enum(_) => 0,
            Self::Fixed64 | Self::Sfixed64 | Self::Double => 1,
            Self::Text | Self::Bytes | Self::Id(_) | Self::Message(_) => 2,
            Self::Fixed32 => 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_names_are_found() {
        for key in ["startTimeUnixNano", "start_time_unix_nano"] {
            let field = MessageName::Span.field_by_key(key).unwrap();
            assert_eq!(field.number, 7);
            assert!(field.camel().eq(*b"startTimeUnixNano"));
        }
        for key in [
            "StartTimeUnixNano",
            "startTimeUnixNan",
            "startTimeUnixNanos",
            "start_timeUnixNano",
        ] {
            assert!(MessageName::Span.field_by_key(key).is_none(), "{key}");
        }
    }

    #[test]
    fn tables_are_sorted() {
        for (index, name) in MessageName::ALL.into_iter().enumerate() {
            assert_eq!(name as usize, index);
            assert!(
                name.fields().is_sorted_by(|a, b| a.number < b.number),
                "{name:?}"
            );
        }
    }
}

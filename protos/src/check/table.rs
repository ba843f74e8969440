//! The action for each tag of each message type, computed from the schema at compile time.
//!
//! The table is indexed by the whole tag (field number and wire type), so one load gives the
//! value's type, whether the field is known, and whether the wire type is correct.

use std::mem::size_of;

use super::counter::GROWTH;
use crate::error::{RawError, Reason};
use crate::otlp::{common, logs, metrics, resource, trace};
use crate::prometheus::messages::{self as prometheus, v1, v2};
use crate::schema::{Field, Kind, Label, Name};
use crate::varint;

/// Number of tags in the table: every wire type of fields up to 17, the highest in the schema.
const KEYS: usize = 18 << 3;

/// What the validator does for a tag.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Varint,
    Fixed32,
    Fixed64,
    Bytes,
    Text,
    /// An ID that is empty or has this length.
    Id(u8),
    /// A required ID of this length.
    OwnId(u8),
    /// A required name.
    OwnName,
    Message(Name),
    Repeated(Scalar),
    /// An unknown field, skipped according to its wire type.
    Unknown,
    /// A known field with the wrong wire type, or an invalid tag.
    Mismatch,
}

/// A non-message value of a repeated field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scalar {
    Text,
    Varint,
    Fixed64,
    PackedVarints,
    PackedFixed64s,
}

/// What the validator needs to know about a message type.
#[derive(Clone, Copy)]
pub(super) struct MessageTable {
    pub(super) actions: [Action; KEYS],
    /// Estimated decoded size in bytes.
    pub(super) heap: u32,
    pub(super) is_item: bool,
    /// Increment for two packed counters: resources, and messages with required fields.
    pub(super) marks: u64,
}

/// One resource in [`MessageTable::marks`].
const RESOURCE: u64 = 1;

/// One message with required fields in [`MessageTable::marks`].
pub(super) const IDENTIFIABLE: u64 = 1 << 32;

static TABLES: [MessageTable; Name::ALL.len()] = {
    let mut shapes = [MessageTable::new(Name::ALL[0]); Name::ALL.len()];
    let mut index = 1;
    while index < shapes.len() {
        shapes[index] = MessageTable::new(Name::ALL[index]);
        index += 1;
    }
    shapes
};

impl MessageTable {
    #[inline(always)]
    pub(super) fn of(name: Name) -> &'static Self {
        &TABLES[name as usize]
    }

    const fn new(name: Name) -> Self {
        let mut actions = [Action::Unknown; KEYS];
        let mut key = 0;
        while key < KEYS {
            // Wire types 6 and 7 do not exist, 4 ends a group, and there is no field 0.
            if matches!(key & 7, 4 | 6 | 7) || key >> 3 == 0 {
                actions[key] = Action::Mismatch;
            }
            key += 1;
        }
        let fields = name.fields();
        let mut index = 0;
        while index < fields.len() {
            fill(&mut actions, &fields[index], name.identity());
            index += 1;
        }
        Self {
            actions,
            heap: GROWTH as u32 * size(name) as u32,
            is_item: name.is_item(),
            marks: match (name.is_resource(), name.identity()) {
                (true, _) => RESOURCE,
                (_, []) => 0,
                _ => IDENTIFIABLE,
            },
        }
    }

    /// Returns the action and value offset for the multi-byte tag at `at`.
    #[inline(never)]
    pub(super) fn long_key(&self, window: &[u8], at: usize) -> Result<(Action, usize), RawError> {
        let Some((key, value)) = varint::read(window, at) else {
            return Err(RawError::new(at, Reason::Number));
        };
        let action = usize::try_from(key)
            .ok()
            .and_then(|key| self.actions.get(key));
        Ok((action.copied().unwrap_or(Action::Unknown), value))
    }
}

/// Fills in the rows of one field. `identity` lists the message's required fields.
const fn fill(actions: &mut [Action; KEYS], field: &Field, identity: &[u32]) {
    let base = (field.number as usize) << 3;
    let wire_type = field.kind.wire_type() as usize;
    let mut row = base;
    while row < base + 8 {
        actions[row] = Action::Mismatch;
        row += 1;
    }
    let repeated = matches!(field.label, Label::Repeated);
    let identifies = contains(identity, field.number);
    actions[base + wire_type] = match (field.kind, wire_type) {
        (Kind::Message(name), _) => Action::Message(name),
        (Kind::Text, _) if repeated => Action::Repeated(Scalar::Text),
        (Kind::Text, _) if identifies => Action::OwnName,
        (Kind::Text, _) => Action::Text,
        (Kind::Id(length), _) if identifies => Action::OwnId(length),
        (Kind::Id(length), _) => Action::Id(length),
        (_, 0) if repeated => Action::Repeated(Scalar::Varint),
        (_, 1) if repeated => Action::Repeated(Scalar::Fixed64),
        (_, 0) => Action::Varint,
        (_, 1) => Action::Fixed64,
        (_, 5) => Action::Fixed32,
        _ => Action::Bytes,
    };
    if repeated && wire_type == 0 {
        actions[base + 2] = Action::Repeated(Scalar::PackedVarints);
    }
    if repeated && wire_type == 1 {
        actions[base + 2] = Action::Repeated(Scalar::PackedFixed64s);
    }
}

const fn contains(numbers: &[u32], number: u32) -> bool {
    let mut index = 0;
    while index < numbers.len() {
        if numbers[index] == number {
            return true;
        }
        index += 1;
    }
    false
}

/// The size of the decoded struct.
const fn size(name: Name) -> usize {
    match name {
        // Requests live on the stack, and responses are never validated.
        Name::LogsRequest
        | Name::MetricsRequest
        | Name::TracesRequest
        | Name::LogsResponse
        | Name::LogsPartialSuccess
        | Name::MetricsResponse
        | Name::MetricsPartialSuccess
        | Name::TracesResponse
        | Name::TracesPartialSuccess
        | Name::WriteRequest
        | Name::WriteRequestV2 => 0,
        Name::ResourceLogs => size_of::<logs::v1::ResourceLogs>(),
        Name::ScopeLogs => size_of::<logs::v1::ScopeLogs>(),
        Name::LogRecord => size_of::<logs::v1::LogRecord>(),
        Name::ResourceMetrics => size_of::<metrics::v1::ResourceMetrics>(),
        Name::ScopeMetrics => size_of::<metrics::v1::ScopeMetrics>(),
        Name::Metric => size_of::<metrics::v1::Metric>(),
        Name::Gauge => size_of::<metrics::v1::Gauge>(),
        Name::Sum => size_of::<metrics::v1::Sum>(),
        Name::Histogram => size_of::<metrics::v1::Histogram>(),
        Name::ExponentialHistogram => size_of::<metrics::v1::ExponentialHistogram>(),
        Name::Summary => size_of::<metrics::v1::Summary>(),
        Name::NumberDataPoint => size_of::<metrics::v1::NumberDataPoint>(),
        Name::HistogramDataPoint => size_of::<metrics::v1::HistogramDataPoint>(),
        Name::ExponentialHistogramDataPoint => {
            size_of::<metrics::v1::ExponentialHistogramDataPoint>()
        }
        Name::Buckets => size_of::<metrics::v1::exponential_histogram_data_point::Buckets>(),
        Name::SummaryDataPoint => size_of::<metrics::v1::SummaryDataPoint>(),
        Name::ValueAtQuantile => size_of::<metrics::v1::summary_data_point::ValueAtQuantile>(),
        Name::Exemplar => size_of::<metrics::v1::Exemplar>(),
        Name::ResourceSpans => size_of::<trace::v1::ResourceSpans>(),
        Name::ScopeSpans => size_of::<trace::v1::ScopeSpans>(),
        Name::Span => size_of::<trace::v1::Span>(),
        Name::Event => size_of::<trace::v1::span::Event>(),
        Name::Link => size_of::<trace::v1::span::Link>(),
        Name::SpanStatus => size_of::<trace::v1::Status>(),
        Name::Resource => size_of::<resource::v1::Resource>(),
        Name::EntityRef => size_of::<common::v1::EntityRef>(),
        Name::Scope => size_of::<common::v1::InstrumentationScope>(),
        Name::KeyValue => size_of::<common::v1::KeyValue>(),
        Name::AnyValue => size_of::<common::v1::AnyValue>(),
        Name::ArrayValue => size_of::<common::v1::ArrayValue>(),
        Name::KeyValueList => size_of::<common::v1::KeyValueList>(),
        Name::WriteSeries => size_of::<v1::TimeSeries>(),
        Name::WriteLabel => size_of::<v1::Label>(),
        Name::WriteSample => size_of::<v1::Sample>(),
        Name::WriteExemplar => size_of::<v1::Exemplar>(),
        Name::WriteMetadata => size_of::<v1::MetricMetadata>(),
        Name::NativeHistogram => size_of::<prometheus::Histogram>(),
        Name::BucketSpan => size_of::<prometheus::BucketSpan>(),
        Name::WriteSeriesV2 => size_of::<v2::TimeSeries>(),
        Name::WriteExemplarV2 => size_of::<v2::Exemplar>(),
        Name::WriteMetadataV2 => size_of::<v2::Metadata>(),
    }
}

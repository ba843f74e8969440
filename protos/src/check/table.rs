//! The action for each tag of each message type, computed from the schema at compile time.
//!
//! The table is indexed by the whole tag (field number and wire type), so one load gives the
//! value's type, whether the field is known, and whether the wire type is correct.

use std::mem::size_of;

use super::counter::GROWTH;
use crate::error::{RawError, WireErrorKind};
use crate::otlp::{common, logs, metrics, resource, trace};
use crate::prometheus::messages::{self as prometheus, v1, v2};
use crate::schema::{FieldDescriptor, FieldKind, FieldLabel, MessageName};
use crate::varint;

/// Number of tags in the table: every wire type of fields up to 17, the highest in the schema.
const KEYS: usize = 18 << 3;

/// What the validator does for a tag.
#[derive(Clone, Copy, Debug)]
pub(super) enum TagAction {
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
    Message(MessageName),
    Repeated(ScalarKind),
    /// An unknown field, skipped according to its wire type.
    Unknown,
    /// A known field with the wrong wire type, or an invalid tag.
    Mismatch,
}

/// A non-message value of a repeated field.
#[derive(Clone, Copy, Debug)]
pub(super) enum ScalarKind {
    Text,
    Varint,
    Fixed64,
    PackedVarints,
    PackedFixed64s,
}

/// What the validator needs to know about a message type.
#[derive(Clone, Copy)]
pub(super) struct MessageTable {
    pub(super) actions: [TagAction; KEYS],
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

static TABLES: [MessageTable; MessageName::ALL.len()] = {
    let mut shapes = [MessageTable::new(MessageName::ALL[0]); MessageName::ALL.len()];
    let mut index = 1;
    while index < shapes.len() {
        shapes[index] = MessageTable::new(MessageName::ALL[index]);
        index += 1;
    }
    shapes
};

impl MessageTable {
    #[inline(always)]
    pub(super) fn for_message(name: MessageName) -> &'static Self {
        &TABLES[name as usize]
    }

    const fn new(name: MessageName) -> Self {
        let mut actions = [TagAction::Unknown; KEYS];
        let mut key = 0;
        while key < KEYS {
            // Wire types 6 and 7 do not exist, 4 ends a group, and there is no field 0.
            if matches!(key & 7, 4 | 6 | 7) || key >> 3 == 0 {
                actions[key] = TagAction::Mismatch;
            }
            key += 1;
        }

        let fields = name.fields();
        let mut index = 0;
        while index < fields.len() {
            fill_actions(&mut actions, &fields[index], name.identity());
            index += 1;
        }

        Self {
            actions,
            heap: GROWTH as u32 * decoded_size(name) as u32,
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
    pub(super) fn long_key(
        &self,
        window: &[u8],
        at: usize,
    ) -> Result<(TagAction, usize), RawError> {
        let Some((key, value)) = varint::read(window, at) else {
            return Err(RawError::new(at, WireErrorKind::Number));
        };
        let action = usize::try_from(key)
            .ok()
            .and_then(|key| self.actions.get(key));
        Ok((action.copied().unwrap_or(TagAction::Unknown), value))
    }
}

/// Fills in the rows of one field. `identity` lists the message's required fields.
const fn fill_actions(actions: &mut [TagAction; KEYS], field: &FieldDescriptor, identity: &[u32]) {
    let base = (field.number as usize) << 3;
    let wire_type = field.kind.wire_type() as usize;
    let mut row = base;
    while row < base + 8 {
        actions[row] = TagAction::Mismatch;
        row += 1;
    }

    let repeated = matches!(field.label, FieldLabel::Repeated);
    let identifies = contains(identity, field.number);
    actions[base + wire_type] = match (field.kind, wire_type) {
        (FieldKind::Message(name), _) => TagAction::Message(name),
        (FieldKind::Text, _) if repeated => TagAction::Repeated(ScalarKind::Text),
        (FieldKind::Text, _) if identifies => TagAction::OwnName,
        (FieldKind::Text, _) => TagAction::Text,
        (FieldKind::Id(length), _) if identifies => TagAction::OwnId(length),
        (FieldKind::Id(length), _) => TagAction::Id(length),
        (_, 0) if repeated => TagAction::Repeated(ScalarKind::Varint),
        (_, 1) if repeated => TagAction::Repeated(ScalarKind::Fixed64),
        (_, 0) => TagAction::Varint,
        (_, 1) => TagAction::Fixed64,
        (_, 5) => TagAction::Fixed32,
        _ => TagAction::Bytes,
    };

    if repeated && wire_type == 0 {
        actions[base + 2] = TagAction::Repeated(ScalarKind::PackedVarints);
    }
    if repeated && wire_type == 1 {
        actions[base + 2] = TagAction::Repeated(ScalarKind::PackedFixed64s);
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
const fn decoded_size(name: MessageName) -> usize {
    match name {
        // Requests live on the stack, and responses are never validated.
        MessageName::LogsRequest
        | MessageName::MetricsRequest
        | MessageName::TracesRequest
        | MessageName::LogsResponse
        | MessageName::LogsPartialSuccess
        | MessageName::MetricsResponse
        | MessageName::MetricsPartialSuccess
        | MessageName::TracesResponse
        | MessageName::TracesPartialSuccess
        | MessageName::WriteRequest
        | MessageName::WriteRequestV2 => 0,
        MessageName::ResourceLogs => size_of::<logs::v1::ResourceLogs>(),
        MessageName::ScopeLogs => size_of::<logs::v1::ScopeLogs>(),
        MessageName::LogRecord => size_of::<logs::v1::LogRecord>(),
        MessageName::ResourceMetrics => size_of::<metrics::v1::ResourceMetrics>(),
        MessageName::ScopeMetrics => size_of::<metrics::v1::ScopeMetrics>(),
        MessageName::Metric => size_of::<metrics::v1::Metric>(),
        MessageName::Gauge => size_of::<metrics::v1::Gauge>(),
        MessageName::Sum => size_of::<metrics::v1::Sum>(),
        MessageName::Histogram => size_of::<metrics::v1::Histogram>(),
        MessageName::ExponentialHistogram => size_of::<metrics::v1::ExponentialHistogram>(),
        MessageName::Summary => size_of::<metrics::v1::Summary>(),
        MessageName::NumberDataPoint => size_of::<metrics::v1::NumberDataPoint>(),
        MessageName::HistogramDataPoint => size_of::<metrics::v1::HistogramDataPoint>(),
        MessageName::ExponentialHistogramDataPoint => {
            size_of::<metrics::v1::ExponentialHistogramDataPoint>()
        }
        MessageName::Buckets => size_of::<metrics::v1::exponential_histogram_data_point::Buckets>(),
        MessageName::SummaryDataPoint => size_of::<metrics::v1::SummaryDataPoint>(),
        MessageName::ValueAtQuantile => {
            size_of::<metrics::v1::summary_data_point::ValueAtQuantile>()
        }
        MessageName::Exemplar => size_of::<metrics::v1::Exemplar>(),
        MessageName::ResourceSpans => size_of::<trace::v1::ResourceSpans>(),
        MessageName::ScopeSpans => size_of::<trace::v1::ScopeSpans>(),
        MessageName::Span => size_of::<trace::v1::Span>(),
        MessageName::Event => size_of::<trace::v1::span::Event>(),
        MessageName::Link => size_of::<trace::v1::span::Link>(),
        MessageName::SpanStatus => size_of::<trace::v1::Status>(),
        MessageName::Resource => size_of::<resource::v1::Resource>(),
        MessageName::EntityRef => size_of::<common::v1::EntityRef>(),
        MessageName::Scope => size_of::<common::v1::InstrumentationScope>(),
        MessageName::KeyValue => size_of::<common::v1::KeyValue>(),
        MessageName::AnyValue => size_of::<common::v1::AnyValue>(),
        MessageName::ArrayValue => size_of::<common::v1::ArrayValue>(),
        MessageName::KeyValueList => size_of::<common::v1::KeyValueList>(),
        MessageName::WriteSeries => size_of::<v1::TimeSeries>(),
        MessageName::WriteLabel => size_of::<v1::Label>(),
        MessageName::WriteSample => size_of::<v1::Sample>(),
        MessageName::WriteExemplar => size_of::<v1::Exemplar>(),
        MessageName::WriteMetadata => size_of::<v1::MetricMetadata>(),
        MessageName::NativeHistogram => size_of::<prometheus::Histogram>(),
        MessageName::BucketSpan => size_of::<prometheus::BucketSpan>(),
        MessageName::WriteSeriesV2 => size_of::<v2::TimeSeries>(),
        MessageName::WriteExemplarV2 => size_of::<v2::Exemplar>(),
        MessageName::WriteMetadataV2 => size_of::<v2::Metadata>(),
        // Profiles have no generated types here. No scalar or list is larger than a vector.
        MessageName::ProfilesRequest
        | MessageName::ResourceProfiles
        | MessageName::ScopeProfiles
        | MessageName::Profile
        | MessageName::ValueType
        | MessageName::ProfileSample
        | MessageName::ProfilesDictionary
        | MessageName::Mapping
        | MessageName::Location
        | MessageName::Line
        | MessageName::Function
        | MessageName::ProfileLink
        | MessageName::KeyValueAndUnit
        | MessageName::Stack
        | MessageName::ProfilesResponse
        | MessageName::ProfilesPartialSuccess => name.fields().len() * size_of::<Vec<u8>>(),
    }
}

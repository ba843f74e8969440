//! The item that statements run on, and its enclosing messages.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::net::IpAddr;

use protos::{Fields, MetricKind, otlp::Message as _, otlp::metrics::v1::Metric};

use crate::EvalError;
use crate::item_memory::ItemMemory;
use crate::record::EncodedRecord;
use crate::resource_cache::ResourceCache;
use crate::value::{EncodedEntries, OrderedMap};

/// An OTTL context: the kind of item that statements run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ContextLevel {
    /// A resource.
    Resource,
    /// An instrumentation scope.
    Scope,
    /// A log record.
    Log,
    /// A span.
    Span,
    /// A span event.
    SpanEvent,
    /// A metric.
    Metric,
    /// A data point of a metric.
    DataPoint,
    /// An exemplar of a data point.
    Exemplar,
}

impl ContextLevel {
    /// All contexts, outermost first.
    pub const ALL: [Self; 8] = [
        Self::Resource,
        Self::Scope,
        Self::Log,
        Self::Span,
        Self::SpanEvent,
        Self::Metric,
        Self::DataPoint,
        Self::Exemplar,
    ];

    /// The name used in statements and configurations.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Resource => "resource",
            Self::Scope => "scope",
            Self::Log => "log",
            Self::Span => "span",
            Self::SpanEvent => "spanevent",
            Self::Metric => "metric",
            Self::DataPoint => "datapoint",
            Self::Exemplar => "exemplar",
        }
    }
}

/// A message that paths can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContextFrame {
    /// `ResourceLogs`, `ResourceMetrics` or `ResourceSpans`, without its resource and scopes.
    ResourceEntry,
    Resource,
    /// `ScopeLogs`, `ScopeMetrics` or `ScopeSpans`, without its scope and items.
    ScopeEntry,
    Scope,
    /// A log record, a span or a metric.
    Item,
    /// The data of a metric, such as a `Gauge`. It supersedes the copy in the item.
    Data,
    /// A span event or a data point.
    Part,
    Exemplar,
}

const FRAMES: usize = 8;

/// The sender of a request, exposed by the `otelcol` paths.
#[derive(Clone, Debug, Default)]
pub struct ClientInfo {
    /// The client's IP address.
    pub address: Option<IpAddr>,
    /// Request headers that the receiver retained.
    pub metadata: Vec<(String, Vec<String>)>,
    /// Attributes set by the receiver's authenticator.
    pub auth: Vec<(String, String)>,
}

/// The current item and its enclosing messages.
#[derive(Debug)]
pub(crate) struct EvalContext<'a> {
    frames: [EncodedRecord<'a>; FRAMES],
    /// The type of the current metric.
    pub(crate) kind: Option<MetricKind>,
    /// The index of the current span event.
    pub(crate) index: Option<i64>,
    /// The `cache` map, which is reset for each item.
    pub(crate) cache: OrderedMap<'static>,
    /// Metrics that statements have added to the current scope.
    pub(crate) added: VecDeque<Vec<u8>>,
    /// How many more metrics may be added to the current scope.
    pub(crate) addable: usize,
    pub(crate) client: &'a ClientInfo,
    /// Scratch buffer for encoding values.
    pub(crate) memory: Vec<u8>,
    /// A reusable buffer for attributes that are about to be merged.
    pub(crate) merge_buffer: EncodedEntries,
    pub(crate) item_memory: ItemMemory,
    pub(crate) resource_cache: ResourceCache,
}

impl<'a> EvalContext<'a> {
    pub(crate) fn new(client: &'a ClientInfo) -> Self {
        Self {
            frames: Default::default(),
            kind: None,
            index: None,
            cache: OrderedMap::default(),
            added: VecDeque::new(),
            addable: 0,
            client,
            memory: Vec::new(),
            merge_buffer: EncodedEntries::default(),
            item_memory: ItemMemory::default(),
            resource_cache: ResourceCache::default(),
        }
    }

    pub(crate) fn frame(&self, frame: ContextFrame) -> &EncodedRecord<'a> {
        &self.frames[frame as usize]
    }

    pub(crate) fn frame_mut(&mut self, frame: ContextFrame) -> &mut EncodedRecord<'a> {
        if frame == ContextFrame::Resource {
            self.resource_cache.clear();
        }
        &mut self.frames[frame as usize]
    }

    /// Decodes the current metric.
    pub(crate) fn metric(&self) -> Result<Metric, EvalError> {
        let mut bytes = Vec::new();
        self.write_metric(&mut bytes);
        Metric::decode(&*bytes)
            .map_err(|error| EvalError::new(format!("malformed metric: {error}")))
    }

    /// Replaces the current metric.
    pub(crate) fn set_metric(&mut self, metric: &Metric) {
        let bytes = Cow::Owned(metric.encode_to_vec());
        let data = data_of(&bytes);
        self.kind = data.as_ref().map(|(kind, _)| *kind);
        self.frame_mut(ContextFrame::Data)
            .reset(data.map_or_else(Cow::default, |(_, data)| data));
        let item = self.frame_mut(ContextFrame::Item);
        item.reset(bytes);
        item.touch();
    }

    /// Appends the encoded current metric to `out`.
    pub(crate) fn write_metric(&self, out: &mut Vec<u8>) {
        let item = self.frame(ContextFrame::Item);
        let is_data = |field: u32| MetricKind::from_field(field).is_some();
        let number = self.kind.map_or(u32::MAX, data_field);
        item.encode(out, |field| field < number && !is_data(field));
        if self.kind.is_some() {
            self.frame(ContextFrame::Data).write_field(out, number);
        }
        item.encode(out, |field| field > number && !is_data(field));
    }
}

/// Returns the type and data of an encoded metric. If there are several data fields, the last one
/// wins.
pub(crate) fn data_of<'a>(metric: &Cow<'a, [u8]>) -> Option<(MetricKind, Cow<'a, [u8]>)> {
    let data = Fields::new(metric).filter_map(|field| {
        let kind = MetricKind::from_field(field.number)?;
        Some((kind, field.value.bytes()?))
    });
    data.last()
        .map(|(kind, bytes)| (kind, crate::record::part_of(metric, bytes)))
}

/// The number of the `Metric` field that holds data of this type.
pub(crate) const fn data_field(kind: MetricKind) -> u32 {
    match kind {
        MetricKind::Gauge => 5,
        MetricKind::Sum => 7,
        MetricKind::Histogram => 9,
        MetricKind::ExponentialHistogram => 10,
        MetricKind::Summary => 11,
    }
}

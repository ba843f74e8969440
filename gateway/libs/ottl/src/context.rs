//! The item that statements are applied to, with what it is in.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::net::IpAddr;

use protos::{Fields, MetricKind, otlp::Message as _, otlp::metrics::v1::Metric, write};

use crate::Failure;
use crate::record::Record;
use crate::value::Map;

/// What statements are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// The sender of telemetry.
    Resource,
    /// The part of it that has made the telemetry.
    Scope,
    /// A log record.
    Log,
    /// A span.
    Span,
    /// An event in a span.
    SpanEvent,
    /// A metric.
    Metric,
    /// A data point of a metric.
    DataPoint,
    /// An example that a data point has.
    Exemplar,
}

impl Level {
    /// Every level, from the outermost.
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

    /// The name in statements and configurations.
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

/// A message that paths lead into.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// `ResourceLogs` and its like, without the resource and the scopes.
    ResourceEntry,
    Resource,
    /// `ScopeLogs` and its like, without the scope and the items.
    ScopeEntry,
    Scope,
    /// A log record, a span or a metric.
    Item,
    /// The data of a metric, a `Gauge` and its like, which counts instead of that in the item.
    Data,
    /// A span event or a data point.
    Part,
    Exemplar,
}

const FRAMES: usize = 8;

/// Who has sent a request, for the paths of the `otelcol` context.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The address.
    pub address: Option<IpAddr>,
    /// Headers that the receiver has kept.
    pub metadata: Vec<(String, Vec<String>)>,
    /// What the receiver's authentication has found out.
    pub auth: Vec<(String, String)>,
}

/// The messages around the present item.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    frames: [Record<'a>; FRAMES],
    /// The kind of the present metric.
    pub(crate) kind: Option<MetricKind>,
    /// The number of the present span event.
    pub(crate) index: Option<i64>,
    /// What statements remember while they are applied to one item.
    pub(crate) cache: Map<'static>,
    /// Metrics that statements have added to the present scope.
    pub(crate) added: VecDeque<Vec<u8>>,
    /// How many more metrics may be added to the current scope.
    pub(crate) addable: usize,
    pub(crate) client: &'a Client,
    /// To encode values in that are put somewhere else.
    pub(crate) memory: Vec<u8>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self {
            frames: Default::default(),
            kind: None,
            index: None,
            cache: Map::default(),
            added: VecDeque::new(),
            addable: 0,
            client,
            memory: Vec::new(),
        }
    }

    pub(crate) fn frame(&self, frame: Frame) -> &Record<'a> {
        &self.frames[frame as usize]
    }

    pub(crate) fn frame_mut(&mut self, frame: Frame) -> &mut Record<'a> {
        &mut self.frames[frame as usize]
    }

    /// The present metric, decoded.
    pub(crate) fn metric(&self) -> Result<Metric, Failure> {
        let mut bytes = Vec::new();
        self.write_metric(&mut bytes);
        Metric::decode(&*bytes).map_err(|error| Failure::new(format!("malformed metric: {error}")))
    }

    /// Puts another metric in the place of the present one.
    pub(crate) fn set_metric(&mut self, metric: &Metric) {
        let bytes = Cow::Owned(metric.encode_to_vec());
        let data = data_of(&bytes);
        self.kind = data.as_ref().map(|(kind, _)| *kind);
        self.frame_mut(Frame::Data)
            .reset(data.map_or_else(Cow::default, |(_, data)| data));
        let item = self.frame_mut(Frame::Item);
        item.reset(bytes);
        item.touch();
    }

    /// Appends the present metric.
    pub(crate) fn write_metric(&self, out: &mut Vec<u8>) {
        let item = self.frame(Frame::Item);
        let is_data = |field: u32| MetricKind::from_field(field).is_some();
        let number = self.kind.map_or(u32::MAX, data_field);
        item.encode(out, |field| field < number && !is_data(field));
        if self.kind.is_some() {
            write::bytes(out, number, &self.frame(Frame::Data).encoded());
        }
        item.encode(out, |field| field > number && !is_data(field));
    }
}

/// The kind of an encoded metric, and the message of that kind. Of several the last one counts.
pub(crate) fn data_of<'a>(metric: &Cow<'a, [u8]>) -> Option<(MetricKind, Cow<'a, [u8]>)> {
    let data = Fields::new(metric).filter_map(|field| {
        let kind = MetricKind::from_field(field.number)?;
        Some((kind, field.value.bytes()?))
    });
    data.last()
        .map(|(kind, bytes)| (kind, crate::record::part_of(metric, bytes)))
}

/// The field of a metric with the data of a kind.
pub(crate) const fn data_field(kind: MetricKind) -> u32 {
    match kind {
        MetricKind::Gauge => 5,
        MetricKind::Sum => 7,
        MetricKind::Histogram => 9,
        MetricKind::ExponentialHistogram => 10,
        MetricKind::Summary => 11,
    }
}

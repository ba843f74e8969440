//! Derives log records and a counter from exception events.

mod counter;

use protos::{
    Attribute, AttributeValue, Fields, LogRecord, MemoryMeter, Signal, Span, Value,
    otlp::{Message, logs::v1 as logs, trace::v1 as trace},
    resources, write,
};

use crate::{
    Dimension,
    labels::UniqueLabels,
    spanmetrics::settings::{kind_name, status_name},
};
pub use counter::{ExceptionCounter, ExceptionCounterSettings};

const EVENT_NAME: &str = "exception";
const SERVICE_NAME: &str = "service.name";

/// The event attributes that log records get even if they are not dimensions.
const DETAILS: [&str; 3] = [
    "exception.type",
    "exception.message",
    "exception.stacktrace",
];

/// Field numbers of a request's resources, and of a resource's scopes and a scope's items.
const RESOURCES: u32 = 1;
const CHILDREN: u32 = 2;

/// An encoded item is copied into its growing scope, its resource and the request.
const ITEM_COPIES: usize = 4;

/// What each exception becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceptionOutput {
    /// A log record.
    Log,
    /// A span that has only the labels and IDs, as the input of an [`ExceptionCounter`].
    Occurrence,
}

/// Finds the exceptions in spans and log records.
#[derive(Debug)]
pub struct ExceptionExtractor {
    /// The additional attributes, which must all be [`Dimension::Named`].
    pub dimensions: Vec<Dimension>,
}

/// The attributes of a resource that its exceptions use.
struct ServiceAttributes<'a> {
    name: AttributeValue<'a>,
    dimensions: Vec<Attribute<'a>>,
}

/// Receives an encoded item, and returns `None` to stop.
type AddItem<'a> = dyn FnMut(&[u8]) -> Option<()> + 'a;

impl ExceptionExtractor {
    /// Returns the number of exceptions in a request, and a request with an item for each. Returns
    /// `None` if the meter denies the memory.
    pub fn extract(
        &self,
        signal: Signal,
        body: &[u8],
        output: ExceptionOutput,
        meter: &mut dyn MemoryMeter,
    ) -> Option<(u64, Vec<u8>)> {
        let mut count = 0;
        let mut request = Vec::new();
        for resource in resources(body) {
            let service = resource
                .attribute(SERVICE_NAME)
                .map(|name| ServiceAttributes {
                    name,
                    dimensions: self.select_dimensions(resource.attributes()),
                });

            let mut scopes = Vec::new();
            for scope in resource.scopes() {
                let mut items = Vec::new();
                let mut add = |item: &[u8]| {
                    count += 1;
                    meter
                        .charge(ITEM_COPIES * item.len())
                        .then(|| write::bytes(&mut items, CHILDREN, item))
                };
                for entry in scope.entries() {
                    if signal == Signal::Logs {
                        self.read_record(
                            LogRecord::new(entry),
                            service.as_ref(),
                            output,
                            &mut add,
                        )?;
                    } else if let Some(service) = &service {
                        self.read_span(Span::new(entry), service, output, &mut add)?;
                    }
                }
                write_parent(&mut scopes, CHILDREN, scope.fields(), &items);
            }
            write_parent(&mut request, RESOURCES, resource.fields(), &scopes);
        }
        Some((count, request))
    }

    /// Keeps the cost of each exception independent of the size of its resource and span.
    fn select_dimensions<'a>(
        &self,
        attributes: impl Iterator<Item = Attribute<'a>> + Clone,
    ) -> Vec<Attribute<'a>> {
        let found = self
            .dimensions
            .iter()
            .filter_map(|dimension| match dimension {
                Dimension::Named { name, .. } => {
                    attributes.clone().find(|attribute| attribute.key == name)
                }
                Dimension::Glob(_) => None,
            });
        found.collect()
    }

    fn read_record<'a>(
        &'a self,
        record: LogRecord<'a>,
        service: Option<&ServiceAttributes<'a>>,
        output: ExceptionOutput,
        add: &mut AddItem<'_>,
    ) -> Option<()> {
        match (output, service) {
            _ if record.event_name() != EVENT_NAME => Some(()),
            (ExceptionOutput::Log, _) => add(record.bytes()),
            (ExceptionOutput::Occurrence, None) => Some(()),
            (ExceptionOutput::Occurrence, Some(service)) => {
                let own = self.select_dimensions(record.attributes());
                let mut labels = UniqueLabels::default();
                labels.add(SERVICE_NAME, service.name.clone());
                labels.extend(&self.dimensions, &[&own[..], &service.dimensions[..]]);
                add(&encode_occurrence(
                    record.trace_id(),
                    record.span_id(),
                    &labels,
                ))
            }
        }
    }

    fn read_span<'a>(
        &'a self,
        span: Span<'a>,
        service: &ServiceAttributes<'a>,
        output: ExceptionOutput,
        add: &mut AddItem<'_>,
    ) -> Option<()> {
        let mut events = span.events().filter_map(ExceptionEvent::decode).peekable();
        if events.peek().is_none() {
            return Some(());
        }
        let head = span.head();
        let trace_id = span.trace_id();
        let trace_flags = span.flags() & 0xff;
        let own = self.select_dimensions(span.attributes());
        let mut attributes: Vec<_> = span.attributes().collect();
        attributes.sort_by_key(|attribute| attribute.key);
        attributes.dedup_by_key(|attribute| attribute.key);

        for event in events {
            let mut labels = UniqueLabels::default();
            if output == ExceptionOutput::Log {
                labels.add_sorted(
                    event
                        .attributes
                        .iter()
                        .filter(|attribute| DETAILS.contains(&attribute.key)),
                );
            }
            labels.add(SERVICE_NAME, service.name.clone());
            labels.add_text("span.name", head.name);
            labels.add_text("span.kind", kind_name(head.kind));
            labels.add_text("status.code", status_name(head.status_code));
            labels.extend(
                &self.dimensions,
                &[&own[..], &event.attributes[..], &service.dimensions[..]],
            );
            if output == ExceptionOutput::Occurrence {
                add(&encode_occurrence(trace_id, head.span_id, &labels))?;
                continue;
            }

            labels.add_sorted(attributes.iter());
            let record = logs::LogRecord {
                time_unix_nano: event.time,
                severity_number: logs::SeverityNumber::Error.into(),
                severity_text: "ERROR".to_owned(),
                event_name: EVENT_NAME.to_owned(),
                attributes: labels.to_attributes(),
                flags: trace_flags,
                trace_id: trace_id.to_vec(),
                span_id: head.span_id.to_vec(),
                ..logs::LogRecord::default()
            };
            add(&record.encode_to_vec())?;
        }
        Some(())
    }
}

#[derive(Default)]
struct ExceptionEvent<'a> {
    time: u64,
    attributes: Vec<Attribute<'a>>,
}

impl<'a> ExceptionEvent<'a> {
    /// Decodes a span event, unless it has another name.
    fn decode(message: &'a [u8]) -> Option<Self> {
        const TIME: u32 = 1;
        const NAME: u32 = 2;
        const ATTRIBUTES: u32 = 3;

        let name = Fields::new(message).find(|field| field.number == NAME)?;
        if name.value.bytes()? != EVENT_NAME.as_bytes() {
            return None;
        }
        let mut event = Self::default();
        for field in Fields::new(message) {
            match (field.number, field.value) {
                (TIME, Value::Fixed64(time)) => event.time = time,
                (ATTRIBUTES, Value::Bytes(pair)) => event.attributes.push(Attribute::new(pair)),
                _ => {}
            }
        }
        Some(event)
    }
}

fn encode_occurrence(trace_id: &[u8], span_id: &[u8], labels: &UniqueLabels<'_>) -> Vec<u8> {
    let span = trace::Span {
        trace_id: trace_id.to_vec(),
        span_id: span_id.to_vec(),
        attributes: labels.to_attributes(),
        ..trace::Span::default()
    };
    span.encode_to_vec()
}

/// Copies a resource or scope with other children, unless there are none.
fn write_parent(out: &mut Vec<u8>, number: u32, original: Fields<'_>, children: &[u8]) {
    if children.is_empty() {
        return;
    }
    write::nested(out, number, |out| {
        for field in original.filter(|field| field.number != CHILDREN) {
            out.extend_from_slice(field.raw);
        }
        out.extend_from_slice(children);
    });
}

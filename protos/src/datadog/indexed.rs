//! The indexed span format with a string table, which agents send since version 7.73.

use super::tree::ValueTree;
use crate::translate::{ElementCounter, FormatError};

type Result<T> = std::result::Result<T, FormatError>;

/// Tracer metadata fields, named as in `TracerPayload`.
const TRACER_FIELDS: [&str; 7] = [
    "container_id",
    "language_name",
    "language_version",
    "tracer_version",
    "env",
    "hostname",
    "app_version",
];

const SPAN_FIELDS: [&str; 4] = ["service", "name", "resource", "type"];

/// Tags that are dedicated span fields in this format.
const TAGS: [&str; 3] = ["env", "version", "component"];

/// Span kinds by number. Internal is omitted because the agent also uses it for unknown kinds.
const KINDS: [&str; 6] = ["", "", "server", "client", "producer", "consumer"];

/// Tag with the upper half of the trace ID.
const TRACE_ID_HIGH: &str = "_dd.p.tid";

/// Resolves string indexes, producing the structure of `TracerPayload`.
///
/// # Errors
/// Fails if an index is out of range or the expanded strings exceed the budget.
pub(super) fn resolve_strings<'a>(
    payload: &ValueTree<'a>,
    elements: &mut ElementCounter,
) -> Result<ValueTree<'a>> {
    let mut texts = StringTable {
        all: payload.get("texts").elements(),
        elements,
    };
    let mut members = texts.resolve_fields(payload, &TRACER_FIELDS)?;
    let tags = texts.attributes(payload.get("attributes"))?;
    members.push(named_member("tags", ValueTree::Map(tags)));
    let chunks = payload.get("chunks").elements().iter();
    let chunks = chunks.map(|chunk| texts.chunk(chunk));
    let chunks = chunks.collect::<Result<_>>()?;
    members.push(named_member("chunks", ValueTree::List(chunks)));
    Ok(ValueTree::Map(members))
}

fn named_member<'a>(name: &'static str, value: ValueTree<'a>) -> (ValueTree<'a>, ValueTree<'a>) {
    (ValueTree::Text(name.into()), value)
}

/// The string table of a payload.
struct StringTable<'t, 'a> {
    all: &'t [ValueTree<'a>],
    elements: &'t mut ElementCounter,
}

impl<'a> StringTable<'_, 'a> {
    /// Returns the string at an index. Index 0 is the empty string and marks an absent field.
    fn at(&mut self, index: &ValueTree<'a>) -> Result<ValueTree<'a>> {
        let index = index.uint();
        if index == 0 {
            return Ok(ValueTree::Text("".into()));
        }
        let all = self.all;
        let index = usize::try_from(index).ok();
        let found = index.and_then(|index| all.get(index));
        let found = found.ok_or_else(|| FormatError::new("string table index is out of range"))?;
        self.elements.count_copy(found.text().len())?;
        Ok(found.clone())
    }

    /// Resolves the named string fields of a message.
    fn resolve_fields(
        &mut self,
        message: &ValueTree<'a>,
        names: &[&'static str],
    ) -> Result<Vec<(ValueTree<'a>, ValueTree<'a>)>> {
        let texts = names.iter().copied();
        let texts = texts.map(|name| Ok(named_member(name, self.at(message.get(name))?)));
        texts.collect()
    }

    /// Resolves attributes, skipping byte values, which only Datadog can interpret.
    fn attributes(
        &mut self,
        entries: &ValueTree<'a>,
    ) -> Result<Vec<(ValueTree<'a>, ValueTree<'a>)>> {
        let mut attributes = Vec::new();
        for entry in entries.elements() {
            let key = self.at(entry.get("key"))?;
            match self.value(entry.get("value"))? {
                ValueTree::Null => {}
                value => attributes.push((key, value)),
            }
        }
        Ok(attributes)
    }

    /// Resolves a value, which has exactly one field set.
    fn value(&mut self, value: &ValueTree<'a>) -> Result<ValueTree<'a>> {
        let Some((kind, value)) = value.members().first() else {
            return Ok(ValueTree::Null);
        };
        Ok(match kind.text() {
            "text" => self.at(value)?,
            "bool" => ValueTree::Bool(value.uint() > 0),
            "list" => {
                let values = value.get("values").elements().iter();
                let values = values.map(|value| self.value(value));
                ValueTree::List(values.collect::<Result<_>>()?)
            }
            "map" => ValueTree::Map(self.attributes(value.get("values"))?),
            // The wire type does not show that the integer is signed.
            "int" => ValueTree::Int(value.int().into()),
            _ => value.clone(),
        })
    }

    fn chunk(&mut self, chunk: &ValueTree<'a>) -> Result<ValueTree<'a>> {
        let [high, low] = split_trace_id(chunk.get("trace_id"));
        let spans = chunk.get("spans").elements().iter();
        let mut spans = spans
            .map(|span| self.span(span, low.clone()))
            .collect::<Result<Vec<_>>>()?;
        let has_high_tag = spans.iter().any(|span| span.tag(TRACE_ID_HIGH).is_some());
        if high.uint() > 0
            && !has_high_tag
            && let Some(first) = spans.first_mut()
        {
            let high = format!("{:016x}", high.uint());
            first
                .meta
                .push(named_member(TRACE_ID_HIGH, ValueTree::Text(high.into())));
        }
        Ok(ValueTree::Map(vec![
            named_member("priority", chunk.get("priority").clone()),
            named_member(
                "spans",
                ValueTree::List(spans.into_iter().map(PendingSpan::into_tree).collect()),
            ),
        ]))
    }

    fn span(&mut self, span: &ValueTree<'a>, trace_id: ValueTree<'a>) -> Result<PendingSpan<'a>> {
        let mut fields = self.resolve_fields(span, &SPAN_FIELDS)?;
        fields.push(named_member("trace_id", trace_id));
        for name in ["span_id", "parent_id", "start", "duration", "error"] {
            fields.push(named_member(name, span.get(name).clone()));
        }
        let links = span.get("span_links").elements().iter();
        let links = links.map(|link| self.link(link));
        let links = ValueTree::List(links.collect::<Result<_>>()?);
        fields.push(named_member("span_links", links));
        let events = span.get("span_events").elements().iter();
        let events = events.map(|event| self.event(event));
        let events = ValueTree::List(events.collect::<Result<_>>()?);
        fields.push(named_member("events", events));

        let attributes = self.attributes(span.get("attributes"))?.into_iter();
        let (metrics, meta) = attributes
            .partition(|(_, value)| matches!(value, ValueTree::Int(_) | ValueTree::Double(_)));
        let mut span_read = PendingSpan {
            fields,
            meta,
            metrics,
        };
        let mut tags = self.resolve_fields(span, &TAGS)?;
        let kind = usize::try_from(span.get("kind").uint()).ok();
        let kind = kind.and_then(|kind| KINDS.get(kind)).copied();
        let kind = ValueTree::Text(kind.unwrap_or_default().into());
        tags.push(named_member("span.kind", kind));
        for (name, value) in tags {
            if !value.text().is_empty() && span_read.tag(name.text()).is_none() {
                span_read.meta.push((name, value));
            }
        }
        Ok(span_read)
    }

    fn link(&mut self, link: &ValueTree<'a>) -> Result<ValueTree<'a>> {
        let [high, low] = split_trace_id(link.get("trace_id"));
        let mut fields = self.resolve_fields(link, &["tracestate"])?;
        fields.extend([
            named_member("trace_id", low),
            named_member("trace_id_high", high),
            named_member("span_id", link.get("span_id").clone()),
            named_member("flags", link.get("flags").clone()),
            named_member(
                "attributes",
                ValueTree::Map(self.attributes(link.get("attributes"))?),
            ),
        ]);
        Ok(ValueTree::Map(fields))
    }

    fn event(&mut self, event: &ValueTree<'a>) -> Result<ValueTree<'a>> {
        let mut fields = self.resolve_fields(event, &["name"])?;
        let time = event.get("time_unix_nano").clone();
        fields.push(named_member("time_unix_nano", time));
        let attributes = self.attributes(event.get("attributes"))?;
        fields.push(named_member("attributes", ValueTree::Map(attributes)));
        Ok(ValueTree::Map(fields))
    }
}

/// A span whose tags are still being collected.
struct PendingSpan<'a> {
    fields: Vec<(ValueTree<'a>, ValueTree<'a>)>,
    meta: Vec<(ValueTree<'a>, ValueTree<'a>)>,
    metrics: Vec<(ValueTree<'a>, ValueTree<'a>)>,
}

impl<'a> PendingSpan<'a> {
    fn tag(&self, wanted: &str) -> Option<&ValueTree<'a>> {
        let mut tags = self.meta.iter();
        let found = tags.find(|(name, _)| name.text() == wanted);
        found.map(|(_, value)| value)
    }

    fn into_tree(mut self) -> ValueTree<'a> {
        self.fields
            .push(named_member("meta", ValueTree::Map(self.meta)));
        self.fields
            .push(named_member("metrics", ValueTree::Map(self.metrics)));
        ValueTree::Map(self.fields)
    }
}

/// Splits a trace ID into its upper and lower halves.
fn split_trace_id<'a>(id: &ValueTree<'a>) -> [ValueTree<'a>; 2] {
    let id = match id {
        ValueTree::Int(id) => id.cast_unsigned(),
        _ => 0,
    };
    [id >> 64, id].map(|half| ValueTree::Int((half as u64).into()))
}

//! Visits each item of a request, and re-encodes the parts that changed.

use std::borrow::Cow;

use protos::{Fields, MetricKind, Signal, write};

use crate::EvalError;
use crate::context::{ClientInfo, ContextFrame, ContextLevel, EvalContext, data_of};
use crate::item_memory::ItemMemory;
use crate::output::OutputWriter;
use crate::record::EncodedRecord;
use crate::value::LINEAR_SEARCH_MAX;

pub(crate) trait ItemVisitor {
    /// Whether to visit items of this context.
    fn wants(&self, level: ContextLevel) -> bool;

    /// Whether the visitor drops items. If so, parents that become empty are dropped too.
    fn drops(&self) -> bool;

    /// Whether the new request may take `bytes` of memory.
    fn allows_output(&mut self, _bytes: usize) -> bool {
        true
    }

    /// Visits the current item and returns whether to keep it.
    fn visit(
        &mut self,
        level: ContextLevel,
        context: &mut EvalContext<'_>,
    ) -> Result<bool, EvalError>;
}

/// Field numbers of a request's resource entries, and of the resource or scope within an entry.
const RESOURCES: u32 = 1;
const IDENTITY: u32 = 1;
/// Field number of a resource's scopes and of a scope's items.
const INNER: u32 = 2;
const EVENTS: u32 = 11;
const POINTS: u32 = 1;

/// Statements also run on the metrics that they add, so one that copies every metric would never end. They may add this many
/// metrics to a scope, plus [`ADDABLE_PER_METRIC`] for each original one.
const ADDABLE_PER_SCOPE: usize = 10_000;
const ADDABLE_PER_METRIC: usize = 16;

/// The result of visiting a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VisitOutcome {
    Same,
    Changed,
    Gone,
}

/// How the resource or scope message of an entry is encoded.
#[derive(Clone, Copy, Debug)]
enum EntryEncoding<'a> {
    Absent,
    /// As this single field.
    Whole(&'a [u8]),
    /// As several fields, which are merged.
    Parts,
}

struct RequestWalker<'a, 'v> {
    signal: Signal,
    output: OutputWriter<'a>,
    context: EvalContext<'a>,
    visitor: &'v mut dyn ItemVisitor,
    /// The size of the current item's changed events or data points, which are not written yet.
    changed_bytes: usize,
    /// A reusable buffer for them.
    changed_fields: Vec<u8>,
}

/// Passes the items of a request to `visitor`, and returns the new request if anything changed. The
/// body must have passed [`protos::check`].
pub(crate) fn walk<'a>(
    signal: Signal,
    body: &'a [u8],
    client: &'a ClientInfo,
    visitor: &mut dyn ItemVisitor,
) -> Result<Option<Vec<u8>>, EvalError> {
    let mut walk = RequestWalker {
        signal,
        output: OutputWriter::new(body),
        context: EvalContext::new(client),
        visitor,
        changed_bytes: 0,
        changed_fields: Vec::new(),
    };
    if !walk.wants_below(ContextLevel::Resource) {
        // Resources grow little, and the WAL keeps a nearly full buffer without copying it.
        walk.output.spare_bytes = body.len() / 12;
    }
    let mut is_changed = false;
    for field in Fields::new(body) {
        match field.value.bytes() {
            Some(content) if field.number == RESOURCES => {
                let outcome = walk.group(ContextLevel::Resource, field.raw, content)?;
                is_changed |= outcome != VisitOutcome::Same;
            }
            _ => walk.output.keep(field.raw),
        }
    }
    Ok(is_changed.then(|| walk.output.finish()))
}

impl<'a> RequestWalker<'a, '_> {
    fn wants_below(&self, level: ContextLevel) -> bool {
        ContextLevel::ALL
            .into_iter()
            .any(|below| below > level && self.visitor.wants(below))
    }

    fn visit(&mut self, level: ContextLevel) -> Result<bool, EvalError> {
        if !self.visitor.wants(level) {
            return Ok(true);
        }
        if !self
            .visitor
            .allows_output(self.output.written() + 2 * self.changed_bytes)
        {
            return Err(EvalError::new(
                "not enough memory for the transformed request",
            ));
        }
        self.context.cache.0.clear();
        self.context.item_memory = ItemMemory::default();
        self.visitor.visit(level, &mut self.context)
    }

    /// Visits a resource and its scopes, or a scope and its items.
    fn group(
        &mut self,
        level: ContextLevel,
        raw: &[u8],
        content: &'a [u8],
    ) -> Result<VisitOutcome, EvalError> {
        let is_resource = level == ContextLevel::Resource;
        let (number, entry, inner) = if is_resource {
            (
                RESOURCES,
                ContextFrame::ResourceEntry,
                ContextFrame::Resource,
            )
        } else {
            (INNER, ContextFrame::ScopeEntry, ContextFrame::Scope)
        };
        let identity = self.enter(content, entry, inner);
        if !self.visit(level)? {
            return Ok(VisitOutcome::Gone);
        }

        let visits_children = self.wants_below(level);
        self.output.open(number, content.len());
        match (identity, self.context.frame(inner)) {
            (EntryEncoding::Absent, inner) if !inner.is_changed() => {}
            (EntryEncoding::Whole(raw), inner) if !inner.is_changed() => self.output.keep(raw),
            (_, inner) => self
                .output
                .add(|out| write::bytes(out, IDENTITY, &inner.encoded())),
        }
        self.output.end_first();
        let mut is_changed = false;
        let mut left = 0;

        for field in Fields::new(content).filter(|field| field.number == INNER) {
            let Some(part) = field.value.bytes() else {
                continue;
            };
            let outcome = if !visits_children {
                self.output.keep(field.raw);
                VisitOutcome::Same
            } else if is_resource {
                self.group(ContextLevel::Scope, field.raw, part)?
            } else {
                self.item(Some(field.raw), Cow::Borrowed(part))?
            };
            is_changed |= outcome != VisitOutcome::Same;
            left += usize::from(outcome != VisitOutcome::Gone);
        }
        while let Some(metric) = self.context.added.pop_front() {
            self.item(None, Cow::Owned(metric))?;
            is_changed = true;
        }

        if self.visitor.drops() && left == 0 {
            self.output.abandon();
            return Ok(VisitOutcome::Gone);
        }
        let entry = self.context.frame(entry);
        let inner = self.context.frame(inner);
        if !is_changed && !entry.is_changed() && !inner.is_changed() {
            self.output.abandon();
            self.output.keep(raw);
            return Ok(VisitOutcome::Same);
        }
        if entry.is_changed() {
            self.output.add(|out| entry.encode(out, |_| true))
        } else {
            entry.fields().for_each(|field| self.output.keep(field.raw))
        }
        // Statements on items may have modified the resource or scope.
        let first = (visits_children && inner.is_changed()).then(|| {
            let mut first = Vec::new();
            write::bytes(&mut first, IDENTITY, &inner.encoded());
            first
        });
        self.output.close(first.as_deref());
        Ok(VisitOutcome::Changed)
    }

    /// Loads a resource or scope entry into the context.
    fn enter(
        &mut self,
        content: &'a [u8],
        entry: ContextFrame,
        inner: ContextFrame,
    ) -> EntryEncoding<'a> {
        let mut found = EntryEncoding::Absent;
        let mut identity = Cow::default();
        *self.context.frame_mut(entry) = EncodedRecord::frame(content, |field| {
            if field.number == IDENTITY
                && let Some(bytes) = field.value.bytes()
            {
                // Protobuf merges repeated occurrences of a message field.
                found = match found {
                    EntryEncoding::Absent => EntryEncoding::Whole(field.raw),
                    _ => EntryEncoding::Parts,
                };
                match found {
                    EntryEncoding::Whole(_) => identity = Cow::Borrowed(bytes),
                    _ => identity.to_mut().extend_from_slice(bytes),
                }
            }
            matches!(field.number, IDENTITY | INNER)
        });
        self.context.frame_mut(inner).reset(identity);
        self.context.addable = ADDABLE_PER_SCOPE;
        found
    }

    /// Visits a log record, span or metric. `raw` is `None` for a metric that a statement added.
    fn item(
        &mut self,
        raw: Option<&[u8]>,
        content: Cow<'a, [u8]>,
    ) -> Result<VisitOutcome, EvalError> {
        self.changed_bytes = 0;
        let level = match self.signal {
            Signal::Logs => ContextLevel::Log,
            Signal::Traces => ContextLevel::Span,
            Signal::Metrics => ContextLevel::Metric,
        };
        if level == ContextLevel::Metric {
            self.context.addable += raw.map_or(0, |_| ADDABLE_PER_METRIC);
            let data = data_of(&content);
            self.context.kind = data.as_ref().map(|(kind, _)| *kind);
            let data = data.map_or_else(Cow::default, |(_, data)| data);
            self.context.frame_mut(ContextFrame::Data).reset(data);
        }

        self.context.frame_mut(ContextFrame::Item).reset(content);
        let stays = self.visit(level)?
            && match level {
                ContextLevel::Span => self.events()?,
                ContextLevel::Metric => self.points()?,
                _ => true,
            };
        if !stays {
            return Ok(VisitOutcome::Gone);
        }

        let context = &self.context;
        let item = context.frame(ContextFrame::Item);
        let is_changed = item.is_changed()
            || level == ContextLevel::Metric && context.frame(ContextFrame::Data).is_changed();
        match raw {
            Some(raw) if !is_changed => {
                self.output.keep(raw);
                return Ok(VisitOutcome::Same);
            }
            _ if level == ContextLevel::Metric => self.output.add(|out| {
                write::nested(out, INNER, |out| context.write_metric(out));
            }),
            _ => self.output.add(|out| item.write_field(out, INNER)),
        }
        Ok(VisitOutcome::Changed)
    }

    /// Visits the events of the current span. The span is kept even if all events are dropped.
    fn events(&mut self) -> Result<bool, EvalError> {
        if self.visitor.wants(ContextLevel::SpanEvent) {
            self.parts(
                ContextFrame::Item,
                EVENTS,
                ContextFrame::Part,
                ContextLevel::SpanEvent,
            )?;
        }
        Ok(true)
    }

    /// Visits the data points of the current metric.
    fn points(&mut self) -> Result<bool, EvalError> {
        let wants = |level| self.visitor.wants(level);
        if self.context.kind.is_none()
            || !wants(ContextLevel::DataPoint) && !wants(ContextLevel::Exemplar)
        {
            return Ok(true);
        }
        let left = self.parts(
            ContextFrame::Data,
            POINTS,
            ContextFrame::Part,
            ContextLevel::DataPoint,
        )?;
        Ok(left > 0 || !self.visitor.drops())
    }

    /// Visits the elements of a repeated field and returns how many remain.
    fn parts(
        &mut self,
        whole: ContextFrame,
        number: u32,
        part: ContextFrame,
        level: ContextLevel,
    ) -> Result<usize, EvalError> {
        let messages = self.context.frame(whole).taken(number);
        if messages.len() > LINEAR_SEARCH_MAX {
            self.context.frame_mut(whole).skip_in_lookups(number);
        }

        let mut left = messages.len();
        let mut changes = Vec::with_capacity(messages.len());
        let mut fields = std::mem::take(&mut self.changed_fields);
        fields.clear();

        for (index, message) in messages.into_iter().enumerate() {
            self.context.frame_mut(part).reset(message);
            if level == ContextLevel::SpanEvent {
                self.context.index = Some(index as i64);
            }
            if !self.visit(level)? {
                left -= 1;
                changes.push((index, None));
                continue;
            }
            if level == ContextLevel::DataPoint
                && self.visitor.wants(ContextLevel::Exemplar)
                && let Some(exemplars) = self.context.kind.and_then(exemplars_of)
            {
                self.parts(
                    ContextFrame::Part,
                    exemplars,
                    ContextFrame::Exemplar,
                    ContextLevel::Exemplar,
                )?;
            }
            let record = self.context.frame(part);
            if record.is_changed() {
                let start = fields.len();
                record.write_field(&mut fields, number);
                self.changed_bytes += fields.len() - start;
                changes.push((index, Some(start..fields.len())));
            }
        }

        self.context
            .frame_mut(whole)
            .revise(number, &fields, changes);
        self.changed_fields = fields;
        Ok(left)
    }
}

/// The field number of a data point's exemplars.
const fn exemplars_of(kind: MetricKind) -> Option<u32> {
    match kind {
        MetricKind::Gauge | MetricKind::Sum => Some(5),
        MetricKind::Histogram => Some(8),
        MetricKind::ExponentialHistogram => Some(11),
        MetricKind::Summary => None,
    }
}

//! A log entry in the pipeline, with its extracted values.

use std::{borrow::Cow, collections::BTreeMap, rc::Rc, sync::Arc};

use engine::batch::{Labels, LokiEntry, LokiStream, TENANT_LABEL};
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;

use super::sets::LabelSets;

/// Each memoized change copies the label set, so further changes are applied together.
const MEMOIZED_CHANGES_MAX: usize = 16;

/// The peak memory of an extracted value in a growing map, without its strings.
pub(super) const EXTRACTED_VALUE_BYTES: usize = 192;

/// An entry being processed.
#[derive(Clone, Debug, Default)]
pub(super) struct PipelineLine {
    /// Shared between lines with the same labels.
    pub(super) labels: Arc<Labels>,
    sets: Rc<LabelSets>,
    pub(super) entry: LokiEntry,
    pub(super) extracted: ExtractedValues,
    /// Whether the tenant label was last set from the configuration instead of the data.
    pub(super) has_constant_tenant: bool,
    /// Sequence number of the line, or of the first line if it was joined.
    pub(super) origin: usize,
    /// A hash of the labels with which a queued line entered the pipeline.
    pub(super) input_stream: u64,
    /// Sequence numbers of the lines that were joined into this one.
    joined: Vec<usize>,
}

/// Everything about a line except its text. It can outlive a batch.
#[derive(Clone, Debug)]
pub(super) struct LineHeader {
    pub(super) labels: Arc<Labels>,
    pub(super) input_stream: u64,
    timestamp_nanoseconds: i64,
    metadata: Vec<(String, String)>,
    extracted: ExtractedValues,
    has_constant_tenant: bool,
}

/// A value that a stage extracted.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ExtractedValue {
    /// JSON null, which has no string form.
    Null,
    Bool(bool),
    /// An integer, kept without loss of precision.
    Integer(i128),
    Number(f64),
    Text(String),
}

/// The extracted values of a line, by name.
#[derive(Clone, Debug, Default)]
pub(super) struct ExtractedValues {
    /// Values shared by all lines of a stream. Empty once the line has its own copy.
    shared: Arc<[(String, ExtractedValue)]>,
    /// A map, because the author of a log line controls the number of keys.
    own: IndexMap<String, ExtractedValue, DefaultHashBuilder>,
}

impl PipelineLine {
    /// Converts a stream's entries to lines numbered from `origin`. The stream's labels are the
    /// initial extracted values.
    pub(super) fn from_stream<'s>(
        stream: &'s LokiStream,
        sets: &Rc<LabelSets>,
        origin: usize,
    ) -> impl Iterator<Item = Self> + 's {
        let labels = sets.share(stream.labels.clone());
        let values = labels.iter();
        let values =
            values.map(|(name, value)| (name.to_owned(), ExtractedValue::Text(value.to_owned())));
        let shared: Arc<[_]> = values.collect();
        let sets = sets.clone();
        (origin..)
            .zip(&stream.entries)
            .map(move |(origin, entry)| Self {
                labels: labels.clone(),
                sets: sets.clone(),
                entry: entry.clone(),
                extracted: ExtractedValues {
                    shared: shared.clone(),
                    own: IndexMap::default(),
                },
                has_constant_tenant: false,
                origin,
                input_stream: 0,
                joined: Vec::new(),
            })
    }

    /// The memory of a copy without the text, once a stage has changed its labels.
    pub(super) fn header_size(&self) -> usize {
        let values = self.extracted.own.iter().map(|(name, value)| match value {
            ExtractedValue::Text(text) => EXTRACTED_VALUE_BYTES + name.len() + text.len(),
            _ => EXTRACTED_VALUE_BYTES + name.len(),
        });
        let entry = self.entry.memory_size() - self.entry.line.capacity();
        let joined = size_of_val(&self.joined[..]);
        size_of::<Self>() + 2 * self.labels.memory_size() + entry + joined + values.sum::<usize>()
    }

    /// Copies everything except the text.
    pub(super) fn head(&self) -> LineHeader {
        LineHeader {
            input_stream: self.input_stream,
            labels: self.labels.clone(),
            timestamp_nanoseconds: self.entry.timestamp_nanoseconds,
            metadata: self.entry.metadata.clone(),
            extracted: self.extracted.clone(),
            has_constant_tenant: self.has_constant_tenant,
        }
    }

    /// Sequence numbers of the input lines that this line consists of.
    pub(super) fn origins(&self) -> &[usize] {
        match &self.joined[..] {
            [] => std::slice::from_ref(&self.origin),
            joined => joined,
        }
    }

    /// Sets a label to a value from the configuration.
    pub(super) fn set_constant_label(&mut self, name: &str, value: &str) {
        self.set_label(name, value);
        self.has_constant_tenant |= name == TENANT_LABEL;
    }

    pub(super) fn set_label(&mut self, name: &str, value: &str) {
        self.has_constant_tenant &= name != TENANT_LABEL;
        if self.labels.get(name) != Some(value) {
            self.labels = self.sets.change(&self.labels, name, Some(value));
        }
    }

    /// Removes the labels for which `keep` returns false.
    pub(super) fn retain_labels(&mut self, mut keep: impl FnMut(&str) -> bool) {
        let before = self.labels.clone();
        let removed = before.iter().filter(|(name, _)| !keep(name));
        self.change_labels(removed.map(|(name, _)| (name, None)));
    }

    /// Replaces the values of existing labels, or removes those without a new value.
    pub(super) fn change_labels<'n>(
        &mut self,
        mut changes: impl Iterator<Item = (&'n str, Option<String>)>,
    ) {
        for (name, value) in changes.by_ref().take(MEMOIZED_CHANGES_MAX) {
            self.labels = self.sets.change(&self.labels, name, value.as_deref());
        }
        let rest: BTreeMap<_, _> = changes.collect();
        if !rest.is_empty() {
            let labels = self.labels.iter().filter_map(|(name, value)| {
                Some((name, rest.get(name).map_or(Some(value), Option::as_deref)?))
            });
            self.labels = self.sets.share(labels.collect());
        }
    }

    /// Returns a stage's input: the extracted value `source`, or the line if there is no source.
    /// Returns `None` if the value is missing or null.
    pub(super) fn text(&self, source: Option<&str>) -> Option<Cow<'_, str>> {
        match source {
            None => Some(Cow::Borrowed(&self.entry.line)),
            Some(source) => self.extracted.text(source),
        }
    }

    /// Passes a stage's input to `read`, which may set values and labels.
    pub(super) fn read(&mut self, source: Option<&str>, read: impl FnOnce(&mut Self, &str)) {
        let text = match source {
            None => std::mem::take(&mut self.entry.line),
            Some(source) => match self.extracted.text(source) {
                Some(text) => text.into_owned(),
                None => return,
            },
        };
        read(self, &text);
        if source.is_none() {
            self.entry.line = text;
        }
    }
}

impl LineHeader {
    /// Builds the line that results from joining the lines `joined`.
    pub(super) fn line(
        &self,
        text: String,
        joined: Vec<usize>,
        sets: &Rc<LabelSets>,
    ) -> PipelineLine {
        let entry = LokiEntry {
            timestamp_nanoseconds: self.timestamp_nanoseconds,
            line: text,
            metadata: self.metadata.clone(),
        };
        PipelineLine {
            labels: self.labels.clone(),
            sets: sets.clone(),
            entry,
            extracted: self.extracted.clone(),
            has_constant_tenant: self.has_constant_tenant,
            origin: joined.first().copied().unwrap_or_default(),
            input_stream: self.input_stream,
            joined,
        }
    }
}

impl ExtractedValue {
    /// Converts to a string. Null has no string form.
    pub(super) fn text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Null => None,
            Self::Bool(true) => Some("true".into()),
            Self::Bool(false) => Some("false".into()),
            Self::Integer(number) => Some(number.to_string().into()),
            Self::Number(number) => Some(number.to_string().into()),
            Self::Text(text) => Some(text.as_str().into()),
        }
    }
}

impl ExtractedValue {
    /// Converts to a number. Strings are parsed as numbers, or as durations in seconds.
    pub(super) fn number(&self) -> Option<f64> {
        match self {
            Self::Null => None,
            Self::Bool(is_true) => Some(f64::from(u8::from(*is_true))),
            #[expect(clippy::cast_precision_loss, reason = "metric values are floats")]
            Self::Integer(number) => Some(*number as f64),
            Self::Number(number) => Some(*number),
            Self::Text(text) => text.parse().ok().or_else(|| {
                let duration = syntax::parse_duration(text);
                duration.ok().map(|duration| duration.as_secs_f64())
            }),
        }
    }
}

impl ExtractedValues {
    pub(super) fn get(&self, name: &str) -> Option<&ExtractedValue> {
        let shared = self.shared.iter().find(|(found, _)| found == name);
        shared
            .map(|(_, value)| value)
            .or_else(|| self.own.get(name))
    }

    /// Returns a value as a string.
    pub(super) fn text(&self, name: &str) -> Option<Cow<'_, str>> {
        self.get(name)?.text()
    }

    pub(super) fn reserve(&mut self, additional: usize) {
        self.own.reserve(additional);
    }

    /// Sets a value, replacing any existing one.
    pub(super) fn set(&mut self, name: &str, value: ExtractedValue) {
        match self.shared.iter().find(|(found, _)| found == name) {
            Some((_, present)) if *present == value => return,
            Some(_) => self.unshare(),
            None => {}
        }
        self.own.insert(name.to_owned(), value);
    }

    pub(super) fn set_text(&mut self, name: &str, text: impl Into<String>) {
        self.set(name, ExtractedValue::Text(text.into()));
    }

    pub(super) fn remove(&mut self, name: &str) {
        if self.shared.iter().any(|(found, _)| found == name) {
            self.unshare();
        }
        self.own.shift_remove(name);
    }

    /// Iterates in insertion order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &ExtractedValue)> {
        let shared = self.shared.iter().map(|(name, value)| (name, value));
        let all = shared.chain(&self.own);
        all.map(|(name, value)| (name.as_str(), value))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut ExtractedValue)> {
        self.unshare();
        self.own
            .iter_mut()
            .map(|(name, value)| (name.as_str(), value))
    }

    /// Copies the shared values so that they can be modified.
    fn unshare(&mut self) {
        let shared = std::mem::take(&mut self.shared);
        if !shared.is_empty() {
            let own = std::mem::take(&mut self.own);
            self.own = shared.iter().cloned().chain(own).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_labels_are_changed_and_removed() {
        let names: Vec<String> = (0..4 * MEMOIZED_CHANGES_MAX)
            .map(|n| format!("l{n}"))
            .collect();
        let mut line = PipelineLine {
            labels: Arc::new(names.iter().map(|name| (name, "old")).collect()),
            ..PipelineLine::default()
        };
        line.change_labels(
            names[1..]
                .iter()
                .map(|name| (name.as_str(), Some("new".to_owned()))),
        );
        line.retain_labels(|name| matches!(name, "l0" | "l1" | "l60"));
        assert_eq!(
            line.labels.to_string(),
            r#"{l0="old", l1="new", l60="new"}"#
        );
    }
}

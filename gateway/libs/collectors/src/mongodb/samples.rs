//! Converts each numeric field of a document to a metric named after its path.

use std::collections::HashSet;

use mongodb::bson::{Bson, Document};
use protos::prometheus::MetricKind;

use super::{fields::BsonExt, legacy, names};
use crate::page::ExpositionWriter;

/// Labels with static names.
pub(super) type Labels = Vec<(&'static str, String)>;

/// One sample.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FlattenedSample {
    pub(super) name: String,
    pub(super) help: String,
    pub(super) kind: MetricKind,
    pub(super) labels: Labels,
    pub(super) value: f64,
}

/// Writes samples and drops duplicates, because different paths can give the same name.
pub(super) struct SampleWriter<'a, 'b> {
    page: &'a mut ExpositionWriter<'b>,
    /// Whether to also write legacy names.
    has_old_names: bool,
    seen: HashSet<(String, Labels)>,
}

impl<'a, 'b> SampleWriter<'a, 'b> {
    pub(super) fn new(page: &'a mut ExpositionWriter<'b>, has_old_names: bool) -> Self {
        Self {
            page,
            has_old_names,
            seen: HashSet::new(),
        }
    }

    /// Writes a gauge with an explicit name.
    pub(super) fn gauge(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.write(FlattenedSample {
            name: format!("mongodb_{name}"),
            help: help.to_owned(),
            kind: MetricKind::Gauge,
            labels,
            value,
        });
    }

    /// Writes all numeric fields of a document. `prefix` is its path, and can be empty.
    pub(super) fn document(&mut self, prefix: &str, document: &Document, labels: &Labels) {
        let prefix = match prefix {
            "" => String::new(),
            prefix => format!("{prefix}."),
        };
        self.all(&prefix, document, labels, self.has_old_names);
    }

    /// Like [`Self::document`], for metrics that have no legacy names.
    pub(super) fn new_document(&mut self, prefix: &str, document: &Document, labels: &Labels) {
        self.all(&format!("{prefix}."), document, labels, false);
    }

    fn all(&mut self, prefix: &str, document: &Document, labels: &Labels, has_old_names: bool) {
        let group = names::grouped_by(prefix);
        for (name, value) in document.iter().filter(|(name, _)| *name != "histograms") {
            let mut field_labels = labels.clone();
            field_labels.extend(group.map(|label| (label, name.to_owned())));
            let next = format!("{prefix}{}.", group.unwrap_or(name));
            match value {
                Bson::Document(inner) => self.all(&next, inner, &field_labels, has_old_names),
                Bson::Array(values) => {
                    for member in values.iter().filter_map(Bson::as_document) {
                        let field_labels = with_member(&field_labels, member);
                        self.all(&next, member, &field_labels, has_old_names);
                    }
                }
                value => {
                    if let Some(value) = value.number() {
                        self.number((prefix, name), value, field_labels, has_old_names);
                    }
                }
            }
        }
    }

    fn number(
        &mut self,
        (prefix, name): (&str, &str),
        value: f64,
        mut labels: Labels,
        has_old_names: bool,
    ) {
        let path = match names::counted_by(prefix) {
            Some(label) => {
                labels.push((label, name.to_owned()));
                prefix.trim_end_matches('.').to_owned()
            }
            None => format!("{prefix}{name}"),
        };
        let is_count = name.to_ascii_lowercase().ends_with("count");

        let sample = legacy::apply_replacements(FlattenedSample {
            name: names::build_metric_name(&path),
            help: path,
            kind: if is_count {
                MetricKind::Counter
            } else {
                MetricKind::Unknown
            },
            labels,
            value,
        });
        let old = if has_old_names {
            legacy::to_legacy_samples(&sample)
        } else {
            Vec::new()
        };

        self.write(sample);
        old.into_iter().for_each(|old| self.write(old));
    }

    pub(super) fn write(&mut self, mut sample: FlattenedSample) {
        sample.labels.sort();
        let labels: Vec<(&str, &str)> = sample
            .labels
            .iter()
            .map(|(name, value)| (*name, &**value))
            .collect();
        let series = (sample.name.clone(), sample.labels.clone());
        if self.seen.insert(series) {
            let name = &sample.name;
            let help = &sample.help;
            self.page
                .sample(name, help, sample.kind, &labels, sample.value);
        }
    }
}

/// Adds the name and state of a replica set member to `labels`.
fn with_member(labels: &Labels, member: &Document) -> Labels {
    let mut labels = labels.clone();
    let name = ["host", "name"].map(|name| member.get(name).and_then(Bson::as_str));
    if let Some(name) = name.into_iter().flatten().next() {
        labels.push(("member_idx", name.to_owned()));
    }
    if let Some(state) = member.get("stateStr").and_then(Bson::as_str) {
        labels.push(("member_state", state.to_owned()));
    }
    labels
}

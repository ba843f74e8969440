//! Log streams in Loki's data model: a label set, and entries with a timestamp and structured
//! metadata.

use std::{collections::HashMap, sync::Arc};

use super::{Labels, Tenant, labels::pairs_size};

/// The label that selects the tenant of a stream in `loki.write`.
pub const TENANT_LABEL: &str = "__tenant_id__";

/// The entries of one or more streams. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LokiPayload {
    streams: Arc<[LokiStream]>,
    entries: u64,
}

/// Entries that share a label set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LokiStream {
    /// The labels that identify the stream.
    pub labels: Labels,
    /// The entries, in order of arrival.
    pub entries: Vec<LokiEntry>,
}

/// One log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LokiEntry {
    /// The timestamp in Unix nanoseconds, or zero if it is unknown.
    pub timestamp_nanoseconds: i64,
    /// The line, without its line ending.
    pub line: String,
    /// Structured metadata: name-value pairs that are not part of the stream's identity.
    pub metadata: Vec<(String, String)>,
}

impl LokiEntry {
    /// The bytes in the line and its structured metadata.
    pub fn size(&self) -> u64 {
        let metadata = self.metadata.iter();
        let metadata: usize = metadata.map(|(name, value)| name.len() + value.len()).sum();
        (self.line.len() + metadata) as u64
    }

    /// The approximate memory that the entry takes in a growing list, in bytes.
    pub fn memory_size(&self) -> usize {
        2 * size_of::<Self>() + self.line.capacity() + pairs_size(&self.metadata)
    }
}

impl LokiPayload {
    /// Creates a payload from streams.
    pub fn new(streams: Vec<LokiStream>) -> Self {
        let entries = streams.iter().map(|stream| stream.entries.len() as u64);
        Self {
            entries: entries.sum(),
            streams: streams.into(),
        }
    }

    /// Groups entries into streams, in the order in which their labels first appear.
    pub fn gather(lines: impl IntoIterator<Item = (Arc<Labels>, LokiEntry)>) -> Self {
        let mut streams: Vec<LokiStream> = Vec::new();
        let mut indexes: HashMap<Arc<Labels>, usize> = HashMap::new();
        // Most entries share an `Arc<Labels>`, so the pointer is looked up first. The `Arc` is
        // retained so that its address cannot be reused.
        let mut indexes_by_pointer: HashMap<*const Labels, (Arc<Labels>, usize)> = HashMap::new();

        for (labels, entry) in lines {
            let (_, index) = indexes_by_pointer
                .entry(Arc::as_ptr(&labels))
                .or_insert_with(|| {
                    let index = indexes.entry(labels.clone()).or_insert_with(|| {
                        streams.push(LokiStream {
                            labels: Labels::clone(&labels),
                            entries: Vec::new(),
                        });
                        streams.len() - 1
                    });
                    (labels.clone(), *index)
                });
            streams[*index].entries.push(entry);
        }

        Self::new(streams)
    }

    /// Whether a [`TENANT_LABEL`] names a tenant other than `tenant`.
    pub fn names_other_tenant(&self, tenant: &Tenant) -> bool {
        let mut names = self
            .streams
            .iter()
            .filter_map(|stream| stream.labels.get(TENANT_LABEL));
        names.any(|name| Some(name) != tenant.header_value())
    }

    /// Makes each [`TENANT_LABEL`] name `tenant`, or removes it if that has no name to send.
    pub fn restrict_to(&mut self, tenant: &Tenant) {
        if !self.names_other_tenant(tenant) {
            return;
        }

        for stream in Arc::make_mut(&mut self.streams) {
            match tenant.header_value() {
                Some(name) => stream.labels.set(TENANT_LABEL, name),
                None => stream.labels.remove(TENANT_LABEL),
            }
        }
    }

    /// The streams.
    pub fn streams(&self) -> &[LokiStream] {
        &self.streams
    }

    /// The number of entries in all streams.
    pub fn entries(&self) -> u64 {
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_over_all_streams() {
        let stream = |lines: usize| LokiStream {
            entries: vec![LokiEntry::default(); lines],
            ..LokiStream::default()
        };
        assert_eq!(
            LokiPayload::new(vec![stream(2), stream(0), stream(3)]).entries(),
            5
        );
    }
}

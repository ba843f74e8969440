//! Translates requests from the internal format to remote write 2.0.

use std::collections::HashMap;

use super::exemplars::join_exemplars;
use super::histogram::{write_bytes, write_varint};
use super::labels::pair;
use super::symbols::SymbolTable;
use super::{Labels, MetricKind, NAME};
use crate::field::{self, Fields, Value};
use crate::varint;

/// Suffixes of the series in one family.
const SUFFIXES: [&str; 4] = ["_bucket", "_count", "_sum", "_total"];

/// Builds remote write 2.0 requests, reusing its buffers.
#[derive(Clone, Debug, Default)]
pub struct Translator {
    symbols: SymbolTable,
    series: Vec<u8>,
    one: Vec<u8>,
    refs: Vec<u8>,
}

impl Translator {
    /// Creates a translator.
    pub fn new() -> Self {
        Self::default()
    }

    /// Encodes a validated request as an `io.prometheus.write.v2.Request`.
    ///
    /// Each series gets the metadata that the request has for its family. Exemplars without a
    /// sample in the request are omitted, because 2.0 forbids series without samples.
    pub fn translate(&mut self, body: &[u8]) -> Vec<u8> {
        let joined = join_exemplars(body);
        let body = joined.as_deref().unwrap_or(body);
        self.symbols.clear();
        self.series.clear();

        let families = self.families(body);
        for series in field::all(body, 1) {
            match self.encode(series, |_| true) {
                // An exemplar-only series.
                (false, false) => continue,
                // A 2.0 series has either samples or histograms.
                (true, true) => {
                    self.encode(series, |number| number != 4);
                    self.finish(series, &families);
                    self.encode(series, |number| number == 4);
                }
                _ => {}
            }
            self.finish(series, &families);
        }

        let mut request = Vec::with_capacity(self.series.len() * 2);
        for symbol in self.symbols.iter() {
            write_bytes(&mut request, 4, symbol.as_bytes());
        }
        request.extend_from_slice(&self.series);
        request
    }

    /// Encodes the wanted fields of a series. Returns whether it has samples and whether it has
    /// histograms.
    fn encode(&mut self, series: &[u8], is_wanted: impl Fn(u32) -> bool) -> (bool, bool) {
        let mut has_samples = false;
        let mut has_histograms = false;
        self.one.clear();
        self.labels(series);
        for field in Fields::new(series).filter(|field| is_wanted(field.number)) {
            match (field.number, field.value) {
                (2, Value::Bytes(sample)) => {
                    has_samples = true;
                    write_bytes(&mut self.one, 2, sample);
                }
                (4, Value::Bytes(histogram)) => {
                    has_histograms = true;
                    write_bytes(&mut self.one, 3, histogram);
                }
                (3, Value::Bytes(exemplar)) => self.exemplar(exemplar),
                _ => {}
            }
        }
        (has_samples, has_histograms)
    }

    /// Appends the encoded series with its metadata.
    fn finish(&mut self, series: &[u8], families: &HashMap<&str, Vec<u8>>) {
        if !families.is_empty()
            && let Some(family) = family_of(name_of(series), families)
        {
            write_bytes(&mut self.one, 5, family);
        }
        write_bytes(&mut self.series, 5, &self.one);
    }

    /// Encodes the metadata of each family in the request.
    fn families<'a>(&mut self, body: &'a [u8]) -> HashMap<&'a str, Vec<u8>> {
        field::all(body, 3)
            .map(|metadata| {
                let mut encoded = Vec::new();
                write_varint(&mut encoded, 1, field::varint(metadata, 1));
                let help = self.symbols.intern(field::text(metadata, 4));
                let unit = self.symbols.intern(field::text(metadata, 5));
                write_varint(&mut encoded, 3, help.into());
                write_varint(&mut encoded, 4, unit.into());
                (field::text(metadata, 2), encoded)
            })
            .collect()
    }

    fn labels(&mut self, series: &[u8]) {
        self.refs.clear();
        for (name, value) in field::all(series, 1).filter_map(pair) {
            for text in [name, value] {
                let symbol = self.symbols.intern(text);
                varint::write(&mut self.refs, symbol.into());
            }
        }
        write_bytes(&mut self.one, 1, &self.refs);
    }

    fn exemplar(&mut self, exemplar: &[u8]) {
        self.refs.clear();
        for (name, value) in field::all(exemplar, 1).filter_map(pair) {
            for text in [name, value] {
                let symbol = self.symbols.intern(text);
                varint::write(&mut self.refs, symbol.into());
            }
        }
        let mut encoded = Vec::with_capacity(self.refs.len() + 24);
        write_bytes(&mut encoded, 1, &self.refs);
        for field in Fields::new(exemplar).filter(|field| matches!(field.number, 2 | 3)) {
            encoded.extend_from_slice(field.raw);
        }
        write_bytes(&mut self.one, 4, &encoded);
    }
}

/// The name of an encoded series.
pub(super) fn name_of(series: &[u8]) -> &str {
    field::all(series, 1)
        .filter_map(pair)
        .find(|(name, _)| *name == NAME)
        .map_or("", |(_, value)| value)
}

/// The families that a series name may belong to, most likely first.
pub fn families_of(name: &str) -> impl Iterator<Item = &str> {
    let stems = SUFFIXES
        .iter()
        .filter_map(move |suffix| name.strip_suffix(suffix));
    std::iter::once(name).chain(stems)
}

/// Looks up the metadata for a series name.
fn family_of<'f>(name: &str, families: &'f HashMap<&str, Vec<u8>>) -> Option<&'f Vec<u8>> {
    families_of(name).find_map(|family| families.get(family))
}

/// Strips the suffix from a histogram or summary series name.
pub(super) fn family_name(name: &str, kind: MetricKind) -> &str {
    let suffixes: &[&str] = match kind {
        MetricKind::Histogram | MetricKind::GaugeHistogram => &SUFFIXES[..3],
        MetricKind::Summary => &SUFFIXES[1..3],
        _ => &[],
    };
    suffixes
        .iter()
        .find_map(|suffix| name.strip_suffix(suffix))
        .unwrap_or(name)
}

/// Formats encoded labels for messages.
pub(super) fn format_labels(labels: &[u8]) -> String {
    Labels::new(labels).to_string()
}

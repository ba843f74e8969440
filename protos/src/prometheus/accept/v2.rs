//! Converts remote write 2.0 requests to the internal format.

use std::collections::HashSet;

use super::{Accepted, SeriesError, Written, validate_histogram};
use crate::field::{self, Fields, Value};
use crate::prometheus::histogram::{varints, write_bytes};
use crate::prometheus::labels::write_label;
use crate::prometheus::translate::family_name;
use crate::prometheus::{LabelSet, Metadata, MetricKind, NAME, SeriesWriter};

/// The bytes of tags and lengths around a label name or value.
const SYMBOL_OVERHEAD: u64 = 4;

/// Conversion state for one request.
struct V2Converter<'a> {
    /// `None` marks a symbol that is not valid UTF-8.
    symbols: Vec<Option<&'a str>>,
    set: LabelSet,
    series: Vec<u8>,
    families: HashSet<&'a str>,
    writer: SeriesWriter,
}

/// Accepts a validated request with `series_count` series.
pub(super) fn accept(body: &[u8], series_count: usize) -> Accepted {
    let symbols = field::all(body, 4)
        .map(|symbol| std::str::from_utf8(symbol).ok())
        .collect();
    let mut from = V2Converter {
        symbols,
        set: LabelSet::new(),
        series: Vec::new(),
        families: HashSet::with_capacity(series_count.min(64)),
        writer: SeriesWriter::new(),
    };
    let mut accepted = Accepted::default();
    for series in field::all(body, 5) {
        let written = count_items(series);
        if let Err(error) = from.series(series, &written) {
            accepted.reject(written.items(), &error, &from.series);
        }
    }
    let (body, written) = from.writer.take();
    accepted.written = written;
    accepted.body = Some(body);
    accepted
}

/// Estimates the size of a remote write 2.0 request once its symbols are resolved. A reference of
/// one byte can stand for a symbol of any length.
pub fn resolved_size(body: &[u8]) -> u64 {
    let lengths: Vec<u32> = field::all(body, 4)
        .map(|symbol| symbol.len() as u32)
        .collect();
    let symbol = |reference: u64| {
        let length = lengths.get(reference as usize).copied();
        u64::from(length.unwrap_or_default()) + SYMBOL_OVERHEAD
    };
    let labels = |message: &[u8]| varints(message, 1).map(symbol).sum::<u64>();
    let series = field::all(body, 5).map(|series| {
        let metadata = field::bytes(series, 5).unwrap_or_default();
        let texts = symbol(field::varint(metadata, 3)) + symbol(field::varint(metadata, 4));
        labels(series) + field::all(series, 4).map(labels).sum::<u64>() + texts
    });
    (body.len() + lengths.len() * size_of::<&str>()) as u64 + series.sum::<u64>()
}

fn count_items(series: &[u8]) -> Written {
    let mut written = Written::default();
    for field in Fields::new(series) {
        match (field.number, field.value) {
            (2, Value::Bytes(sample)) => written.add_sample(sample),
            (3, Value::Bytes(histogram)) => written.add_histogram(histogram),
            (4, _) => written.exemplars += 1,
            _ => {}
        }
    }
    written
}

impl<'a> V2Converter<'a> {
    /// Converts a series. Its labels remain in `self.series`, even on error.
    fn series(&mut self, series: &'a [u8], written: &Written) -> Result<(), SeriesError> {
        self.series.clear();
        let mut labels = std::mem::take(&mut self.series);
        let done = self.labels(series, 1, &mut labels);
        self.series = labels;
        done?;

        if self.set.get(NAME).is_empty() {
            return Err(SeriesError::NoName);
        }
        // Prometheus sends exemplars as separate series.
        if written.items() == 0 && written.exemplars == 0 {
            return Err(SeriesError::Empty);
        }

        for field in Fields::new(series) {
            match (field.number, field.value) {
                (2, Value::Bytes(sample)) => write_bytes(&mut self.series, 2, sample),
                (3, Value::Bytes(histogram)) => {
                    validate_histogram(histogram)?;
                    write_bytes(&mut self.series, 4, histogram);
                }
                (4, Value::Bytes(exemplar)) => self.exemplar(exemplar)?,
                _ => {}
            }
        }
        if let Some(metadata) = field::bytes(series, 5) {
            self.metadata(series, metadata)?;
        }

        self.writer.raw_series(&self.series, *written);
        Ok(())
    }

    /// Resolves a message's label references and appends the sorted labels.
    fn labels(
        &mut self,
        message: &[u8],
        number: u32,
        out: &mut Vec<u8>,
    ) -> Result<(), SeriesError> {
        self.set.clear();
        let mut sorted = true;
        let mut before = "";
        let mut refs = varints(message, number);
        while let Some(name) = refs.next() {
            let name = self.symbol(name)?;
            let value = self.symbol(refs.next().ok_or(SeriesError::Reference)?)?;
            if name.is_empty() {
                return Err(SeriesError::EmptyLabelName);
            }
            sorted &= before < name;
            before = name;
            self.set.push(name, value);
        }

        if sorted {
            for (name, value) in self.set.iter().filter(|(_, value)| !value.is_empty()) {
                write_label(out, 1, name, value);
            }
            return Ok(());
        }
        let encoded = self.set.encode(out);
        encoded.map_err(|duplicate| SeriesError::Duplicate(duplicate.0))
    }

    fn symbol(&self, reference: u64) -> Result<&'a str, SeriesError> {
        let symbol = usize::try_from(reference)
            .ok()
            .and_then(|reference| self.symbols.get(reference));
        symbol
            .ok_or(SeriesError::Reference)?
            .ok_or(SeriesError::Text)
    }

    fn exemplar(&mut self, exemplar: &[u8]) -> Result<(), SeriesError> {
        let mut encoded = Vec::new();
        self.labels(exemplar, 1, &mut encoded)?;
        for field in Fields::new(exemplar).filter(|field| matches!(field.number, 2 | 3)) {
            encoded.extend_from_slice(field.raw);
        }
        write_bytes(&mut self.series, 3, &encoded);
        Ok(())
    }

    /// Writes a series' metadata, once per family.
    fn metadata(&mut self, series: &'a [u8], metadata: &[u8]) -> Result<(), SeriesError> {
        let kind = MetricKind::from_number(field::varint(metadata, 1));
        let help = self.symbol(field::varint(metadata, 3))?;
        let unit = self.symbol(field::varint(metadata, 4))?;
        if kind == MetricKind::Unknown && help.is_empty() && unit.is_empty() {
            return Ok(());
        }

        let mut name = "";
        let mut refs = varints(series, 1);
        while let (Some(label), Some(value)) = (refs.next(), refs.next()) {
            if self.symbol(label)? == NAME {
                name = self.symbol(value)?;
            }
        }

        let family = family_name(name, kind);
        if self.families.insert(family) {
            self.writer.metadata(&Metadata {
                family,
                kind,
                help,
                unit,
            });
        }
        Ok(())
    }
}

//! Reads, writes, merges and splits encoded Loki push requests.
//!
//! A request is a list of streams, each with a label string and a list of entries. Entries are
//! numbered from 0 across the whole request.

use std::collections::HashMap;

use crate::{
    field::{self, Field, Fields, Value},
    varint,
};

/// Nanoseconds in a second.
const SECOND: i64 = 1_000_000_000;

/// A malformed push request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the push request {reason}")]
pub struct PushRequestError {
    /// The problem, phrased to follow "the push request".
    pub reason: &'static str,
}

/// The contents of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Streams.
    pub streams: u64,
    /// Entries of all streams.
    pub entries: u64,
    /// Structured metadata pairs in all entries.
    pub pairs: u64,
}

/// A stream in an encoded request.
#[derive(Clone, Copy, Debug)]
pub struct Stream<'a>(&'a [u8]);

/// An entry in an encoded request.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a>(&'a [u8]);

/// Validates a request and counts its contents. The other functions in this module assume a
/// validated request.
///
/// # Errors
/// Fails if a message is truncated or a field has the wrong wire type.
pub fn check(request: &[u8]) -> Result<Counts, PushRequestError> {
    let mut counts = Counts::default();
    check_fields(request, "has a truncated stream", |field| {
        if field.number != 1 {
            return Ok(());
        }
        counts.streams += 1;
        check_fields(nested(field)?, "has a truncated entry", |field| {
            if field.number == 2 {
                counts.entries += 1;
                counts.pairs += check_entry(nested(field)?)?;
            }
            Ok(())
        })
    })?;
    Ok(counts)
}

/// Validates an entry, and returns its number of structured metadata pairs.
fn check_entry(entry: &[u8]) -> Result<u64, PushRequestError> {
    let mut pairs = 0;
    check_fields(entry, "has a truncated entry", |field| {
        let truncated = match field.number {
            1 => "has a truncated timestamp",
            3 => "has truncated structured metadata",
            _ => return Ok(()),
        };
        pairs += u64::from(field.number == 3);
        check_fields(nested(field)?, truncated, |_| Ok(()))
    })?;
    Ok(pairs)
}

#[inline]
fn check_fields(
    message: &[u8],
    truncated: &'static str,
    mut check_field: impl FnMut(Field<'_>) -> Result<(), PushRequestError>,
) -> Result<(), PushRequestError> {
    let mut fields = Fields::new(message);
    for field in fields.by_ref() {
        check_field(field)?;
    }
    fields
        .finish()
        .map_err(|_| PushRequestError { reason: truncated })
}

/// The message in a field.
#[inline]
fn nested(field: Field<'_>) -> Result<&[u8], PushRequestError> {
    field.value.bytes().ok_or(PushRequestError {
        reason: "has a field with the wrong wire type",
    })
}

/// The streams of a request.
pub fn streams(request: &[u8]) -> impl Iterator<Item = Stream<'_>> {
    field::all(request, 1).map(Stream)
}

impl<'a> Stream<'a> {
    /// The encoded message.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// The label string, such as `{job="a"}`.
    pub fn labels(self) -> &'a [u8] {
        field::bytes(self.0, 1).unwrap_or_default()
    }

    /// The entries.
    pub fn entries(self) -> impl Iterator<Item = Entry<'a>> {
        field::all(self.0, 2).map(Entry)
    }

    /// The encoded entry fields, including tags and lengths.
    fn runs(self) -> impl Iterator<Item = &'a [u8]> {
        Fields::new(self.0)
            .filter(|field| field.number == 2)
            .map(|field| field.raw)
    }
}

impl<'a> Entry<'a> {
    /// Returns the [timestamp](Self::timestamp_nanoseconds) and the line, and calls `on_metadata`
    /// with each name and value, all in one pass.
    #[inline]
    pub fn read(self, mut on_metadata: impl FnMut(&'a [u8], &'a [u8])) -> (i64, &'a [u8]) {
        let mut timestamp = 0;
        let mut line: &[u8] = &[];
        for field in Fields::new(self.0) {
            match (field.number, field.value) {
                (1, Value::Bytes(time)) => timestamp = read_timestamp(time),
                (2, Value::Bytes(text)) => line = text,
                (3, Value::Bytes(pair)) => {
                    let (name, value) = field::pair(pair);
                    on_metadata(name, value);
                }
                _ => {}
            }
        }
        (timestamp, line)
    }

    /// The timestamp in Unix nanoseconds, saturating at the limits of `i64`.
    pub fn timestamp_nanoseconds(self) -> i64 {
        field::bytes(self.0, 1).map_or(0, read_timestamp)
    }

    /// The line.
    pub fn line(self) -> &'a [u8] {
        field::bytes(self.0, 2).unwrap_or_default()
    }

    /// The structured metadata as name-value pairs.
    pub fn metadata(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        field::all(self.0, 3).map(field::pair)
    }
}

fn read_timestamp(message: &[u8]) -> i64 {
    let mut seconds: i64 = 0;
    let mut nanoseconds = 0;
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Value::Varint(value)) => seconds = value.cast_signed(),
            (2, Value::Varint(value)) => nanoseconds = value.cast_signed(),
            _ => {}
        }
    }
    seconds.saturating_mul(SECOND).saturating_add(nanoseconds)
}

/// Writes a request, stream by stream.
#[derive(Debug, Default)]
pub struct Writer {
    out: Vec<u8>,
    stream: Vec<u8>,
    entries: u64,
}

impl Writer {
    /// Adds an entry to the current stream.
    pub fn entry<'m>(
        &mut self,
        timestamp_nanoseconds: i64,
        line: &str,
        metadata: impl Iterator<Item = (&'m str, &'m str)> + Clone,
    ) {
        let seconds = timestamp_nanoseconds.div_euclid(SECOND);
        let nanoseconds = timestamp_nanoseconds.rem_euclid(SECOND);
        let number = |value: i64| u64::from_ne_bytes(value.to_ne_bytes());
        let numbers = [(0x08, number(seconds)), (0x10, number(nanoseconds))];
        let present = || numbers.iter().filter(|(_, value)| *value != 0);

        let time: usize = present().map(|(_, value)| 1 + varint::len(*value)).sum();
        let pairs: usize = metadata
            .clone()
            .map(|(name, value)| field_size(field_size(name.len()) + field_size(value.len())))
            .sum();
        let text = if line.is_empty() {
            0
        } else {
            field_size(line.len())
        };

        let out = &mut self.stream;
        write_key(out, 0x12, field_size(time) + text + pairs);
        write_key(out, 0x0a, time);
        for (tag, value) in present() {
            out.push(*tag);
            varint::write(out, *value);
        }
        if !line.is_empty() {
            write_field(out, 0x12, line.as_bytes());
        }
        for (name, value) in metadata {
            write_key(out, 0x1a, field_size(name.len()) + field_size(value.len()));
            write_field(out, 0x0a, name.as_bytes());
            write_field(out, 0x12, value.as_bytes());
        }
        self.entries += 1;
    }

    /// Ends the current stream and gives it these labels.
    pub fn end_stream(&mut self, labels: &str) {
        write_stream(&mut self.out, labels.as_bytes(), &[&self.stream]);
        self.stream.clear();
    }

    /// Bytes written so far.
    pub fn len(&self) -> usize {
        self.out.len() + self.stream.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the request and its entry count, and resets the writer.
    pub fn finish(&mut self) -> (Vec<u8>, u64) {
        let entries = std::mem::take(&mut self.entries);
        (std::mem::take(&mut self.out), entries)
    }
}

/// Encoded size of a length-delimited field with a one-byte tag.
#[inline]
fn field_size(length: usize) -> usize {
    1 + varint::len(length as u64) + length
}

#[inline]
fn write_key(out: &mut Vec<u8>, tag: u8, length: usize) {
    out.push(tag);
    varint::write(out, length as u64);
}

#[inline]
fn write_field(out: &mut Vec<u8>, tag: u8, content: &[u8]) {
    write_key(out, tag, content.len());
    out.extend_from_slice(content);
}

/// Appends a stream of encoded entries.
fn write_stream(out: &mut Vec<u8>, labels: &[u8], entries: &[&[u8]]) {
    let length: usize = entries.iter().map(|run| run.len()).sum();
    if length == 0 {
        return;
    }
    write_key(out, 0x0a, field_size(labels.len()) + length);
    write_field(out, 0x0a, labels);
    for run in entries {
        out.extend_from_slice(run);
    }
}

/// Merges requests. Each stream appears once, with its entries in request order.
pub fn merge<B: AsRef<[u8]>>(requests: &[B]) -> Vec<u8> {
    let mut order: Vec<(&[u8], Vec<&[u8]>)> = Vec::new();
    let mut indexes: HashMap<&[u8], usize> = HashMap::new();
    for source in requests
        .iter()
        .flat_map(|request| streams(request.as_ref()))
    {
        let labels = source.labels();
        let index = *indexes.entry(labels).or_insert_with(|| {
            order.push((labels, Vec::new()));
            order.len() - 1
        });
        order[index].1.extend(source.runs());
    }
    let mut out = Vec::with_capacity(requests.iter().map(|one| one.as_ref().len()).sum());
    for (labels, entries) in &order {
        write_stream(&mut out, labels, entries);
    }
    out
}

/// Returns a request with only the entries whose number is `wanted`.
pub fn select(request: &[u8], wanted: impl Fn(u64) -> bool) -> Vec<u8> {
    let mut out = Vec::new();
    let mut number = 0;
    for found in streams(request) {
        let runs: Vec<&[u8]> = found
            .runs()
            .filter(|_| {
                number += 1;
                wanted(number - 1)
            })
            .collect();
        write_stream(&mut out, found.labels(), &runs);
    }
    out
}

/// Returns the entry numbers at which to split a request into parts of at most `bytes_max`, where
/// possible.
pub fn split_points(request: &[u8], bytes_max: usize) -> Vec<u64> {
    let mut split_points = Vec::new();
    let mut length = 0;
    let mut number = 0;
    for found in streams(request) {
        // Each of a stream's two length prefixes takes at most five bytes.
        let around = found.labels().len() + 12;
        length += around;
        for run in found.runs() {
            if length + run.len() > bytes_max && length > around && number > 0 {
                split_points.push(number);
                length = around;
            }
            length += run.len();
            number += 1;
        }
    }
    split_points.dedup();
    split_points
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use prost::Message;

    use super::*;
    use crate::prometheus::messages::v1::Label;

    #[derive(Clone, PartialEq, Message)]
    struct ProstEntry {
        #[prost(message, optional, tag = "1")]
        timestamp: Option<ProstTimestamp>,
        #[prost(string, tag = "2")]
        line: String,
        #[prost(message, repeated, tag = "3")]
        metadata: Vec<Label>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct ProstTimestamp {
        #[prost(int64, tag = "1")]
        seconds: i64,
        #[prost(int64, tag = "2")]
        nanoseconds: i64,
    }

    proptest! {
        #[test]
        fn entry_is_read_as_prost_reads_it(
            time in prop::option::of(-SECOND * SECOND..i64::MAX),
            line in ".{0,100}",
            pairs in vec(("[a-z]{0,3}", ".{0,70}"), 0..3),
        ) {
            let expected = ProstEntry {
                timestamp: time.map(|time| ProstTimestamp {
                    seconds: time.div_euclid(SECOND),
                    nanoseconds: time.rem_euclid(SECOND),
                }),
                line,
                metadata: pairs.into_iter().map(|(name, value)| Label { name, value }).collect(),
            };
            let entry = expected.encode_to_vec();
            for end in 0..=entry.len() {
                let decoded = ProstEntry::decode(&entry[..end]).ok();
                let pairs = decoded.map(|entry| entry.metadata.len() as u64);
                prop_assert_eq!(check_entry(&entry[..end]).ok(), pairs);
            }

            let text = |bytes: &[u8]| field::utf8(bytes).to_owned();
            let mut metadata = Vec::new();
            let read = Entry(&entry).read(|name, value| {
                metadata.push(Label { name: text(name), value: text(value) });
            });
            prop_assert_eq!(read, (time.unwrap_or(0), expected.line.as_bytes()));
            prop_assert_eq!(metadata, expected.metadata);
        }
    }

    /// Builds a request from labels and lines.
    fn build_request(streams: &[(&str, &[&str])]) -> Vec<u8> {
        let mut writer = Writer::default();
        for (labels, lines) in streams {
            for (number, line) in lines.iter().enumerate() {
                writer.entry(number as i64, line, std::iter::empty());
            }
            writer.end_stream(labels);
        }
        writer.finish().0
    }

    fn decode_lines(request: &[u8]) -> Vec<(String, Vec<String>)> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        streams(request)
            .map(|stream| {
                let lines = stream.entries().map(|entry| text(entry.line()));
                (text(stream.labels()), lines.collect())
            })
            .collect()
    }

    fn expected(streams: &[(&str, &[&str])]) -> Vec<(String, Vec<String>)> {
        streams
            .iter()
            .map(|(labels, lines)| {
                let lines = lines.iter().map(|line| (*line).to_owned());
                ((*labels).to_owned(), lines.collect())
            })
            .collect()
    }

    #[test]
    fn entry_encoding_matches_loki() {
        let mut writer = Writer::default();
        let pairs = [("a", "b")];
        writer.entry(1_000_000_002, "hi", pairs.iter().copied());
        writer.end_stream("{}");
        let (bytes, entries) = writer.finish();
        let expected = [
            0x0a, 0x18, // stream
            0x0a, 2, b'{', b'}', // labels
            0x12, 0x12, // entry
            0x0a, 4, 0x08, 1, 0x10, 2, // time
            0x12, 2, b'h', b'i', // line
            0x1a, 6, 0x0a, 1, b'a', 0x12, 1, b'b', // metadata
        ];
        assert_eq!((bytes.as_slice(), entries), (&expected[..], 1));
        let counts = check(&bytes).unwrap();
        assert_eq!((counts.streams, counts.entries, counts.pairs), (1, 1, 1));
        assert!(writer.is_empty());
    }

    #[test]
    fn timestamps_round_trip() {
        for time in [
            0,
            1,
            -1,
            1_700_000_000_123_456_789,
            i64::MAX,
            -5_000_000_000,
        ] {
            let mut writer = Writer::default();
            writer.entry(time, "", std::iter::empty());
            writer.end_stream("{}");
            let (bytes, _) = writer.finish();
            let entry = streams(&bytes).next().unwrap().entries().next().unwrap();
            assert_eq!(entry.timestamp_nanoseconds(), time);
        }
    }

    #[test]
    fn truncated_requests_are_rejected() {
        let mut writer = Writer::default();
        writer.entry(7, "line", [("name", "value")].into_iter());
        writer.end_stream(r#"{job="a"}"#);
        let (bytes, _) = writer.finish();
        for end in 1..bytes.len() {
            assert!(check(&bytes[..end]).is_err(), "cut at {end}");
        }
        assert_eq!(check(&[]).unwrap(), Counts::default());
        assert!(check(&[0x08, 1]).is_err(), "a number for a stream");
        assert!(check(&[0x0a, 2, 0x12, 5]).is_err());
    }

    #[test]
    fn merge_joins_streams_in_order() {
        let one = build_request(&[("{a}", &["1", "2"]), ("{b}", &["3"])]);
        let two = build_request(&[("{b}", &["4"]), ("{c}", &["5"]), ("{a}", &["6"])]);
        let merged = merge(&[one, two]);
        let together = [
            ("{a}", &["1", "2", "6"][..]),
            ("{b}", &["3", "4"]),
            ("{c}", &["5"]),
        ];
        assert_eq!(decode_lines(&merged), expected(&together));
        assert_eq!(check(&merged).unwrap().entries, 6);
    }

    #[test]
    fn select_keeps_only_wanted_entries() {
        let check_fields = build_request(&[("{a}", &["0", "1"]), ("{b}", &["2"]), ("{c}", &["3"])]);
        for start in 0..4_u64 {
            for end in start + 1..=4 {
                let cut = select(&check_fields, |entry| (start..end).contains(&entry));
                let lines: Vec<String> = decode_lines(&cut)
                    .into_iter()
                    .flat_map(|(_, l)| l)
                    .collect();
                let wanted: Vec<String> = (start..end).map(|n| n.to_string()).collect();
                assert_eq!(lines, wanted);
            }
        }
    }

    #[test]
    fn split_parts_respect_size_limit() {
        let long = "x".repeat(100);
        let lines = vec![long.as_str(); 50];
        let check_fields = build_request(&[("{a}", &lines), ("{b}", &lines)]);
        let split_points = split_points(&check_fields, 1000);
        assert!((10..=16).contains(&split_points.len()), "{split_points:?}");
        let mut start = 0;
        for end in split_points.into_iter().chain([100]) {
            let piece = select(&check_fields, |entry| (start..end).contains(&entry));
            assert!(piece.len() <= 1000, "{}", piece.len());
            start = end;
        }
        let singly = super::split_points(&build_request(&[("{a}", &["x", "y", "z"])]), 1);
        assert_eq!(singly, [1, 2]);
    }
}

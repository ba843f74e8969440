//! Translates Fluent Forward events to OTLP, matching the Collector's receiver.
//!
//! Events are MessagePack in one of three modes: Message (one record), Forward (an array of
//! records), or PackedForward (concatenated records, optionally compressed).

use std::borrow::Cow;

use opentelemetry_proto::tonic::{
    common::v1::{
        AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value,
    },
    logs::v1::LogRecord,
    resource::v1::Resource,
};

use crate::{
    Budget,
    lenient::{self, SECOND},
    msgpack::{MsgpackReader, ValueHeader, head},
    translate::{ElementCounter, FormatError, RequestBuilder, ScopeId, attribute, limit_nesting},
};

/// Attribute that holds the event's tag.
const TAG: &str = "fluent.tag";

/// Maximum nesting depth of a record.
const LEVELS: u32 = 50;

/// Finds the end of the first event in a stream, resuming where it left off.
#[derive(Clone, Debug)]
pub struct Scan {
    at: usize,
    /// Number of values still expected.
    left: u64,
}

impl Default for Scan {
    fn default() -> Self {
        Self { at: 0, left: 1 }
    }
}

impl Scan {
    /// Returns the length of the event, or `None` if it is incomplete.
    ///
    /// # Errors
    /// Fails if the stream is not valid MessagePack.
    pub fn end(&mut self, stream: &[u8]) -> Result<Option<usize>, FormatError> {
        while self.left > 0 {
            let rest = stream.get(self.at..).unwrap_or_default();
            let Some((head, length)) = head(rest)? else {
                return Ok(None);
            };
            let end = length.saturating_add(head.length());
            if rest.len() < end {
                return Ok(None);
            }
            self.at += end;
            self.left = (self.left - 1).saturating_add(head.elements());
        }
        Ok(Some(self.at))
    }

    /// Number of bytes scanned.
    pub fn seen(&self) -> usize {
        self.at
    }
}

/// A translated event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The encoded OTLP request.
    pub body: Vec<u8>,
    /// Number of records.
    pub records: u64,
    /// The acknowledgement to send once the records are accepted, if the client requested one.
    pub answer: Option<Vec<u8>>,
    /// Number of invalid records that were skipped.
    pub dropped: u64,
    /// Why the first of them is invalid.
    pub reason: Option<FormatError>,
}

/// Translates a complete event. `now` returns the observed time of each record in Unix nanoseconds,
/// and `inflate` decompresses bytes with the named codec.
///
/// # Errors
/// Fails if the event is malformed or exceeds `budget`; an invalid record is only skipped and
/// counted. The element limit applies to each record, because one event can hold a minute of logs.
pub fn event(
    event: &[u8],
    now: fn() -> u64,
    budget: &Budget,
    inflate: impl FnOnce(&str, &[u8]) -> Result<Vec<u8>, String>,
) -> Result<Event, FormatError> {
    event_with_body(event, now, RecordBody::Message, budget, inflate)
}

/// The part of a Fluent record that becomes the body of the log record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordBody {
    /// The field `log` or `message`. The other fields become attributes.
    Message,
    /// The whole record, as a map.
    Record,
}

/// Like [`event`], with a choice of the body.
///
/// # Errors
/// As [`event`].
pub fn event_with_body(
    event: &[u8],
    now: fn() -> u64,
    body: RecordBody,
    budget: &Budget,
    inflate: impl FnOnce(&str, &[u8]) -> Result<Vec<u8>, String>,
) -> Result<Event, FormatError> {
    let mut reader = MsgpackReader {
        rest: event,
        elements: ElementCounter::new(budget),
    };
    // The Forward specification allows nil as a heartbeat.
    if reader.peek()? == ValueHeader::Nil {
        return Ok(Event::default());
    }
    let ValueHeader::List(parts @ 2..=4) = reader.head()? else {
        return Err(FormatError::new(
            "an event must be an array of two to four elements",
        ));
    };

    let tag = reader.text()?.into_owned();
    let mut items = RequestBuilder::new(budget);
    let mut records = RecordWriter {
        tag,
        body,
        now,
        budget,
        scope: items.group(&Resource::default(), &InstrumentationScope::default())?,
        items,
        count: 0,
    };

    let mut packed = None;
    let read = match reader.peek()? {
        ValueHeader::List(_) if !reader.is_time_with_metadata(parts) => {
            let ValueHeader::List(entries) = reader.head()? else {
                return Err(FormatError::new("expected an array of entries"));
            };
            for _ in 0..entries {
                records.add_entry(&mut reader)?;
            }
            2
        }
        ValueHeader::Bytes(_) => {
            packed = Some(reader.bytes()?);
            2
        }
        _ => {
            records.add_values(&mut reader, 2, RecordWriter::add)?;
            3
        }
    };

    let options = if parts > read && matches!(reader.peek()?, ValueHeader::Map(_)) {
        reader.map(LEVELS)?
    } else {
        Vec::new()
    };
    let option = |wanted: &str| {
        let found = options.iter().find(|found| found.key == wanted)?;
        match found.value.as_ref()?.value.as_ref()? {
            Value::StringValue(text) => Some(text.as_str()),
            _ => None,
        }
    };

    if let Some(packed) = packed {
        let entries = match option("compressed") {
            Some(name) if name != "text" => inflate(name, packed).map(Cow::Owned),
            _ => Ok(Cow::Borrowed(packed)),
        };
        let entries = entries.map_err(FormatError::new)?;
        let mut reader = MsgpackReader {
            rest: &entries,
            elements: reader.elements,
        };
        while !reader.rest.is_empty() {
            if let Err(error) = records.add_entry(&mut reader) {
                // MessagePack has no marker at which parsing could resume.
                records.items.drop_item(error)?;
                break;
            }
        }
    }

    let translated = records.items.into_translated();
    Ok(Event {
        answer: option("chunk").map(encode_ack),
        records: records.count,
        body: translated.body,
        dropped: translated.dropped,
        reason: translated.reason,
    })
}

/// Encodes `{"ack": chunk}`.
fn encode_ack(chunk: &str) -> Vec<u8> {
    let mut out = b"\x81\xa3ack".to_vec();
    match u8::try_from(chunk.len()) {
        Ok(length @ 0..32) => out.push(0xa0 | length),
        Ok(length) => out.extend([0xd9, length]),
        Err(_) => {
            out.push(0xdb);
            out.extend((chunk.len() as u32).to_be_bytes());
        }
    }
    out.extend(chunk.as_bytes());
    out
}

struct RecordWriter<'b> {
    tag: String,
    body: RecordBody,
    now: fn() -> u64,
    /// Applies to each record separately.
    budget: &'b Budget,
    items: RequestBuilder,
    scope: ScopeId,
    count: u64,
}

impl RecordWriter<'_> {
    fn add_entry(&mut self, reader: &mut MsgpackReader<'_>) -> Result<(), FormatError> {
        self.add_values(reader, 1, |records, reader| match reader.head()? {
            ValueHeader::List(2) => records.add(reader),
            _ => Err(FormatError::new(
                "an entry must be an array of a time and a record",
            )),
        })
    }

    /// Adds the record that the next `count` values hold. If it is invalid, skips the values and counts it as dropped.
    fn add_values(
        &mut self,
        reader: &mut MsgpackReader<'_>,
        count: u64,
        add: fn(&mut Self, &mut MsgpackReader<'_>) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        let start = reader.rest;
        reader.elements = ElementCounter::new(self.budget);
        let Err(error) = add(self, reader) else {
            return Ok(());
        };
        let Some(end) = (Scan { at: 0, left: count }).end(start)? else {
            return Err(error);
        };
        reader.rest = &start[end..];
        self.items.drop_item(error)
    }

    /// Reads a time and a record, and adds the record.
    fn add(&mut self, reader: &mut MsgpackReader<'_>) -> Result<(), FormatError> {
        let time = reader.time()?;
        let mut body = None;
        let mut attributes = vec![attribute(
            TAG.to_owned(),
            Value::StringValue(self.tag.clone()),
        )];
        let values = reader.map(LEVELS)?;
        if self.body == RecordBody::Record {
            body = Some(AnyValue {
                value: Some(Value::KvlistValue(KeyValueList { values })),
            });
        } else {
            for member in values {
                match &*member.key {
                    // Fluentd uses `message`, Fluent Bit uses `log`.
                    "log" | "message" => body = member.value,
                    _ => attributes.push(member),
                }
            }
        }

        let record = LogRecord {
            time_unix_nano: time,
            observed_time_unix_nano: (self.now)(),
            body,
            attributes,
            ..LogRecord::default()
        };
        self.items.push(self.scope, &record)?;
        self.count += 1;
        Ok(())
    }
}

impl MsgpackReader<'_> {
    /// Whether the next array is Fluent Bit's `[time, metadata]` pair of a single record. If so, a
    /// map follows it and the event has more than two elements.
    fn is_time_with_metadata(&self, parts: u64) -> bool {
        let mut behind = Scan::default();
        let end = behind.end(self.rest).ok().flatten();
        let next = end.and_then(|end| head(&self.rest[end..]).ok().flatten());
        let inner = self
            .rest
            .get(1..)
            .and_then(|rest| head(rest).ok().flatten());
        let is_time = matches!(
            inner,
            Some((
                ValueHeader::Extension(0, _) | ValueHeader::Int(_) | ValueHeader::Uint(_),
                _
            ))
        );
        let is_pair = self.rest.first() == Some(&0x92);
        parts > 2 && is_pair && is_time && matches!(next, Some((ValueHeader::Map(_), _)))
    }

    /// Reads a time as Unix nanoseconds.
    fn time(&mut self) -> Result<u64, FormatError> {
        let time = match self.head()? {
            ValueHeader::Extension(0, 8) => {
                let (parts, _) = self.take(8)?.as_chunks::<4>();
                let [seconds, rest] = [parts[0], parts[1]].map(u32::from_be_bytes);
                Some(u64::from(seconds) * SECOND + u64::from(rest))
            }
            // Fluent Bit 2 pairs the time with metadata. The guard bounds the recursion.
            ValueHeader::List(2) if !matches!(self.peek()?, ValueHeader::List(_)) => {
                let time = self.time()?;
                self.value(LEVELS)?;
                Some(time)
            }
            ValueHeader::Int(time @ 0..) => Some(lenient::timestamp(time.cast_unsigned(), SECOND)),
            ValueHeader::Uint(time) => Some(lenient::timestamp(time, SECOND)),
            ValueHeader::Double(time) => lenient::float_timestamp(time),
            _ => None,
        };
        time.ok_or_else(|| {
            FormatError::new("invalid record time: expected an EventTime or a non-negative number")
        })
    }

    /// Reads a map key. Python loggers pass on integer and other scalar keys, which become strings.
    fn key(&mut self) -> Result<String, FormatError> {
        Ok(match self.value(0) {
            Ok(Some(Value::StringValue(key))) => key,
            Ok(Some(Value::IntValue(key))) => key.to_string(),
            Ok(Some(Value::DoubleValue(key))) => key.to_string(),
            Ok(Some(Value::BoolValue(key))) => key.to_string(),
            Ok(None) => "null".to_owned(),
            Ok(Some(_)) => return Err(FormatError::new("a map key must be a scalar")),
            Err(error) => return Err(error),
        })
    }

    fn map(&mut self, levels: u32) -> Result<Vec<KeyValue>, FormatError> {
        match self.head()? {
            ValueHeader::Map(length) => self.members(length, levels),
            _ => Err(FormatError::new("expected a map")),
        }
    }

    fn members(&mut self, length: u64, levels: u32) -> Result<Vec<KeyValue>, FormatError> {
        let mut members = Vec::new();
        for _ in 0..length {
            let key = self.key()?;
            let value = self.value(levels)?;
            members.push(KeyValue {
                key,
                value: Some(AnyValue { value }),
                ..KeyValue::default()
            });
        }
        Ok(members)
    }

    fn value(&mut self, levels: u32) -> Result<Option<Value>, FormatError> {
        let depth = LEVELS - levels;
        let deeper = || {
            let too_deep = || FormatError::new(format!("more than {LEVELS} levels of nesting"));
            levels.checked_sub(1).ok_or_else(too_deep)
        };
        let text = |bytes: &[u8]| Value::StringValue(String::from_utf8_lossy(bytes).into_owned());

        Ok(Some(match self.head()? {
            ValueHeader::Nil => return Ok(None),
            ValueHeader::Bool(value) => Value::BoolValue(value),
            ValueHeader::Int(number) => Value::IntValue(number),
            ValueHeader::Uint(number) => match i64::try_from(number) {
                Ok(number) => Value::IntValue(number),
                Err(_) => Value::StringValue(number.to_string()),
            },
            ValueHeader::Double(number) => Value::DoubleValue(number),
            ValueHeader::Bytes(length) => text(self.take(length)?),
            ValueHeader::Extension(_, length) => Value::BytesValue(self.take(length)?.to_vec()),
            ValueHeader::List(length) => {
                let levels = deeper()?;
                let mut values = Vec::new();
                for _ in 0..length {
                    let value = self.value(levels)?;
                    values.push(AnyValue { value });
                }
                limit_nesting(Value::ArrayValue(ArrayValue { values }), depth)
            }
            ValueHeader::Map(length) => {
                let values = self.members(length, deeper()?)?;
                limit_nesting(Value::KvlistValue(KeyValueList { values }), depth)
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{ExportLogsServiceRequest, Message as _};

    fn write_text(out: &mut Vec<u8>, text: &str) {
        out.extend([0xd9, text.len() as u8]);
        out.extend(text.as_bytes());
    }

    /// Encodes `[time, {"log": ..., "n": {"a": [1, nil]}}]` without the array header.
    fn write_record(out: &mut Vec<u8>, line: &str) {
        // 5000 seconds and 7 nanoseconds.
        out.extend([0xd7, 0, 0, 0, 0x13, 0x88, 0, 0, 0, 7]);
        out.push(0x82);
        write_text(out, "log");
        write_text(out, line);
        write_text(out, "n");
        out.push(0x81);
        write_text(out, "a");
        out.extend([0x92, 1, 0xc0]);
    }

    fn read_event(bytes: &[u8]) -> Result<(Vec<String>, Option<Vec<u8>>), FormatError> {
        let event = event(
            bytes,
            || 9,
            &Budget::default(),
            |name, bytes| match name {
                "none" => Ok(bytes.to_vec()),
                _ => Err(format!("unknown {name}")),
            },
        )?;
        let request = ExportLogsServiceRequest::decode(&*event.body).unwrap();
        let scopes = request
            .resource_logs
            .into_iter()
            .flat_map(|logs| logs.scope_logs);
        let records = scopes.flat_map(|scope| scope.log_records).map(|record| {
            let Some(Value::StringValue(body)) = record.body.unwrap().value else {
                panic!("expected a string");
            };
            let keys: Vec<&str> = record.attributes.iter().map(|found| &*found.key).collect();
            format!("{}: {body} {}", record.time_unix_nano, keys.join(","))
        });
        let records: Vec<String> = records.collect();
        assert_eq!(records.len() as u64, event.records);
        Ok((records, event.answer))
    }

    #[test]
    fn all_event_modes_are_translated() {
        let line = |line: &str| format!("5000000000007: {line} fluent.tag,n");
        let mut single = vec![0x93];
        write_text(&mut single, "tag");
        write_record(&mut single, "one");
        assert_eq!(read_event(&single).unwrap(), (vec![line("one")], None));

        let mut entries = Vec::new();
        for name in ["a", "b"] {
            entries.push(0x92);
            write_record(&mut entries, name);
        }
        let mut list = vec![0x93];
        write_text(&mut list, "tag");
        list.push(0x92);
        list.extend(&entries);
        list.push(0x81);
        write_text(&mut list, "chunk");
        write_text(&mut list, "c1");
        let expected = vec![line("a"), line("b")];
        assert_eq!(
            read_event(&list).unwrap(),
            (expected.clone(), Some(b"\x81\xa3ack\xa2c1".to_vec()))
        );

        for compressed in ["text", "none"] {
            let mut packed = vec![0x93];
            write_text(&mut packed, "tag");
            packed.extend([0xc5, 0, entries.len() as u8]);
            packed.extend(&entries);
            packed.push(0x81);
            write_text(&mut packed, "compressed");
            write_text(&mut packed, compressed);
            assert_eq!(read_event(&packed).unwrap(), (expected.clone(), None));
        }

        // Fluent Bit 2 and later pair the time with metadata.
        let mut dated = vec![0x93];
        write_text(&mut dated, "tag");
        dated.extend([0x92, 0x05, 0x80, 0x81]);
        write_text(&mut dated, "message");
        write_text(&mut dated, "x");
        assert_eq!(read_event(&dated).unwrap().0, ["5000000000: x fluent.tag"]);
    }

    #[test]
    fn element_limit_applies_per_record() {
        let mut list = vec![0x92];
        write_text(&mut list, "tag");
        list.extend([0xdc, 0x01, 0x00]);
        for _ in 0..256 {
            list.push(0x92);
            write_record(&mut list, "a");
        }
        let budget = |elements| Budget {
            elements,
            ..Budget::default()
        };
        let read = |elements| event(&list, || 9, &budget(elements), |_, _| Ok(Vec::new()));
        assert_eq!(read(20).unwrap().records, 256);
        assert!(read(5).is_err());
    }

    #[test]
    fn event_end_is_found_incrementally() {
        let mut event = vec![0x93];
        write_text(&mut event, "tag");
        write_record(&mut event, "one");
        let mut scan = Scan::default();
        for length in 0..event.len() {
            assert_eq!(scan.end(&event[..length]).unwrap(), None, "{length}");
            assert!(read_event(&event[..length]).is_err());
        }
        let end = event.len();
        event.push(0xc0);
        assert_eq!(scan.end(&event).unwrap(), Some(end));
        assert!(Scan::default().end(&[0x91, 0xc1]).is_err());
    }

    #[test]
    fn all_number_widths_are_read() {
        for (bytes, expected) in [
            (&[0x7f][..], ValueHeader::Int(127)),
            (&[0xff], ValueHeader::Int(-1)),
            (&[0xd0, 0x80], ValueHeader::Int(-128)),
            (&[0xd1, 0xff, 0xfe], ValueHeader::Int(-2)),
            (
                &[0xd3, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfd],
                ValueHeader::Int(-3),
            ),
            (&[0xcd, 1, 0], ValueHeader::Uint(256)),
            (&[0xca, 0x3f, 0xc0, 0, 0], ValueHeader::Double(1.5)),
            (&[0xdc, 0, 3], ValueHeader::List(3)),
            (&[0xdf, 0, 0, 0, 4], ValueHeader::Map(4)),
            (&[0xc7, 8, 0], ValueHeader::Extension(0, 8)),
        ] {
            assert_eq!(head(bytes).unwrap(), Some((expected, bytes.len())));
        }
    }

    #[test]
    fn nil_heartbeats_and_options_are_accepted() {
        assert_eq!(read_event(b"\xc0").unwrap(), (Vec::new(), None));
        let (records, _) = read_event(b"\x94\xa1t\x05\x81\xa3log\xa1x\xc0").unwrap();
        assert_eq!(records, ["5000000000: x fluent.tag"]);
    }

    #[test]
    fn millisecond_times_and_integer_keys_are_accepted() {
        let time = 1_767_225_600_123_u64.to_be_bytes();
        let bytes = [
            &b"\x93\xa1t\xcf"[..],
            &time,
            b"\x82\xa3log\xa1x\x07\x81\x01\x02",
        ]
        .concat();
        assert_eq!(
            read_event(&bytes).unwrap().0,
            ["1767225600123000000: x fluent.tag,7"]
        );
    }

    #[test]
    fn invalid_records_are_skipped_and_counted() {
        let valid = b"\x92\x01\x81\xa3log\xa1x";
        let bytes = [
            &b"\x92\xa1t\x95"[..],
            valid,
            b"\x92\xff\x80",
            b"\x92\x01\x91\x01",
            b"\x07",
            valid,
        ]
        .concat();
        let event = event(&bytes, || 9, &Budget::default(), |_, _| Ok(Vec::new())).unwrap();
        assert_eq!((event.records, event.dropped), (2, 3));
        assert!(
            event
                .reason
                .unwrap()
                .to_string()
                .contains("invalid record time")
        );
    }

    #[test]
    fn repeated_tag_counts_against_the_memory_limit() {
        let mut bytes = vec![0x92];
        write_text(&mut bytes, &"t".repeat(250));
        bytes.extend([0xdc, 0x04, 0x00]);
        bytes.extend(b"\x92\x01\x80".repeat(1024));
        let read = |heap| {
            event(
                &bytes,
                || 9,
                &Budget {
                    heap,
                    ..Budget::default()
                },
                |_, _| Ok(Vec::new()),
            )
        };
        assert!(read(64 << 10).unwrap_err().is_memory_limit());
        assert_eq!(read(1 << 20).unwrap().records, 1024);
    }
}

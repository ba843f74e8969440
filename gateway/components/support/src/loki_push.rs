//! Parses Loki push requests: protobuf, and JSON in the current and the legacy format.
//!
//! Loki rejects a whole request if one stream has invalid labels, and by then that request contains
//! other clients' entries. Such streams are therefore refused here, as in Alloy.

use std::{borrow::Cow, fmt};

use engine::batch::{Labels, LokiEntry, LokiStream};
use engine::graph::ComponentError;
use serde::{
    Deserialize, Deserializer,
    de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::labels;

/// Memory per entry, without its strings.
pub const ENTRY_BYTES: u64 = std::mem::size_of::<LokiEntry>() as u64;

/// Memory per name-value pair, without its strings.
pub const PAIR_BYTES: u64 = 48;

/// Maximum memory per JSON array or object, without its strings.
const JSON_BYTES: u64 = 128;

/// The body of a push request is not valid JSON.
#[derive(Debug, thiserror::Error)]
#[error("the request is not valid Loki push JSON: {0}")]
pub struct JsonError(#[source] serde_json::Error);

/// The contents of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DecodedPush {
    pub streams: Vec<LokiStream>,
    /// The first reason for which a stream was refused.
    pub fault: Option<String>,
    /// The number of entries in refused streams.
    pub refused: u64,
    /// The number of entries that could not be parsed.
    pub malformed: u64,
    /// The number of entries dropped by relabeling.
    pub dropped: u64,
}

/// Returns the memory, in bytes, that the streams of a protobuf request need.
///
/// # Errors
/// If it is not a valid push request.
pub fn weigh_protobuf(body: &[u8]) -> Result<u64, ComponentError> {
    let counts = protos::loki::check(body)?;
    let labels = protos::loki::streams(body).flat_map(|stream| stream.labels());
    let labels = labels.filter(|byte| **byte == b'=').count() as u64;
    let pairs = counts.pairs + counts.streams + labels;
    let overhead = counts.entries * ENTRY_BYTES + pairs * PAIR_BYTES;
    // A vector grows by doubling.
    Ok(body.len() as u64 + 2 * overhead)
}

/// Returns the maximum memory, in bytes, that the streams of a JSON request need.
pub fn weigh_json(body: &[u8]) -> u64 {
    let mut weight = body.len() as u64;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in body {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_string,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            // `n` starts a null, which takes the space of an entry in a list of values.
            b'[' | b'{' | b'n' => weight += JSON_BYTES,
            b',' => weight += 2 * size_of::<&RawValue>() as u64,
            b':' => weight += 2 * PAIR_BYTES,
            _ => {}
        }
    }
    weight
}

/// Returns the maximum memory, in bytes, for the entries of a plain text request.
pub fn weigh_raw(body: &[u8]) -> u64 {
    let lines = body.split(|byte| *byte == b'\n');
    let lines = lines.filter(|line| !line.is_empty()).count() as u64;
    // Invalid UTF-8 is copied first, with three bytes for each invalid one.
    let copies = if str::from_utf8(body).is_ok() { 1 } else { 6 };
    // A vector grows by doubling.
    body.len() as u64 * copies + lines * 2 * ENTRY_BYTES
}

/// Converts bytes to a string, replacing invalid UTF-8 so that one bad byte does not lose a line.
pub fn text(bytes: &[u8]) -> String {
    // Strict validation is much faster than the lossy conversion, and nearly all input is valid.
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// Parses a protobuf request that [`weigh_protobuf`] has validated.
pub fn read_protobuf(body: &[u8]) -> DecodedPush {
    let mut push = DecodedPush::default();
    for stream in protos::loki::streams(body) {
        let entries = stream.entries().map(|entry| {
            let mut metadata = Vec::new();
            let (timestamp_nanoseconds, line) =
                entry.read(|name, value| metadata.push((text(name), text(value))));
            LokiEntry {
                timestamp_nanoseconds,
                line: text(line),
                metadata,
            }
        });
        let labels = String::from_utf8_lossy(stream.labels());
        let labels = labels::read(&labels).map_err(|error| error.to_string());
        push.add(labels, entries.collect());
    }
    push
}

/// Parses a JSON request.
///
/// # Errors
/// If it is not a valid push request.
pub fn read_json(body: &[u8]) -> Result<DecodedPush, JsonError> {
    let text = protos::lenient::repair_json(body);
    let request: JsonPushRequest<JsonStream> = match serde_json::from_str(&text) {
        Ok(request) => request,
        Err(error) => return read_valid_entries(&text, JsonError(error)),
    };
    let mut push = DecodedPush::default();
    for stream in request.streams.unwrap_or_default() {
        let labels = match stream.labels {
            Some(text) => labels::read(&text).map_err(|error| error.to_string()),
            None => stream.stream.unwrap_or_default().labels(),
        };
        let new = stream.values.unwrap_or_default().into_iter().flatten();
        let old = stream.entries.unwrap_or_default().into_iter();
        let entries = new.map(|value| value.0).chain(old.map(|value| value.0));
        push.add(labels, entries.collect());
    }
    Ok(push)
}

/// Parses each entry of a request that failed with `error` on its own, which is slower. Returns `error`
/// if no entry is valid.
fn read_valid_entries(text: &str, error: JsonError) -> Result<DecodedPush, JsonError> {
    fn parse<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Option<T> {
        serde_json::from_str(value.get()).ok()
    }
    let Ok(request) = serde_json::from_str::<JsonPushRequest<&RawValue>>(text) else {
        return Err(error);
    };

    let mut push = DecodedPush {
        fault: Some(format!("invalid entries were skipped: {}", error.0)),
        ..DecodedPush::default()
    };
    for stream in request.streams.unwrap_or_default() {
        let Some(stream) = parse::<UnparsedStream<'_>>(stream) else {
            push.malformed += 1;
            continue;
        };
        let labels = match (stream.labels, stream.stream) {
            (Some(text), _) => parse::<String>(text).and_then(|text| labels::read(&text).ok()),
            (_, Some(pairs)) => parse::<JsonLabels>(pairs).and_then(|pairs| pairs.labels().ok()),
            _ => Some(Labels::default()),
        };

        let new = stream.values.into_iter().flatten().flatten();
        let new = new.map(|value| Some(parse::<JsonEntry>(value)?.0));
        let old = stream.entries.into_iter().flatten();
        let old = old.map(|value| Some(parse::<LegacyEntry>(value)?.0));
        let mut entries = Vec::new();
        for entry in new.chain(old) {
            push.malformed += u64::from(entry.is_none());
            entries.extend(entry);
        }
        match labels {
            Some(_) if entries.is_empty() => {}
            Some(labels) => push.add(Ok(labels), entries),
            None => push.refused += entries.len() as u64,
        }
    }

    if push.streams.is_empty() {
        Err(error)
    } else {
        Ok(push)
    }
}

impl DecodedPush {
    fn add(&mut self, labels: Result<Labels, String>, entries: Vec<LokiEntry>) {
        let labels = labels.and_then(|labels| {
            for (name, _) in labels.iter() {
                check_name(name)?;
            }
            Ok(labels)
        });
        match labels {
            Ok(labels) => self.streams.push(LokiStream { labels, entries }),
            Err(fault) => self.refuse(entries.len(), fault),
        }
    }

    /// Records a refused stream with this many entries.
    pub fn refuse(&mut self, lines: usize, fault: impl Into<String>) {
        self.refused += lines as u64;
        self.fault.get_or_insert_with(|| fault.into());
    }
}

/// Checks that a label name is valid in every Loki version.
fn check_name(name: &str) -> Result<(), String> {
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    let is_good = name.bytes().next().is_some_and(is_letter)
        && name
            .bytes()
            .all(|byte| is_letter(byte) || byte.is_ascii_digit());
    if is_good {
        Ok(())
    } else {
        Err(format!(
            "invalid label name {name:?}: only letters, digits and underscores are allowed, \
             and it must not start with a digit"
        ))
    }
}

#[derive(Deserialize)]
struct JsonPushRequest<S> {
    #[serde(alias = "Streams")]
    streams: Option<Vec<S>>,
}

/// A [`JsonStream`] whose labels and entries may be invalid.
#[derive(Deserialize)]
struct UnparsedStream<'a> {
    #[serde(borrow)]
    stream: Option<&'a RawValue>,
    values: Option<Vec<Option<&'a RawValue>>>,
    labels: Option<&'a RawValue>,
    entries: Option<Vec<&'a RawValue>>,
}

#[derive(Deserialize)]
struct JsonStream {
    stream: Option<JsonLabels>,
    values: Option<Vec<Option<JsonEntry>>>,
    /// The legacy form of `stream`.
    labels: Option<String>,
    /// The legacy form of `values`.
    entries: Option<Vec<LegacyEntry>>,
}

/// Labels with values of any JSON type. Some clients send numbers, and Loki uses their JSON text.
#[derive(Default)]
struct JsonLabels(Vec<(String, String)>);

impl JsonLabels {
    fn labels(self) -> Result<Labels, String> {
        for (name, _) in &self.0 {
            check_name(name)?;
        }
        let pairs = self.0.into_iter().filter(|(_, value)| !value.is_empty());
        Ok(pairs.collect())
    }
}

impl<'de> Deserialize<'de> for JsonLabels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_map(PairsVisitor(raw_text))
            .map(Self)
    }
}

/// Returns a string's content, or the JSON text of any other value.
fn raw_text(value: &RawValue) -> Result<String, serde_json::Error> {
    match value.get() {
        string if string.starts_with('"') => serde_json::from_str(string),
        other => Ok(other.to_owned()),
    }
}

/// Parses a value that must be a string.
fn parse_string(value: &RawValue) -> Result<String, serde_json::Error> {
    serde_json::from_str(value.get())
}

/// Deserializes an object into pairs, and converts the values with the given function.
struct PairsVisitor(fn(&RawValue) -> Result<String, serde_json::Error>);

impl<'de> Visitor<'de> for PairsVisitor {
    type Value = Vec<(String, String)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with names and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut pairs = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let value = (self.0)(value).map_err(A::Error::custom)?;
            pairs.push((name, value));
        }
        Ok(pairs)
    }
}

#[derive(Deserialize)]
struct JsonMetadata(#[serde(deserialize_with = "metadata")] Vec<(String, String)>);

fn metadata<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(String, String)>, D::Error> {
    from.deserialize_map(PairsVisitor(parse_string))
}

/// `["<nanoseconds>", "<line>", {"<name>": "<value>"}]`
struct JsonEntry(LokiEntry);

impl<'de> Deserialize<'de> for JsonEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct EntryParts;
        impl<'de> Visitor<'de> for EntryParts {
            type Value = LokiEntry;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("[\"<nanoseconds since 1970>\", \"<line>\", {<metadata>}]")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<LokiEntry, A::Error> {
                let time: Cow<'de, str> = parts
                    .next_element()?
                    .ok_or_else(|| A::Error::invalid_length(0, &self))?;
                let line: String = parts.next_element()?.unwrap_or_default();
                let metadata: Option<JsonMetadata> = parts.next_element()?;
                while parts.next_element::<IgnoredAny>()?.is_some() {}
                let timestamp_nanoseconds = time.parse().map_err(|_| {
                    A::Error::custom(format!(
                        "timestamp {time:?} is not a number of Unix nanoseconds"
                    ))
                })?;
                Ok(LokiEntry {
                    timestamp_nanoseconds,
                    line,
                    metadata: metadata.map(|pairs| pairs.0).unwrap_or_default(),
                })
            }
        }
        deserializer.deserialize_seq(EntryParts).map(Self)
    }
}

/// `{"ts": "<RFC 3339>", "line": "<line>"}`
struct LegacyEntry(LokiEntry);

impl<'de> Deserialize<'de> for LegacyEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct LegacyEntryFields {
            #[serde(alias = "timestamp")]
            ts: String,
            #[serde(default)]
            line: String,
        }
        let LegacyEntryFields { ts, line } = LegacyEntryFields::deserialize(deserializer)?;
        let timestamp_nanoseconds = crate::time::parse_rfc3339(&ts).ok_or_else(|| {
            D::Error::custom(format!("timestamp {ts:?} is not in RFC 3339 format"))
        })?;
        Ok(Self(LokiEntry {
            timestamp_nanoseconds,
            line,
            metadata: Vec::new(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A timestamp, a line, and structured metadata.
    type Shown<'a> = (i64, &'a str, &'a [(&'a str, &'a str)]);

    fn log_stream(labels: &[(&str, &str)], lines: &[Shown<'_>]) -> LokiStream {
        let owned = |pairs: &[(&str, &str)]| {
            let pairs = pairs.iter();
            pairs
                .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()))
                .collect()
        };
        LokiStream {
            labels: labels.iter().copied().collect(),
            entries: lines
                .iter()
                .map(|(time, line, metadata)| LokiEntry {
                    timestamp_nanoseconds: *time,
                    line: (*line).to_owned(),
                    metadata: owned(metadata),
                })
                .collect(),
        }
    }

    #[test]
    fn current_and_legacy_json_are_parsed() {
        let new = r#"{"streams": [{"stream": {"job": "a", "none": ""}, "other": [1],
            "values": [["7", "one\n"], ["8", "two", {"trace": "x\"y"}]]}]}"#;
        let expected = log_stream(
            &[("job", "a")],
            &[(7, "one\n", &[]), (8, "two", &[("trace", "x\"y")])],
        );
        assert_eq!(read_json(new.as_bytes()).unwrap().streams, [expected]);
        let old = r#"{"streams": [{"labels": "{job=\"a\"}",
            "entries": [{"ts": "1970-01-01T00:00:01.5Z", "line": "x"}]}]}"#;
        let expected = log_stream(&[("job", "a")], &[(1_500_000_000, "x", &[])]);
        assert_eq!(read_json(old.as_bytes()).unwrap().streams, [expected]);
        let empty = read_json(br#"{"streams": [{"stream": {}, "values": null}]}"#);
        assert_eq!(empty.unwrap().streams, [LokiStream::default()]);
    }

    #[test]
    fn invalid_json_is_reported() {
        for (body, words) in [
            ("[]x", "not valid Loki push JSON"),
            (r#"{"streams": 1}"#, "expected a sequence"),
            (r#"{"streams": [{"values": [[1, "x"]]}]}"#, "expected"),
            (
                r#"{"streams": [{"values": [["x", "y"]]}]}"#,
                "not a number of Unix nanoseconds",
            ),
            (r#"{"streams": [{"values": [[]]}]}"#, "invalid length"),
            (r#"{"streams": [{"stream": [1]}]}"#, "an object with names"),
            (
                r#"{"streams": [{"values": [["1", "x", {"a": 1}]]}]}"#,
                "expected a string",
            ),
        ] {
            let error = read_json(body.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(words), "{body}: {error}");
        }
    }

    /// pino sends its level as a number, and Go clients write `null` for empty values.
    #[test]
    fn json_is_as_lenient_as_loki() {
        let body = r#"{"streams": [{"stream": {"level": 30, "ok": true, "big": 12345678901234567890,
            "share": 1.50, "none": null, "list": [1, "a"], "text": "a\"b"}, "values": [null, ["7"]]}]}"#;
        let expected = log_stream(
            &[
                ("level", "30"),
                ("ok", "true"),
                ("big", "12345678901234567890"),
                ("share", "1.50"),
                ("none", "null"),
                ("list", r#"[1, "a"]"#),
                ("text", "a\"b"),
            ],
            &[(7, "", &[])],
        );
        assert_eq!(read_json(body.as_bytes()).unwrap().streams, [expected]);
        for empty in ["{}", r#"{"streams": null}"#] {
            assert_eq!(read_json(empty.as_bytes()).unwrap(), DecodedPush::default());
        }
    }

    #[test]
    fn streams_with_invalid_label_names_are_refused() {
        for stream in [
            r#""stream": {"app.name": "a"}"#,
            r#""stream": {"app.name": ""}"#,
            r#""stream": {"": "a"}"#,
            r#""stream": {"1a": "a"}"#,
            r#""stream": {"größe": "a"}"#,
            r#""labels": "{app.name=\"a\"}""#,
            r#""labels": "{\"app.name\"=\"a\"}""#,
            r#""labels": "{a:b=\"a\"}""#,
        ] {
            let body = format!(
                r#"{{"streams": [{{{stream}, "values": [["1", "x"], ["2", "y"]]}},
                    {{"stream": {{"_a1": "b"}}, "values": [["3", "z"]]}}]}}"#
            );
            let push = read_json(body.as_bytes()).unwrap();
            assert_eq!((push.streams.len(), push.refused), (1, 2), "{stream}");
            assert!(push.fault.is_some());
        }
    }

    #[test]
    fn protobuf_is_read_and_weighed() {
        let mut writer = protos::loki::Writer::default();
        writer.entry(7, "one", [("trace", "x")].into_iter());
        writer.end_stream(r#"{job="a"}"#);
        writer.entry(8, "two", std::iter::empty());
        writer.end_stream("{bad");
        let (body, _) = writer.finish();
        assert!(weigh_protobuf(&body).unwrap() > 2 * ENTRY_BYTES);
        let push = read_protobuf(&body);
        let expected = log_stream(&[("job", "a")], &[(7, "one", &[("trace", "x")])]);
        assert_eq!(
            (push.streams.as_slice(), push.refused),
            (&[expected][..], 1)
        );
        assert!(push.fault.unwrap().contains("expected ="));
        assert!(weigh_protobuf(&body[..9]).is_err());
        assert_eq!(weigh_json(b"{[[]]}"), 6 + 3 * JSON_BYTES);
        assert_eq!(
            weigh_json(br#"{"[\":":null}"#),
            13 + 2 * JSON_BYTES + 2 * PAIR_BYTES
        );
        assert_eq!(weigh_raw(b"1\n\n2\n3"), 6 + 6 * ENTRY_BYTES);
    }

    #[test]
    fn invalid_utf8_is_replaced() {
        assert_eq!(text(b"a\xffb"), "a\u{fffd}b");
        let push = read_json(b"{\"streams\":[{\"values\":[[\"1\",\"a\xffb\"]]}]}").unwrap();
        assert_eq!(push.streams[0].entries[0].line, "a\u{fffd}b");
    }

    #[test]
    fn each_label_of_a_protobuf_stream_is_charged() {
        let labels: Vec<_> = (0..1000).map(|name| format!("l{name}=\"v\"")).collect();
        let mut stream = Vec::new();
        protos::write::bytes(
            &mut stream,
            1,
            format!("{{{}}}", labels.join(",")).as_bytes(),
        );
        let mut body = Vec::new();
        protos::write::bytes(&mut body, 1, &stream);

        let held = read_protobuf(&body).streams[0].labels.memory_size();
        assert!(weigh_protobuf(&body).unwrap() > held as u64);
    }
}

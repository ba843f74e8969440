//! The `container` operator, which parses Docker's JSON logs and the Container Runtime Interface
//! (CRI) format.

use std::borrow::Cow;

use crate::{EntryError, EntryField, FILE_PATH, LogEntry, SharedMap, Value, field::find_field};

/// The attribute that holds the output stream, `stdout` or `stderr`.
pub(crate) const STREAM: &str = "log.iostream";

/// The size of every part of a long Docker line but the last.
const DOCKER_PART_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContainerFormat {
    Docker,
    /// The format of containerd and CRI-O.
    Cri,
}

/// A parsed container log line.
#[derive(Debug, PartialEq)]
struct ContainerLine<'t> {
    time: Cow<'t, str>,
    stream: Cow<'static, str>,
    tag: Option<Cow<'static, str>>,
    text: String,
    /// Whether the runtime split the line after this part.
    is_partial: bool,
    /// Any other fields in Docker's JSON.
    others: Vec<(String, Value)>,
}

/// The maps that were derived for earlier lines of a file, so that later lines can share them.
#[derive(Debug, Default)]
pub(crate) struct ContainerCache {
    attributes: Vec<CachedAttributes>,
    resource: Option<CachedResource>,
    /// The latest time without its fraction, as text and in Unix nanoseconds.
    second: Option<([u8; 19], i64)>,
}

#[derive(Debug)]
struct CachedAttributes {
    input: SharedMap,
    stream: String,
    tag: Option<String>,
    output: SharedMap,
}

#[derive(Debug)]
struct CachedResource {
    input: SharedMap,
    path: String,
    output: SharedMap,
}

pub(crate) struct ContainerParser {
    pub(crate) format: Option<ContainerFormat>,
    pub(crate) from: EntryField,
    /// Whether to derive Kubernetes metadata from the file path.
    pub(crate) adds_metadata: bool,
}

impl ContainerParser {
    pub(crate) fn parse(
        &self,
        entry: &mut LogEntry,
        cache: &mut ContainerCache,
    ) -> Result<(), EntryError> {
        let value = self.from.get(entry);
        let value = value.ok_or_else(|| EntryError::MissingInput(self.from.clone()))?;
        let text = value.as_str().ok_or_else(|| {
            EntryError::invalid(format!("{value} cannot be parsed as container logs"))
        })?;
        let is_docker = match self.format {
            Some(format) => format == ContainerFormat::Docker,
            None => text.starts_with('{'),
        };
        let ContainerLine {
            time: time_text,
            stream,
            tag,
            text,
            is_partial,
            others,
        } = if is_docker {
            parse_docker(text)?
        } else {
            parse_cri(text).ok_or_else(|| {
                EntryError::invalid("regex pattern does not match: not a container log line")
            })?
        };

        let timestamp = cache.parse_time(&time_text)?;
        drop(time_text);

        entry.timestamp = Some(timestamp);
        entry.is_partial = Some(is_partial);
        cache.add_stream_and_tag(&mut entry.attributes, &stream, tag.as_deref());
        for (name, value) in others {
            entry.set_attribute(&name, value);
        }
        entry.body = text.into();

        if self.adds_metadata {
            cache.add_metadata(entry)
        } else {
            Ok(())
        }
    }
}

impl ContainerCache {
    /// Full and partial lines on two streams.
    const ATTRIBUTE_SETS_MAX: usize = 4;

    /// Parses only the fraction of a time in the same second as the previous one.
    fn parse_time(&mut self, text: &str) -> Result<i64, EntryError> {
        let Some((second, fraction)) = split_fraction(text) else {
            return parse_time(text);
        };
        if let Some((cached, start)) = self.second
            && cached == second
            && let Some(time) = start.checked_add(fraction)
        {
            return Ok(time);
        }

        let time = parse_time(text)?;
        self.second = time.checked_sub(fraction).map(|start| (second, start));
        Ok(time)
    }

    fn add_stream_and_tag(&mut self, attributes: &mut SharedMap, stream: &str, tag: Option<&str>) {
        let cached = self.attributes.iter().find(|cached| {
            cached.input.is_clone_of(attributes)
                && cached.stream == stream
                && cached.tag.as_deref() == tag
        });
        if let Some(cached) = cached {
            attributes.clone_from(&cached.output);
            return;
        }

        // No later line can have a map that only this entry owns.
        let input = attributes.is_shared().then(|| attributes.clone());
        attributes[STREAM] = stream.into();
        if let Some(tag) = tag {
            attributes["logtag"] = tag.into();
        }

        if let Some(input) = input {
            let cached = CachedAttributes {
                input,
                stream: stream.to_owned(),
                tag: tag.map(str::to_owned),
                output: attributes.clone(),
            };
            self.attributes.truncate(Self::ATTRIBUTE_SETS_MAX - 1);
            self.attributes.insert(0, cached);
        }
    }

    /// Adds the metadata in the kubelet's log path,
    /// `/var/log/pods/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`.
    fn add_metadata(&mut self, entry: &mut LogEntry) -> Result<(), EntryError> {
        let path = find_field(&entry.attributes, FILE_PATH).and_then(Value::as_str);
        let path = path.or(entry.path.as_deref()).unwrap_or_default();
        if let Some(cached) = &self.resource
            && cached.input.is_clone_of(&entry.resource)
            && cached.path == path
        {
            entry.resource.clone_from(&cached.output);
            return Ok(());
        }

        let fields = parse_path_metadata(path).ok_or_else(|| {
            EntryError::invalid(format!("failed to detect a valid log path: {path:?}"))
        })?;
        let fields = fields.map(|(name, value)| (name.to_owned(), Value::from(value)));
        let input = entry.resource.is_shared().then(|| entry.resource.clone());
        entry.resource.insert_all(fields.into_iter());

        self.resource = input.map(|input| CachedResource {
            input,
            path: path.to_owned(),
            output: entry.resource.clone(),
        });
        Ok(())
    }
}

/// Avoids an allocation for the usual streams and tags.
fn intern(text: &str) -> Cow<'static, str> {
    let known = ["stdout", "stderr", "F", "P"]
        .into_iter()
        .find(|known| *known == text);
    known.map_or_else(|| text.to_owned().into(), Cow::Borrowed)
}

/// Parses an RFC 3339 time into Unix nanoseconds.
fn parse_time(text: &str) -> Result<i64, EntryError> {
    let time: Result<jiff::Timestamp, _> = text.parse();
    let time = time.map_err(|_| EntryError::invalid(format!("failed to parse time: {text:?}")))?;
    i64::try_from(time.as_nanosecond())
        .map_err(|_| EntryError::invalid(format!("the time {text:?} is out of range")))
}

/// Splits `2024-04-13T07:59:37.5Z` into the text before the fraction, and the nanoseconds.
fn split_fraction(text: &str) -> Option<([u8; 19], i64)> {
    let (second, rest) = text.as_bytes().split_first_chunk::<19>()?;
    let digits = rest.strip_prefix(b".")?.strip_suffix(b"Z")?;
    if !(1..=9).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }

    let fraction = digits
        .iter()
        .fold(0i64, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    Some((*second, fraction * 10i64.pow(9 - digits.len() as u32)))
}

/// Faster than `split_once` for short words.
fn split_word(text: &str) -> Option<(&str, &str)> {
    let end = text.bytes().position(|byte| byte == b' ')?;
    Some((&text[..end], &text[end + 1..]))
}

/// `2024-04-13T07:59:37.5Z stdout F text`
fn parse_cri(text: &str) -> Option<ContainerLine<'_>> {
    let (time, rest) = split_word(text)?;
    let (stream, rest) = split_word(rest)?;
    let (tag, text) = split_word(rest).unwrap_or((rest, ""));
    matches!(stream, "stdout" | "stderr").then(|| ContainerLine {
        // More tags may follow, separated by colons.
        is_partial: tag == "P" || tag.starts_with("P:"),
        time: time.into(),
        stream: intern(stream),
        tag: Some(intern(tag)),
        text: text.to_owned(),
        others: Vec::new(),
    })
}

/// `{"log": "text\n", "stream": "stdout", "time": "2024-04-13T07:59:37.5Z"}`
fn parse_docker(text: &str) -> Result<ContainerLine<'_>, EntryError> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct DefaultFields<'t> {
        log: String,
        stream: &'t str,
        time: &'t str,
    }

    match serde_json::from_str::<DefaultFields<'_>>(text) {
        // Serde also reads a struct from an array.
        Ok(fields) if text.starts_with('{') => Ok(ContainerLine {
            time: fields.time.into(),
            stream: intern(fields.stream),
            tag: None,
            is_partial: is_docker_part(&fields.log),
            text: fields.log,
            others: Vec::new(),
        }),
        _ => docker_with_any_fields(text),
    }
}

/// Docker does not mark partial lines. A shorter text without a newline is a container's last output.
fn is_docker_part(text: &str) -> bool {
    text.len() >= DOCKER_PART_BYTES && !text.ends_with('\n')
}

fn docker_with_any_fields(text: &str) -> Result<ContainerLine<'_>, EntryError> {
    let fields: Value = crate::parse_json(text).map_err(EntryError::DockerLine)?;
    let Value::Object(mut fields) = fields else {
        return Err(EntryError::invalid(
            "a Docker log line must be a JSON object",
        ));
    };
    let mut field = |name: &str| match fields.shift_remove(name) {
        Some(Value::String(text)) => Ok(text),
        _ => Err(EntryError::invalid(format!(
            "the Docker log line has no string field {name}"
        ))),
    };
    let text = field("log")?;
    let stream = field("stream")?;
    let time = field("time")?;
    // The trailing newline stays, as in the Collector: recombine operators use it to find the end of a record.
    Ok(ContainerLine {
        is_partial: is_docker_part(&text),
        time: time.into(),
        stream: stream.into(),
        tag: None,
        text,
        others: fields.into_iter().collect(),
    })
}

fn parse_path_metadata(path: &str) -> Option<[(&'static str, &str); 5]> {
    let mut parts = path.rsplit(['/', '\\']);
    let file = parts.next()?;
    let container = parts.next()?;
    let pod = parts.next()?;
    parts.next()?;
    // A rotated file has a date suffix.
    let (restarts, rest) = file.split_once(".log")?;
    let is_date = |date: &str| {
        let is_known = |byte: u8| byte.is_ascii_digit() || byte == b'-';
        date.bytes().all(is_known)
    };
    let is_file = !restarts.is_empty()
        && restarts.bytes().all(|digit| digit.is_ascii_digit())
        && (rest.is_empty() || rest.strip_prefix('.').is_some_and(is_date));
    let mut names = pod.split('_');
    let namespace = names.next()?;
    let name = names.next()?;
    let uid = names.next()?;
    let is_uid = uid
        .bytes()
        .all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let are_names = [namespace, name, uid, container]
        .iter()
        .all(|name| !name.is_empty());
    (is_file && is_uid && are_names && names.next().is_none()).then_some([
        ("k8s.container.name", container),
        ("k8s.namespace.name", namespace),
        ("k8s.pod.name", name),
        ("k8s.container.restart_count", restarts),
        ("k8s.pod.uid", uid),
    ])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn cached_times_equal_parsed_ones(
            times in prop::collection::vec(r"(1969|2026)-01-01T00:00:(59|60|61)\.[0-9]{0,10}(Z|\+01:00)", 20),
        ) {
            let mut cache = ContainerCache::default();
            for time in times {
                prop_assert_eq!(cache.parse_time(&time).ok(), parse_time(&time).ok());
            }
        }

        #[test]
        fn default_docker_fields_equal_the_general_path(
            log in r#""(a|é|\\n|\\ud83d){0,3}"|null"#,
            stream in r"stdout|stderr|other|\\t",
            extra in r#"||,"(log|attrs)":"x""#,
        ) {
            let line = format!(r#"{{"log":{log},"stream":"{stream}","time":"t"{extra}}}"#);
            prop_assert_eq!(parse_docker(&line).ok(), docker_with_any_fields(&line).ok());
        }
    }
}

//! The `container` operator, which parses Docker's JSON logs and the Container Runtime Interface
//! (CRI) format.

use crate::{EntryError, EntryField, FILE_PATH, LogEntry, Value};

/// The attribute that holds the output stream, `stdout` or `stderr`.
pub(crate) const STREAM: &str = "log.iostream";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContainerFormat {
    Docker,
    /// The format of containerd and CRI-O.
    Cri,
}

/// A parsed container log line.
struct ContainerLine {
    time: String,
    stream: String,
    tag: Option<String>,
    text: String,
    /// Whether the runtime split the line after this part. Docker does not mark partial lines.
    goes_on: Option<bool>,
    /// Any other fields in Docker's JSON.
    others: Vec<(String, Value)>,
}

pub(crate) struct ContainerParser {
    pub(crate) format: Option<ContainerFormat>,
    pub(crate) from: EntryField,
    /// Whether to derive Kubernetes metadata from the file path.
    pub(crate) adds_metadata: bool,
}

impl ContainerParser {
    pub(crate) fn parse(&self, entry: &mut LogEntry) -> Result<(), EntryError> {
        let value = self.from.get(entry);
        let value = value.ok_or_else(|| EntryError::MissingInput(self.from.clone()))?;
        let text = value.as_str().ok_or_else(|| {
            EntryError::invalid(format!("{value} cannot be parsed as container logs"))
        })?;
        let is_docker = match self.format {
            Some(format) => format == ContainerFormat::Docker,
            None => text.starts_with('{'),
        };
        let line = if is_docker {
            docker(text)?
        } else {
            cri(text).ok_or_else(|| {
                EntryError::invalid("regex pattern does not match: not a container log line")
            })?
        };
        entry.timestamp = Some(time(&line.time)?);
        entry.goes_on = line.goes_on;
        let attributes = [(STREAM, Some(line.stream)), ("logtag", line.tag)];
        for (name, value) in attributes {
            if let Some(value) = value {
                entry.set_attribute(name, value);
            }
        }
        for (name, value) in line.others {
            entry.set_attribute(&name, value);
        }
        entry.body = line.text.into();
        if self.adds_metadata {
            add_metadata(entry)
        } else {
            Ok(())
        }
    }
}

/// Parses an RFC 3339 time into Unix nanoseconds.
fn time(text: &str) -> Result<i64, EntryError> {
    let time: Result<jiff::Timestamp, _> = text.parse();
    let time = time.map_err(|_| EntryError::invalid(format!("failed to parse time: {text:?}")))?;
    i64::try_from(time.as_nanosecond())
        .map_err(|_| EntryError::invalid(format!("the time {text:?} is out of range")))
}

/// `2024-04-13T07:59:37.5Z stdout F text`
fn cri(text: &str) -> Option<ContainerLine> {
    let (time, rest) = text.split_once(' ')?;
    let (stream, rest) = rest.split_once(' ')?;
    let (tag, text) = rest.split_once(' ').unwrap_or((rest, ""));
    matches!(stream, "stdout" | "stderr").then(|| ContainerLine {
        // More tags may follow, separated by colons.
        goes_on: Some(tag.split(':').next() == Some("P")),
        time: time.to_owned(),
        stream: stream.to_owned(),
        tag: Some(tag.to_owned()),
        text: text.to_owned(),
        others: Vec::new(),
    })
}

/// `{"log": "text\n", "stream": "stdout", "time": "2024-04-13T07:59:37.5Z"}`
fn docker(text: &str) -> Result<ContainerLine, EntryError> {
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
    let (text, stream, time) = (field("log")?, field("stream")?, field("time")?);
    // The trailing newline stays, as in the Collector: recombine operators use it to find the end of a record.
    Ok(ContainerLine {
        goes_on: None,
        time,
        stream,
        tag: None,
        text,
        others: fields.into_iter().collect(),
    })
}

/// Adds the metadata in the kubelet's log path,
/// `/var/log/pods/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log`.
fn add_metadata(entry: &mut LogEntry) -> Result<(), EntryError> {
    let path = entry.attributes.get(FILE_PATH).and_then(Value::as_str);
    let path = path.or(entry.path.as_deref()).unwrap_or_default();
    let found = metadata(path).ok_or_else(|| {
        EntryError::invalid(format!("failed to detect a valid log path: {path:?}"))
    })?;
    let found = found.map(|(name, value)| (name, value.to_owned()));
    if let Value::Object(resource) = &mut entry.resource {
        for (name, value) in found {
            resource.insert(name.to_owned(), value.into());
        }
    }
    Ok(())
}

fn metadata(path: &str) -> Option<[(&'static str, &str); 5]> {
    let mut parts = path.rsplit(['/', '\\']);
    let (file, container, pod) = (parts.next()?, parts.next()?, parts.next()?);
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
    let (namespace, name, uid) = (names.next()?, names.next()?, names.next()?);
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

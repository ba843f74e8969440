//! Finds the level, message, exception and trace ID in JSON, logfmt, access logs, plain text and
//! attributes.

use std::{borrow::Cow, fmt};

use gocompat::logfmt::LogfmtPairs;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    LogLevel, MESSAGE_WORDS_MAX,
    exception::ExceptionFields,
    stack_trace::{CauseChain, split_stack_trace},
};

/// The fields that hold a level, in order of precedence. Case is ignored.
pub const LEVEL_KEYS: &[&str] = &[
    // Windows events also have a `level`, with numbers of their own.
    "leveltext",
    "level",
    "severity",
    "severity_text",
    "severitytext",
    "lvl",
    "levelname",
    "level_name",
    "loglevel",
    "log_level",
    "log.level",
    "@level",
    "@l",
    "detected_level",
    "priority",
    "s",
    "l",
];

/// The fields that hold a trace ID. Case is ignored.
pub const TRACE_KEYS: &[&str] = &["trace_id", "traceid", "trace.id", "dd.trace_id", "@tr"];

/// The fields that hold a message, in order of precedence. Serilog's template has no values.
const MESSAGE_KEYS: &[&str] = &[
    "@mt",
    "messagetemplate",
    "msg",
    "message",
    "@m",
    "@message",
    "_msg",
    "short_message",
    "textpayload",
    "event",
    "log",
    "m",
];

/// The fields that hold a status, also as the last part of a name such as `http.status_code`.
const STATUS_KEYS: &[&str] = &[
    "status",
    "status_code",
    "status.code",
    "statuscode",
    "response_code",
    "downstreamstatus",
];

/// How deep objects and embedded lines are searched, as in `{"log": "{\"fields\": {...}}"}`.
const DEPTH_MAX: usize = 2;

/// The first segments of a path name the route. The others are usually parameters.
const PATH_SEGMENTS: usize = 3;

/// The parts of a line that decide its pattern.
#[derive(Debug, Default)]
pub(crate) struct ParsedLine<'a> {
    pub(crate) message: Cow<'a, str>,
    /// They continue a message such as "request failed".
    pub(crate) causes: CauseChain,
    pub(crate) level: Option<LogLevel>,
    /// The level that an HTTP status implies.
    pub(crate) status_level: Option<LogLevel>,
    pub(crate) trace_id: Option<Cow<'a, str>>,
    /// Whether the line consists of fields, none of which is a message.
    pub(crate) is_record: bool,
}

impl<'a> ParsedLine<'a> {
    pub(crate) fn new(line: &'a str) -> Self {
        Self::read(line, 0)
    }

    /// Reads attributes or structured metadata like the fields of a JSON line. They cannot replace
    /// its message.
    pub(crate) fn add_attributes(&mut self, attributes: &'a [(&str, Cow<'_, str>)]) {
        let mut fields = LineFields::default();
        for (key, value) in attributes {
            let value: &'a str = value;
            if value.starts_with("{\"") {
                fields.add_nested(key, FieldScope::Line, 0, value);
            } else {
                fields.add(key, FieldScope::Line, 0, || Some(value.into()));
            }
        }
        self.add_fields(fields);
    }

    fn add_fields(&mut self, fields: LineFields<'a>) {
        fields.exception.append_to(&mut self.causes);
        self.level = self.level.max(fields.level.map(|(_, level)| level));
        self.status_level = self.status_level.max(fields.status_level);
        self.trace_id = fields.trace_id.or(self.trace_id.take());
    }

    fn read(text: &'a str, depth: usize) -> Self {
        let (line, stack_trace) = split_stack_trace(text).unwrap_or((text, ""));
        let fields = LineFields::from_json(line).or_else(|| LineFields::from_logfmt(line));
        let mut fields = fields.unwrap_or_default();
        let mut parsed = match fields.message.take() {
            Some((_, message)) if depth < DEPTH_MAX => match message {
                Cow::Borrowed(message) => Self::read(message, depth + 1),
                Cow::Owned(message) => ParsedLine::read(&message, depth + 1).into_owned(),
            },
            _ => Self::from_access_log(line).unwrap_or_else(|| Self {
                message: line.into(),
                // The quotes of CSV do not mark the variable parts of a message.
                is_record: fields.is_record || line.starts_with('"') && line.contains("\",\""),
                status_level: find_request_status(line),
                ..Self::default()
            }),
        };

        parsed.add_fields(fields);
        parsed.causes.append(&CauseChain::from_text(stack_trace));
        parsed.level = parsed.level.or_else(|| find_level_prefix(line));
        parsed
    }

    /// Reduces `... "GET /orders/7?page=2 HTTP/1.1" 200 ...` to its method, route and status. The
    /// user, referrer and user agent say nothing about the event.
    fn from_access_log(line: &str) -> Option<Self> {
        let (before, after) = line.split_at(memchr::memmem::find(line.as_bytes(), b" HTTP/")?);
        let status = after.split_once("\" ")?.1.split(' ').next()?;
        let status_level = Some(LogLevel::from_http_status(status)?);
        let (prefix, request) = before.rsplit_once('"')?;
        let (method, target) = request.split_once(' ')?;
        // A message that quotes a request has no bracketed time directly before it.
        if !prefix.trim_end().ends_with([']', '-']) {
            return None;
        }

        let path = target.split('?').next()?.split('/');
        let route = path
            .filter(|segment| !segment.is_empty())
            .take(PATH_SEGMENTS);
        let words: Vec<&str> = [method]
            .into_iter()
            .chain(route)
            .chain(["status", status])
            .collect();
        Some(Self {
            message: words.join(" ").into(),
            level: status_level,
            status_level,
            ..Self::default()
        })
    }

    fn into_owned<'b>(self) -> ParsedLine<'b> {
        ParsedLine {
            message: self.message.into_owned().into(),
            trace_id: self.trace_id.map(|id| id.into_owned().into()),
            causes: self.causes,
            level: self.level,
            status_level: self.status_level,
            is_record: self.is_record,
        }
    }
}

/// Reads the status in other access logs, such as HAProxy's. They have a method before a path, and
/// the status precedes the sizes and durations.
fn find_request_status(line: &str) -> Option<LogLevel> {
    let words = || line.split_ascii_whitespace().take(MESSAGE_WORDS_MAX);
    let is_method = |word: &str| {
        let word = word.trim_start_matches('"');
        matches!(
            word,
            "GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE" | "OPTIONS"
        )
    };
    let target = words().skip_while(|word| !is_method(word)).nth(1);
    target.filter(|target| target.contains('/'))?;

    let is_status = |word: &&str| {
        matches!(
            word.parse(),
            Ok(200..=206 | 301..=308 | 400..=431 | 499..=504)
        )
    };
    LogLevel::from_http_status(words().find(is_status)?)
}

/// Reads syslog's `<11>`, klog's `E0102`, Ruby's `E, [` and logcat's `E/Tag`.
fn find_level_prefix(line: &str) -> Option<LogLevel> {
    match line.as_bytes() {
        [b'<', ..] => {
            let end = line
                .bytes()
                .take("<191>".len())
                .position(|byte| byte == b'>')?;
            line[1..end].parse().ok().map(LogLevel::from_syslog)
        }
        [
            initial,
            b'0' | b'1',
            b'0'..=b'9',
            b'0'..=b'3',
            b'0'..=b'9',
            b' ',
            ..,
        ]
        | [initial, b',', b' ', b'[', ..]
        | [initial, b'/', _, b'a'..=b'z', ..] => LogLevel::from_initial(*initial),
        _ => None,
    }
}

/// The object that a field belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldScope {
    Line,
    /// Its `code` is a status.
    Status,
    /// [`ExceptionFields`] has read it, except for a status.
    Exception,
}

fn is_status_key(key: &str) -> bool {
    STATUS_KEYS.iter().any(|name| {
        let parts = key.split_at_checked(key.len().saturating_sub(name.len()));
        parts.is_some_and(|(prefix, last)| {
            last.eq_ignore_ascii_case(name) && (prefix.is_empty() || prefix.ends_with(['.', '_']))
        })
    })
}

/// The known fields of a line. A level and a message come with their rank, of which the lowest wins.
#[derive(Default)]
struct LineFields<'a> {
    message: Option<((usize, usize), Cow<'a, str>)>,
    exception: ExceptionFields,
    level: Option<((usize, usize), LogLevel)>,
    status_level: Option<LogLevel>,
    trace_id: Option<Cow<'a, str>>,
    is_record: bool,
}

impl<'a> LineFields<'a> {
    /// The object may follow a prefix, such as that of syslog or a container runtime. Without
    /// one, it may be truncated.
    fn from_json(line: &'a str) -> Option<Self> {
        if !line.trim_end().ends_with('}') && !line.starts_with("{\"") {
            return None;
        }
        let (prefix, object) = line.split_at(line.find('{')?);
        let mut fields = Self::default();
        fields.read_object(object, FieldScope::Line, 0);
        fields.is_record = prefix.trim().is_empty();
        // An object at the end of a message is only its argument.
        (fields.is_record || fields.level.is_some() && fields.message.is_some()).then_some(fields)
    }

    /// A syntax error keeps the fields before it.
    fn read_object(&mut self, object: &'a str, scope: FieldScope, depth: usize) {
        let visitor = ObjectVisitor {
            fields: self,
            scope,
            depth,
        };
        let _ = serde_json::Deserializer::from_str(object).deserialize_map(visitor);
    }

    fn from_logfmt(line: &'a str) -> Option<Self> {
        let before_pairs = &line[..memchr::memchr(b'=', line.as_bytes())?];
        let mut fields = Self::default();
        for (key, value) in LogfmtPairs::new(line).filter(|(_, value)| !value.is_empty()) {
            fields.add(key, FieldScope::Line, 0, || Some(value));
        }
        fields.is_record = !before_pairs.contains([' ', '|']);
        // As above, `message=timeout` after a sentence is an argument.
        if !fields.is_record && fields.level.is_none() {
            fields.message = None;
        }
        Some(fields)
    }

    /// Adds an object or an array in JSON.
    fn add_nested(&mut self, key: &str, scope: FieldScope, depth: usize, json: &'a str) {
        let is_exception =
            scope == FieldScope::Exception || self.exception.add(key, || Some(json.into()));
        let scope = if is_exception {
            FieldScope::Exception
        } else if is_status_key(key) {
            FieldScope::Status
        } else {
            FieldScope::Line
        };
        if depth < DEPTH_MAX && json.starts_with('{') {
            self.read_object(json, scope, depth + 1);
        }
    }

    fn add(
        &mut self,
        key: &str,
        scope: FieldScope,
        depth: usize,
        value: impl FnOnce() -> Option<Cow<'a, str>>,
    ) {
        let rank_in = |keys: &[&str]| {
            let position = keys
                .iter()
                .position(|known| known.eq_ignore_ascii_case(key));
            position.map(|position| (depth, position))
        };
        if is_status_key(key) || scope == FieldScope::Status && key.eq_ignore_ascii_case("code") {
            // Datadog's loggers write the level here.
            let level = value().and_then(|status| {
                LogLevel::from_http_status(&status).or_else(|| LogLevel::from_word(&status))
            });
            self.status_level = self.status_level.max(level);
            return;
        }
        if scope == FieldScope::Exception {
            return;
        }

        if let Some(rank) = rank_in(MESSAGE_KEYS) {
            if self.message.as_ref().is_none_or(|(best, _)| rank < *best)
                && let Some(message) = value().filter(|message| !message.is_empty())
                // The `msg` of auditd is only a timestamp.
                && !message.starts_with("audit(")
            {
                self.message = Some((rank, message));
            }
        } else if let Some(rank) = rank_in(LEVEL_KEYS) {
            if self.level.is_none_or(|(best, _)| rank < best)
                && let Some(level) = value().and_then(|level| LogLevel::from_field(&level))
            {
                self.level = Some((rank, level));
            }
        } else if rank_in(TRACE_KEYS).is_some() {
            self.trace_id = value();
        } else {
            self.exception.add(key, value);
        }
    }
}

/// A JSON string, which is borrowed unless it has escapes.
#[derive(Deserialize)]
struct JsonString<'a>(#[serde(borrow)] Cow<'a, str>);

struct ObjectVisitor<'f, 'a> {
    fields: &'f mut LineFields<'a>,
    scope: FieldScope,
    depth: usize,
}

impl<'a> Visitor<'a> for ObjectVisitor<'_, 'a> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<(), M::Error> {
        while let Some((JsonString(key), value)) = map.next_entry::<JsonString, &RawValue>()? {
            let value = value.get();
            match value.as_bytes().first() {
                Some(b'{' | b'[') => self.fields.add_nested(&key, self.scope, self.depth, value),
                Some(b'"') => self.fields.add(&key, self.scope, self.depth, || {
                    serde_json::from_str(value)
                        .ok()
                        .map(|JsonString(text)| text)
                }),
                Some(b'0'..=b'9') => {
                    self.fields
                        .add(&key, self.scope, self.depth, || Some(value.into()));
                }
                // `"error": true` is part of a pattern, but no message.
                Some(b't' | b'f') if self.scope != FieldScope::Exception => {
                    self.fields.exception.add(&key, || Some(value.into()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

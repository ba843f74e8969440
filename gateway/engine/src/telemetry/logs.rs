//! Corten's own logs, written to standard error as logfmt or JSON. The `logging` block changes the
//! level and format without a restart.

use std::{
    borrow::Cow,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use serde_json::{Map, Value};
use syntax::Keyword;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    Layer, Registry,
    filter::{FilterExt, Targets, filter_fn},
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::Writer,
        time::{FormatTime, SystemTime},
    },
    layer::SubscriberExt,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt,
};

use super::{
    TracingHandle,
    lines::{InternalLogBuffer, LogWriter},
};

/// Maximum length of a field value in bytes. Longer messages from backends and clients are
/// truncated.
const VALUE_LENGTH_MAX: usize = 512;

/// Fields that identify something. They stay intact if a secret happens to be the same word.
const NAME_FIELDS: [&str; 11] = [
    "block",
    "collector",
    "component",
    "component_id",
    "container",
    "destination",
    "member",
    "name",
    "signal",
    "tenant",
    "topic",
];

/// The minimum level to log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Keyword)]
pub enum LogLevel {
    /// Errors only.
    #[keyword("error")]
    Error,
    /// Warnings and errors.
    #[keyword("warn")]
    Warn,
    /// Also infrequent events.
    #[default]
    #[keyword("info", "")]
    Info,
    /// Also frequent events, for troubleshooting.
    #[keyword("debug")]
    Debug,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Keyword)]
pub enum LogFormat {
    /// `ts=... level=info msg="..." key=value`
    #[default]
    #[keyword("logfmt", "")]
    Logfmt,
    /// One JSON object per line.
    #[keyword("json")]
    Json,
}

/// The settings of the `logging` block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogSettings {
    /// The minimum level to log.
    pub level: LogLevel,
    /// The format of log lines.
    pub format: LogFormat,
}

/// The log target for lines that display telemetry. They are never forwarded as telemetry, which
/// would cause a loop.
pub const SHOWN: &str = "corten::shown";

/// Corten's own crates, to which the level applies. Dependencies log less.
const OWN: [&str; 27] = [
    "cloud",
    "collectors",
    "config",
    "corten",
    "discovery",
    "engine",
    "kafka",
    "kafka_log",
    "kafka_support",
    "kubernetes",
    "loadtest",
    "loki",
    "otelcol_detectors",
    "otelcol_exporters",
    "otelcol_extensions",
    "otelcol_processors",
    "otelcol_receivers",
    "otelcol_shared",
    "profiler",
    "prometheus_integrations",
    "prometheus_pipeline",
    "pyroscope",
    "ring",
    "support",
    "tail",
    "transport",
    "wal",
];

/// Whether a log target belongs to one of Corten's own crates.
pub(super) fn is_own(target: &str) -> bool {
    let (name, _) = target.split_once("::").unwrap_or((target, ""));
    OWN.contains(&name)
}

type Layers = Vec<Box<dyn Layer<Registry> + Send + Sync>>;

/// A handle to the process's logs.
#[derive(Clone, Debug)]
pub struct LogHandle {
    filter: reload::Handle<Targets, Registry>,
    is_json: Arc<AtomicBool>,
    lines: InternalLogBuffer,
    spans: TracingHandle,
}

impl LogHandle {
    /// Starts logging. Later calls return the same handle, so that tests can share a process.
    pub fn start() -> Self {
        static STARTED: OnceLock<LogHandle> = OnceLock::new();
        let start = || {
            let (logs, layers) = Self::with_layers();
            let _ = tracing_subscriber::registry().with(layers).try_init();
            logs
        };
        STARTED.get_or_init(start).clone()
    }

    /// A handle that is not installed, for validation.
    pub fn unstarted() -> Self {
        Self::with_layers().0
    }

    fn with_layers() -> (Self, Layers) {
        let settings = LogSettings::default();
        let (filter, handle) = reload::Layer::new(level_filter(settings.level));
        let is_json = Arc::new(AtomicBool::new(settings.format == LogFormat::Json));

        let lines = InternalLogBuffer::default();
        let line = LineFormatter {
            is_json: is_json.clone(),
        };
        let writer = tracing_subscriber::fmt::layer()
            .with_writer(LogWriter::new(lines.clone()))
            .event_format(line)
            // Log lines do not include spans, so this layer does not enable any.
            .with_filter(filter.and(filter_fn(|metadata| metadata.is_event())));

        let (spans, span_layer) = TracingHandle::new();
        let logs = Self {
            filter: handle,
            is_json,
            lines,
            spans,
        };
        (logs, vec![writer.boxed(), span_layer])
    }

    /// Applies the settings of a `logging` block.
    pub fn apply(&self, settings: LogSettings) {
        let is_json = settings.format == LogFormat::Json;
        self.is_json.store(is_json, Ordering::Relaxed);
        // This fails only if the subscriber is gone.
        let _ = self.filter.reload(level_filter(settings.level));
    }

    /// The buffer of log lines.
    pub fn lines(&self) -> &InternalLogBuffer {
        &self.lines
    }

    /// The process's own spans.
    pub fn spans(&self) -> &TracingHandle {
        &self.spans
    }
}

/// `EnvFilter` would enable `dfa-build`, with which every regular expression compiles several times
/// as slowly.
fn level_filter(level: LogLevel) -> Targets {
    let (ours, others) = match level {
        LogLevel::Error => (Level::ERROR, Level::ERROR),
        LogLevel::Warn => (Level::WARN, Level::WARN),
        LogLevel::Info => (Level::INFO, Level::WARN),
        LogLevel::Debug => (Level::DEBUG, Level::INFO),
    };
    Targets::new()
        .with_default(others)
        .with_targets(OWN.map(|name| (name, ours)))
        // aws-config logs every error that it also returns, which Corten logs once.
        .with_target("aws_config", Level::ERROR)
}

/// Formats a log line.
#[derive(Debug)]
struct LineFormatter {
    is_json: Arc<AtomicBool>,
}

impl<S, N> FormatEvent<S, N> for LineFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;

        let mut fields = LogFields {
            map: Map::new(),
            is_verbatim: event.metadata().target() == SHOWN,
        };
        fields.map.insert("ts".into(), time.into());
        fields
            .map
            .insert("level".into(), level_name(*event.metadata().level()).into());
        fields.map.insert("msg".into(), "".into());
        event.record(&mut fields);

        if self.is_json.load(Ordering::Relaxed) {
            return writeln!(writer, "{}", Value::Object(fields.map));
        }

        for (index, (name, value)) in fields.map.iter().enumerate() {
            let space = if index == 0 { "" } else { " " };
            write!(writer, "{space}{name}={}", format_logfmt(value))?;
        }
        writeln!(writer)
    }
}

fn level_name(level: tracing::Level) -> &'static str {
    match level {
        tracing::Level::ERROR => "error",
        tracing::Level::WARN => "warn",
        tracing::Level::INFO => "info",
        _ => "debug",
    }
}

/// Formats a logfmt value, quoting and escaping it if necessary, so that data cannot forge a log
/// line.
fn format_logfmt(value: &Value) -> String {
    match value {
        Value::String(text) => {
            let is_plain = |c: char| !c.is_control() && !c.is_whitespace() && c != '"' && c != '=';
            if !text.is_empty() && text.chars().all(is_plain) {
                text.clone()
            } else {
                value.to_string()
            }
        }
        other => other.to_string(),
    }
}

struct LogFields {
    map: Map<String, Value>,
    /// Whether to skip truncation and redaction.
    is_verbatim: bool,
}

impl LogFields {
    fn put(&mut self, field: &Field, value: Value) {
        let name = if field.name() == "message" {
            "msg"
        } else {
            field.name()
        };
        self.map.insert(name.to_owned(), value);
    }

    fn put_text(&mut self, field: &Field, mut text: String) {
        let hide = if NAME_FIELDS.contains(&field.name()) {
            super::redact::url
        } else {
            super::redact::text
        };
        if !self.is_verbatim
            && let Cow::Owned(redacted) = hide(&text)
        {
            text = redacted;
        }
        if text.len() > VALUE_LENGTH_MAX && field.name() != "message" && !self.is_verbatim {
            text.truncate(text.floor_char_boundary(VALUE_LENGTH_MAX));
            text.push_str("...");
        }
        self.put(field, text.into());
    }
}

impl Visit for LogFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put_text(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put_text(field, value.to_owned());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_forge_a_log_line() {
        let cases = [
            ("plain", "plain"),
            ("", "\"\""),
            ("two words", "\"two words\""),
            ("a\nlevel=error", "\"a\\nlevel=error\""),
            ("say \"hi\"", "\"say \\\"hi\\\"\""),
            ("\u{1b}[31m", "\"\\u001b[31m\""),
        ];
        for (text, redacted) in cases {
            assert_eq!(format_logfmt(&Value::from(text)), redacted);
        }
    }
}

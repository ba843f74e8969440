//! Settings shared by the log line receivers: splitting into entries, and the operators that parse
//! them.

use std::time::Duration;

use encoding_rs::X_USER_DEFINED;
use engine::{
    batch::{OtlpPayload, Payload},
    graph::{ComponentError, ErrorContext},
    relabel::search,
};
use otelcol_shared::statements;
use protos::{Signal, otlp::common::v1::InstrumentationScope};
use stanza::{
    ConfigError, EntryBoundary, LogEntry, LogsEncoder, Map, OperatorPipeline, PipelineState,
    SettingError, SplitConfig, Value as Json,
};
use support::{ArgumentError, charset::Charset, rate_limited_log::RateLimitedLog};
use syntax::{FromValue, Object, Value, value::Number};
use tokio::time::Instant;

/// A character encoding is unknown.
#[derive(Debug, thiserror::Error)]
#[error("unsupported encoding '{0}'")]
pub(super) struct EncodingError(String);

/// How multi-line entries are delimited.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct MultilineBlock {
    /// A regular expression that matches the end of an entry.
    #[attr(default)]
    line_end_pattern: String,
    /// A regular expression that matches the start of an entry.
    #[attr(default)]
    line_start_pattern: String,
    /// Whether to remove the matched text from entries.
    #[attr(default = false)]
    omit_pattern: bool,
}

/// Entries are encoded in groups of this size. Until then each can take kilobytes, and a small group
/// stays in the CPU's cache.
pub(super) const DECODED_RECORDS: usize = 16;

/// The instrumentation scope of the records for which no operator sets one.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct DefaultScope {
    /// The name of the instrumentation scope. Specific to Corten.
    #[attr(default)]
    scope_name: String,
    /// The version of the instrumentation scope. Specific to Corten.
    #[attr(default)]
    scope_version: String,
}

impl DefaultScope {
    pub(super) fn to_otlp(&self) -> InstrumentationScope {
        InstrumentationScope {
            name: self.scope_name.clone(),
            version: self.scope_version.clone(),
            ..InstrumentationScope::default()
        }
    }
}

/// Whether whitespace around an entry is kept.
#[derive(syntax::Arguments, Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct WhitespaceTrimming {
    /// Whether to keep leading whitespace.
    #[attr(default = false)]
    preserve_leading_whitespaces: bool,
    /// Whether to keep trailing whitespace.
    #[attr(default = false)]
    preserve_trailing_whitespaces: bool,
}

/// The Collector's retry settings for entries that downstream components refuse.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RetryOnFailure {
    /// Whether refused entries are retried.
    #[attr(default = false)]
    enabled: bool,
    /// The delay before the first retry.
    #[attr(default = "1s")]
    initial_interval: Duration,
    /// How long to retry before entries are dropped.
    #[attr(default = "5m")]
    max_elapsed_time: Duration,
    /// The maximum delay between retries.
    #[attr(default = "30s")]
    max_interval: Duration,
}

impl MultilineBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        match [&self.line_start_pattern, &self.line_end_pattern].map(|one| one.is_empty()) {
            [true, true] => Err(ArgumentError::new(
                "line_start_pattern",
                "or line_end_pattern must be set",
            )),
            [false, false] => Err(ArgumentError::new(
                "line_end_pattern",
                "cannot be set together with line_start_pattern",
            )),
            [is_end, _] => {
                let name = ["line_start_pattern", "line_end_pattern"][usize::from(is_end)];
                self.boundary()
                    .map(drop)
                    .map_err(|why| ArgumentError::new(name, why))
            }
        }
    }

    fn boundary(&self) -> Result<EntryBoundary, ComponentError> {
        // `^` and `$` match at line boundaries.
        let compile = |source: &str| search(&format!("(?m){source}")).context("is invalid");
        match self.line_start_pattern.as_str() {
            "" => compile(&self.line_end_pattern).map(EntryBoundary::End),
            pattern => compile(pattern).map(EntryBoundary::Start),
        }
    }
}

impl WhitespaceTrimming {
    /// Returns the rules for splitting input into entries of at most `bytes_max`.
    ///
    /// # Errors
    /// If a pattern is invalid.
    pub(super) fn split(
        self,
        multiline: Option<&MultilineBlock>,
        bytes_max: usize,
    ) -> Result<SplitConfig, ComponentError> {
        let boundary = multiline.map(MultilineBlock::boundary).transpose()?;
        Ok(SplitConfig {
            boundary: boundary.unwrap_or_default(),
            omits_pattern: multiline.is_some_and(|multiline| multiline.omit_pattern),
            keeps_leading: self.preserve_leading_whitespaces,
            keeps_trailing: self.preserve_trailing_whitespaces,
            truncates: false,
            bytes_max,
        })
    }
}

/// The character encoding of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TextEncoding {
    pub(super) charset: Charset,
    /// Whether the input is binary, so that bodies are bytes.
    pub(super) is_bytes: bool,
}

impl TextEncoding {
    /// # Errors
    /// If the encoding is unknown.
    pub(super) fn new(name: &str) -> Result<Self, EncodingError> {
        let is_bytes = name.eq_ignore_ascii_case("nop");
        let charset = if is_bytes {
            // This encoding maps every byte to a distinct character, so nothing is lost.
            X_USER_DEFINED.into()
        } else {
            Charset::named_in_collector(name).ok_or_else(|| EncodingError(name.to_owned()))?
        };
        Ok(Self { charset, is_bytes })
    }
}

/// Builds the configured operators.
///
/// # Errors
/// The index of the invalid operator, and the reason.
pub(super) fn pipeline(operators: &[Object]) -> Result<OperatorPipeline, ConfigError> {
    let operators = operators.iter().enumerate().map(|(index, operator)| {
        let json = json(&Value::Object(operator.clone()));
        json.map_err(|why| ConfigError {
            index,
            source: SettingError::Invalid(why.into()),
        })
    });
    let operators = operators.collect::<Result<Vec<_>, _>>()?;
    OperatorPipeline::new(&operators, statements::pattern)
}

/// Converts a configuration value to the JSON that operators are built from.
pub(super) fn json(value: &Value) -> Result<Json, String> {
    Ok(match value {
        Value::Null | Value::Unknown => Json::Null,
        Value::Bool(value) => (*value).into(),
        Value::Number(Number::Float(number)) => (*number).into(),
        Value::Number(number) => number.to_i64().into(),
        Value::String(_) | Value::OptionalSecret(_) => {
            let text = String::from_value(value);
            Json::String(text.map_err(|error| error.to_string())?)
        }
        Value::Array(values) => {
            let values = values.iter().map(json);
            values.collect::<Result<Vec<_>, _>>()?.into()
        }
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| Ok((name.clone(), json(value)?)));
            Json::Object(fields.collect::<Result<Map<_, _>, String>>()?)
        }
        other => {
            return Err(format!(
                "{} is not a valid operator setting",
                other.describe()
            ));
        }
    })
}

/// Reports that an entry has exceeded `max_log_size`.
pub(super) fn report_cut(failures: &RateLimitedLog, split: &SplitConfig) {
    if split.truncates {
        failures.cut_off(split.bytes_max, "max_log_size");
    } else {
        failures.line_split(split.bytes_max, Some("max_log_size"));
    }
}

/// Logs the failures and the reached limits of operators, rate-limited per operator.
pub(super) fn log_failures(failures: &RateLimitedLog, component: &str, state: &mut PipelineState) {
    if let Some(setting) = state.take_reached_limit() {
        failures.limit_reached(
            setting,
            format_args!(
                "an operator stopped joining lines at its {setting}, which can split an entry"
            ),
        );
    }
    for failure in state.take_failures() {
        let operator = &failure.operator;
        let why = &failure.source;
        if let Some(times) = failures.count(operator, Instant::now()) {
            tracing::warn!(
                component,
                operator,
                times,
                "an operator failed to process an entry: {why}"
            );
            failures.publish(
                operator,
                format_args!("the operator {operator} failed: {why}"),
            );
        }
    }
}

/// Encodes entries as an OTLP payload.
pub(super) fn payload(entries: Vec<LogEntry>, scope: &DefaultScope) -> Payload {
    let items = entries.len() as u64;
    let bytes = stanza::encode(entries, &scope.to_otlp());
    Payload::Otlp(OtlpPayload::plain(Signal::Logs, items, bytes.into()))
}

/// Returns the entries of an encoder as one request.
pub(super) fn finish_payload(encoder: LogsEncoder, scope: &DefaultScope) -> Payload {
    let items = encoder.records() as u64;
    let bytes = encoder.finish(&scope.to_otlp());
    Payload::Otlp(OtlpPayload::plain(Signal::Logs, items, bytes.into()))
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[derive(syntax::Arguments, Clone, Debug, PartialEq)]
    struct OperatorsConfig {
        /// The operators under test.
        #[attr]
        operators: Vec<Object>,
    }

    fn parse_pipeline(text: &str) -> Result<OperatorPipeline, ConfigError> {
        let text = format!("operators = {text}");
        pipeline(&decode::<OperatorsConfig>(&text).unwrap().operators)
    }

    #[test]
    fn operators_are_read_from_the_configuration() {
        let text = r#"[
            { type = "regex_parser", regex = "^(?P<timestamp>[^ ]+) (?P<n>\\d+)", timestamp = {
                parse_from = "attributes.timestamp", layout = "%Y-%m-%d",
            }},
            { type = "add", field = "attributes.n", value = 1, unheard_of = true },
        ]"#;
        let pipeline = parse_pipeline(text).unwrap();
        assert_eq!(pipeline.unknown(), ["add.unheard_of"]);
        let mut state = PipelineState::default();
        pipeline.process(LogEntry::new("2026-01-02 5", 0, (1, 1)), &mut state);
        let (entries, _) = state.ready(2);
        assert_eq!(entries[0].attributes["n"], Json::from(1));
        assert_eq!(entries[0].timestamp, Some(1_767_312_000_000_000_000));
        let invalid = r#"[{ type = "noop" }, { type = "time_parser", parse_from = "timestamp" }]"#;
        let error = parse_pipeline(invalid).unwrap_err();
        assert_eq!(error.index, 1);
        let why = error.source.to_string();
        assert!(why.contains("'parse_from' unrecognized prefix"), "{why}");
    }

    #[test]
    fn encoding_names_match_the_collector() {
        for (name, expected) in [
            ("utf-8", Some(("UTF-8", false))),
            ("utf8-raw", Some(("UTF-8", false))),
            ("utf-16", Some(("UTF-16LE", false))),
            ("ascii", Some(("UTF-8", false))),
            ("big5", Some(("Big5", false))),
            ("nop", Some(("x-user-defined", true))),
            ("windows-1252", Some(("windows-1252", false))),
            ("webdings", None),
        ] {
            let found = TextEncoding::new(name).ok();
            let found = found.map(|text| (text.charset.encoding.name(), text.is_bytes));
            assert_eq!(found, expected, "{name}");
        }
    }
}

//! Code shared by the components that take OpenTelemetry Transformation Language (OTTL) statements
//! or conditions.

use engine::{batch::BatchContext, graph::ComponentContext, relabel::search};
use ottl::{ClientInfo, ContextLevel, EvalError, RegexError, StatementError};
use protos::Signal;
use regex::Regex;
use support::rate_limited_log::RateLimitedLog;
use syntax::decode::Invalid;
use tokio::time::Instant;

use super::handler::attribute_key;

/// What to do when a statement or condition fails.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
#[keyword(any_case)]
pub enum ErrorMode {
    /// Log the error and continue with the next one.
    #[keyword("ignore")]
    Ignore,
    /// Continue with the next one without logging.
    #[keyword("silent")]
    Silent,
    /// Reject the request.
    #[keyword("propagate")]
    Propagate,
}

impl From<ErrorMode> for ottl::ErrorMode {
    fn from(mode: ErrorMode) -> Self {
        match mode {
            ErrorMode::Ignore => Self::Ignore,
            ErrorMode::Silent => Self::Silent,
            ErrorMode::Propagate => Self::Propagate,
        }
    }
}

/// The OTTL context of statements or conditions.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
#[keyword(any_case)]
pub enum StatementContext {
    /// Resources.
    #[keyword("resource")]
    Resource,
    /// Instrumentation scopes.
    #[keyword("scope")]
    Scope,
    /// Spans.
    #[keyword("span")]
    Span,
    /// Span events.
    #[keyword("spanevent")]
    SpanEvent,
    /// Metrics.
    #[keyword("metric")]
    Metric,
    /// Metric data points.
    #[keyword("datapoint")]
    DataPoint,
    /// Log records.
    #[keyword("log")]
    Log,
}

impl From<StatementContext> for ContextLevel {
    fn from(context: StatementContext) -> Self {
        match context {
            StatementContext::Resource => Self::Resource,
            StatementContext::Scope => Self::Scope,
            StatementContext::Span => Self::Span,
            StatementContext::SpanEvent => Self::SpanEvent,
            StatementContext::Metric => Self::Metric,
            StatementContext::DataPoint => Self::DataPoint,
            StatementContext::Log => Self::Log,
        }
    }
}

/// Signals as const parameters, which tell a block type which signal its statements apply to.
pub const LOGS: usize = Signal::Logs as usize;
pub const METRICS: usize = Signal::Metrics as usize;
pub const TRACES: usize = Signal::Traces as usize;
pub const PROFILES: usize = Signal::ALL.len();

/// Compiles the regular expressions of functions such as `IsMatch`.
pub fn pattern(source: &str) -> Result<Regex, RegexError> {
    search(source).map_err(RegexError::new)
}

/// Converts OTTL errors to diagnostics that point into the list elements they came from.
pub fn locate_errors(errors: &[StatementError], lists: &[(&'static str, &[String])]) -> Invalid {
    let locate = |error: &StatementError| {
        let location = lists.iter().find_map(|(name, texts)| {
            let element = texts.iter().position(|text| *text == error.text)?;
            Some((*name, element))
        });
        match location {
            Some((name, element)) => Invalid::from((name, format!("is invalid: {error}")))
                .within(element, error.error.offset),
            None => Invalid::from(error.to_string()),
        }
    };
    let all = errors.iter().map(locate).reduce(Invalid::and);
    all.unwrap_or_else(|| Invalid::from("is invalid"))
}

/// Joins errors into one line.
pub fn join_errors(errors: &[StatementError]) -> String {
    let messages: Vec<String> = errors.iter().map(StatementError::to_string).collect();
    messages.join("; ")
}

/// Declares the request headers that these statements or expressions read.
pub fn declare_headers<'t>(ctx: &ComponentContext, sources: impl Iterator<Item = &'t str>) {
    // Most texts need not be parsed again.
    let sources = sources.filter(|text| text.contains("metadata"));
    for name in sources.flat_map(ottl::metadata_keys) {
        ctx.declare_header(name.as_deref());
    }
}

/// Returns the client information that statements can read.
pub fn client_info(context: &BatchContext) -> ClientInfo {
    let mut client = ClientInfo {
        address: context.client,
        ..ClientInfo::default()
    };
    let prefix = attribute_key("");
    for (name, value) in context.metadata.resolve(&context.tenant) {
        if let Some(attribute) = name.strip_prefix(&*prefix) {
            client.auth.push((attribute.to_owned(), value.to_owned()));
            continue;
        }
        match client.metadata.iter_mut().find(|(known, _)| known == name) {
            Some((_, values)) => values.push(value.to_owned()),
            None => client
                .metadata
                .push((name.to_owned(), vec![value.to_owned()])),
        }
    }
    client
}

/// Counts a failed statement or condition and logs it, rate-limited.
pub fn report_failures(
    failures: &RateLimitedLog,
    component: &str,
    statement: &str,
    failure: &EvalError,
) {
    if let Some(times) = failures.count(statement, Instant::now()) {
        tracing::warn!(
            component,
            statement,
            times,
            "failed to execute statement: {failure}"
        );
        failures.publish(
            statement,
            format_args!("failed to execute {statement}: {failure}"),
        );
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::RequestMetadata;

    use super::*;

    #[test]
    fn auth_attributes_are_separate_from_headers() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata = RequestMetadata::new([
            pair("X-Team", "a"),
            (attribute_key("username"), "eve".to_owned()),
            pair("x-team", "b"),
        ]);
        let client = client_info(&BatchContext {
            metadata,
            ..BatchContext::default()
        });
        let values = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(client.metadata, [("x-team".to_owned(), values)]);
        assert_eq!(client.auth, [pair("username", "eve")]);
    }
}

//! What components have in common that take statements or conditions of the OpenTelemetry
//! Transformation Language (OTTL).

use engine::{batch::Context, relabel::search};
use ottl::{Client, Failure, Level, Wrong};
use protos::Signal;
use regex::Regex;
use syntax::decode::Invalid;
use tokio::time::Instant;

use super::{failures::Failures, handler::attribute_key};

/// What happens when a statement or condition fails for an item.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
#[keyword(any_case)]
pub(super) enum ErrorMode {
    /// The next one is tried, and the failure is logged.
    #[keyword("ignore")]
    Ignore,
    /// The next one is tried.
    #[keyword("silent")]
    Silent,
    /// The request is refused.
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

/// What statements or conditions are about.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
#[keyword(any_case)]
pub(super) enum StatementContext {
    /// Who has sent the telemetry.
    #[keyword("resource")]
    Resource,
    /// The part of it that made the telemetry.
    #[keyword("scope")]
    Scope,
    /// Spans.
    #[keyword("span")]
    Span,
    /// What happened during a span.
    #[keyword("spanevent")]
    SpanEvent,
    /// Metrics.
    #[keyword("metric")]
    Metric,
    /// Data points of a metric.
    #[keyword("datapoint")]
    DataPoint,
    /// Log records.
    #[keyword("log")]
    Log,
}

impl From<StatementContext> for Level {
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

/// Signals as parameters of blocks, which so know what their statements are about.
pub(super) const LOGS: usize = Signal::Logs as usize;
pub(super) const METRICS: usize = Signal::Metrics as usize;
pub(super) const TRACES: usize = Signal::Traces as usize;

/// The regular expressions of functions like `IsMatch`.
pub fn pattern(source: &str) -> Result<Regex, String> {
    search(source).map_err(|error| error.to_string())
}

/// The errors, each at its place in the list that it is from.
pub(super) fn explain(wrong: &[Wrong], lists: &[(&'static str, &[String])]) -> Invalid {
    let placed = |wrong: &Wrong| {
        let place = lists.iter().find_map(|(name, texts)| {
            let element = texts.iter().position(|text| *text == wrong.text)?;
            Some((*name, element))
        });
        match place {
            Some((name, element)) => Invalid::from((name, format!("cannot be used: {wrong}")))
                .within(element, wrong.error.offset),
            None => Invalid::from(wrong.to_string()),
        }
    };
    let all = wrong.iter().map(placed).reduce(Invalid::and);
    all.unwrap_or_else(|| Invalid::from("cannot be used"))
}

/// All errors in a line.
pub(super) fn sentence(wrong: &[Wrong]) -> String {
    let each: Vec<String> = wrong.iter().map(Wrong::to_string).collect();
    each.join("; ")
}

/// What statements can ask of who has sent a batch.
pub(super) fn client(context: &Context) -> Client {
    let mut client = Client {
        address: context.client,
        ..Client::default()
    };
    let prefix = attribute_key("");
    for (name, value) in context.metadata.iter() {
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

/// Notes that a statement or condition has failed for an item, and says so once in a while.
pub(super) fn note(failures: &Failures, component: &str, statement: &str, failure: &Failure) {
    if let Some(times) = failures.count(statement, Instant::now()) {
        tracing::warn!(component, statement, times, "a statement fails: {failure}");
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::Metadata;

    use super::*;

    #[test]
    fn what_authentication_found_out_is_no_header() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata = Metadata::new([
            pair("X-Team", "a"),
            (attribute_key("username"), "eve".to_owned()),
            pair("x-team", "b"),
        ]);
        let client = client(&Context {
            metadata,
            ..Context::default()
        });
        let values = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(client.metadata, [("x-team".to_owned(), values)]);
        assert_eq!(client.auth, [pair("username", "eve")]);
    }
}

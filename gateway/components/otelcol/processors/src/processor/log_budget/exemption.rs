//! Finds the records that match `keep`.

use std::borrow::Cow;

use engine::{
    batch::BatchContext,
    graph::{ComponentContext, ComponentError},
};
use otelcol_shared::statements::{client_info, declare_headers, join_errors, pattern};
use ottl::{ConditionFilter, ConditionSequence, ContextLevel, ErrorMode, EvalError};
use protos::{LogRecord, Resource, Signal};
use support::log_selector::LogSelector;

/// The compiled `keep` argument.
#[derive(Debug)]
pub(super) enum KeepCondition {
    Nothing,
    /// The syntax of `stage.budget`, so that one rule can serve both.
    Selector(LogSelector),
    Ottl(ConditionFilter),
}

/// The result of [`KeepCondition`] for one request.
pub(super) enum ExemptRecords<'a> {
    /// By the position of the record. A missing entry means no match.
    Listed(Vec<bool>),
    Selected(&'a LogSelector),
}

impl KeepCondition {
    pub(super) fn new(source: &str) -> Result<Self, ComponentError> {
        if source.trim().is_empty() {
            return Ok(Self::Nothing);
        }
        if source.trim_start().starts_with('{') {
            return LogSelector::new(source).map(Self::Selector);
        }
        let condition = ConditionSequence::new(Signal::Logs, ContextLevel::Log, &[source], pattern);
        let conditions = vec![condition.map_err(|errors| join_errors(&errors))?];
        Ok(Self::Ottl(ConditionFilter::new(
            Signal::Logs,
            ErrorMode::Ignore,
            conditions,
        )))
    }

    pub(super) fn declare_headers(&self, ctx: &ComponentContext) {
        if let Self::Ottl(filter) = self {
            declare_headers(ctx, filter.sources());
        }
    }

    pub(super) fn evaluate(
        &self,
        body: &[u8],
        context: &BatchContext,
        ctx: &ComponentContext,
    ) -> ExemptRecords<'_> {
        match self {
            Self::Nothing => ExemptRecords::Listed(Vec::new()),
            Self::Selector(selector) => ExemptRecords::Selected(selector),
            Self::Ottl(filter) => {
                // The error can quote the record, and status must not show log text.
                let mut report = |_: &str, _: &EvalError| {
                    let message =
                        "keep cannot be evaluated for some records, so they may be thinned";
                    ctx.states().bad_input("keep", message);
                };
                let matches = filter.find(body, &client_info(context), &mut report);
                ExemptRecords::Listed(matches.unwrap_or_default())
            }
        }
    }
}

impl ExemptRecords<'_> {
    pub(super) fn includes(
        &self,
        position: usize,
        resource: Resource<'_>,
        record: LogRecord<'_>,
        text: &str,
    ) -> bool {
        match self {
            Self::Listed(matches) => matches.get(position) == Some(&true),
            Self::Selected(selector) => {
                let value_of = |label: &str| {
                    let mut attributes = record.attributes().chain(resource.attributes());
                    let attribute = attributes.find(|attribute| is_label_of(label, attribute.key));
                    attribute.map_or(Cow::Borrowed(""), |attribute| attribute.value.to_text())
                };
                selector.matches_with(value_of, text)
            }
        }
    }
}

/// As in Loki, `service_name` names the attribute `service.name`.
fn is_label_of(label: &str, attribute: &str) -> bool {
    let as_label = |byte: u8| {
        if byte.is_ascii_alphanumeric() {
            byte
        } else {
            b'_'
        }
    };
    label.bytes().eq(attribute.bytes().map(as_label))
}

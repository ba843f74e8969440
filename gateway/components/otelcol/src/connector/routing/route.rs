//! The `route` block and its condition.

use engine::{batch::RequestMetadata, graph::ComponentContext};
use ottl::{ConditionFilter, ConditionSequence, ContextLevel, StatementError};
use protos::Signal;

use crate::{
    OutputBlock,
    output::SignalRouter,
    statements::{ErrorMode, pattern, sentence},
};

/// A condition and the consumers of its matches.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RouteBlock {
    /// An OTTL condition. In the `request` context it is `request["NAME"] == "VALUE"`, or the same
    /// with `!=`, and the receiver needs `include_metadata`.
    #[attr]
    condition: String,
    /// What the condition is evaluated for. Defaults to `resource`, or to the context that the
    /// condition's paths start with.
    #[attr]
    context: Option<RouteContext>,
    /// With `copy`, matches also continue to later routes and the top-level `output`.
    #[attr(default = RouteAction::Move)]
    action: RouteAction,
    /// Where to send the matches.
    #[block]
    output: OutputBlock,
}

/// The unit that is routed.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum RouteContext {
    Request,
    Resource,
    Span,
    Metric,
    Datapoint,
    Log,
}

/// Whether matches are removed from the rest of the request.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouteAction {
    Move,
    Copy,
}

/// A route's condition is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum RouteError {
    #[error("invalid request condition {0:?}: expected request[\"NAME\"] == \"VALUE\", or !=")]
    Header(String),
    #[error("invalid condition for {}: {}", .0, sentence(.1))]
    Ottl(Signal, Vec<StatementError>),
}

/// A route for one signal.
#[derive(Debug)]
pub(super) struct CompiledRoute {
    pub(super) signal: Signal,
    pub(super) condition: RouteCondition,
    pub(super) action: RouteAction,
    pub(super) output: SignalRouter,
}

#[derive(Debug)]
pub(super) enum RouteCondition {
    Header(HeaderCondition),
    Ottl(ConditionFilter),
}

/// A comparison of a request header with a string.
#[derive(Debug)]
pub(super) struct HeaderCondition {
    name: String,
    value: String,
    is_negated: bool,
}

impl HeaderCondition {
    fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.trim().strip_prefix("request[\"")?.split_once("\"]")?;
        let (operator, value) = rest.trim_start().split_at_checked(2)?;
        let value = serde_json::from_str(value).ok()?;
        matches!(operator, "==" | "!=").then(|| Self {
            name: name.to_ascii_lowercase(),
            value,
            is_negated: operator == "!=",
        })
    }

    pub(super) fn matches(&self, metadata: &RequestMetadata) -> bool {
        metadata.values(&self.name).any(|value| value == self.value) != self.is_negated
    }
}

impl RouteBlock {
    /// Compiles the route for each signal that it applies to.
    pub(super) fn compile(
        &self,
        mode: ErrorMode,
        ctx: &ComponentContext,
    ) -> Result<Vec<CompiledRoute>, RouteError> {
        let output = self.output.outputs(ctx);
        let drops = self.output == OutputBlock::default();
        let signals = Signal::ALL
            .into_iter()
            .filter(|signal| drops || !output.of(*signal).is_empty());
        let compile = |signal| {
            Ok(CompiledRoute {
                signal,
                condition: self.condition_for(signal, mode)?,
                action: self.action,
                output: output.clone(),
            })
        };
        let mut routes: Vec<Result<_, RouteError>> = signals.map(compile).collect();
        // Without outputs, only the condition shows which signals the route is for.
        if drops && routes.iter().any(Result::is_ok) {
            routes.retain(Result::is_ok);
        }
        routes.into_iter().collect()
    }

    fn condition_for(&self, signal: Signal, mode: ErrorMode) -> Result<RouteCondition, RouteError> {
        let compile = |level| ConditionSequence::new(signal, level, &[&self.condition], pattern);
        let conditions = match self.context {
            Some(RouteContext::Request) => {
                let header = HeaderCondition::parse(&self.condition).map(RouteCondition::Header);
                return header.ok_or_else(|| RouteError::Header(self.condition.clone()));
            }
            Some(RouteContext::Resource) => compile(ContextLevel::Resource),
            Some(RouteContext::Span) => compile(ContextLevel::Span),
            Some(RouteContext::Metric) => compile(ContextLevel::Metric),
            Some(RouteContext::Datapoint) => compile(ContextLevel::DataPoint),
            Some(RouteContext::Log) => compile(ContextLevel::Log),
            None => compile(ContextLevel::Resource).or_else(|errors| {
                // Inference only checks the prefixes here: it could also choose span events, which
                // cannot be routed apart from their span.
                ConditionSequence::infer(signal, &[&self.condition], pattern)
                    .map_err(|_| errors)?;
                compile(match signal {
                    Signal::Logs => ContextLevel::Log,
                    Signal::Metrics => ContextLevel::DataPoint,
                    Signal::Traces => ContextLevel::Span,
                })
            }),
        };
        let conditions = conditions.map_err(|errors| RouteError::Ottl(signal, errors))?;
        Ok(RouteCondition::Ottl(ConditionFilter::new(
            signal,
            mode.into(),
            vec![conditions],
        )))
    }
}

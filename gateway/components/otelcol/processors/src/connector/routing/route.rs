//! The `route` block and its condition.

use engine::{
    batch::{self, Batch, BatchContext, Tenant},
    graph::ComponentContext,
    tenancy::NamePatterns,
};
use otelcol_shared::{
    ProfilesOutputBlock,
    output::SignalRouter,
    statements::{ErrorMode, declare_headers, join_errors, pattern},
};
use ottl::{ConditionFilter, ConditionSequence, ContextLevel, StatementError};
use protos::Signal;
use support::ArgumentError;

/// A condition and the consumers of its matches.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct RouteBlock {
    /// An OTTL condition. In the `request` context it is `request["NAME"] == "VALUE"`, or the same
    /// with `!=`, and the receiver needs `include_metadata`. Profiles support only that context.
    /// Required unless `tenants` is set.
    #[attr(default)]
    condition: String,
    /// The tenants to which the route applies. A trailing `*` matches any suffix, and `""` matches
    /// data without a tenant. By default, it applies to all data. Specific to Corten.
    #[attr]
    tenants: Option<Vec<String>>,
    /// What the condition is evaluated for. Defaults to `resource`, or to the context that the
    /// condition's paths start with.
    #[attr]
    context: Option<RouteContext>,
    /// With `copy`, matches also continue to later routes and the top-level `output`.
    #[attr(default = RouteAction::Move)]
    action: RouteAction,
    /// Where to send the matches.
    #[block]
    output: ProfilesOutputBlock,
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
    #[error("invalid condition for {}: {}", .0, join_errors(.1))]
    Ottl(Signal, Vec<StatementError>),
    #[error(
        "profiles cannot be routed by an OTTL condition: use tenants, or context = \"request\""
    )]
    Profiles,
}

/// A route for one signal.
#[derive(Debug)]
pub(super) struct CompiledRoute {
    signal: batch::Signal,
    tenants: Option<NamePatterns>,
    pub(super) condition: RouteCondition,
    pub(super) action: RouteAction,
    pub(super) output: SignalRouter,
}

impl CompiledRoute {
    pub(super) fn declare_headers(&self, ctx: &ComponentContext) {
        match &self.condition {
            RouteCondition::Always => {}
            RouteCondition::Header(header) => ctx.declare_header(Some(&header.name)),
            RouteCondition::Ottl(filter) => declare_headers(ctx, filter.sources()),
        }
    }

    pub(super) fn applies_to(&self, batch: &Batch) -> bool {
        let tenant = batch.context.tenant.bare_name();
        self.signal == batch.signal()
            && self
                .tenants
                .as_ref()
                .is_none_or(|tenants| tenants.matches(tenant))
    }
}

#[derive(Debug)]
pub(super) enum RouteCondition {
    Always,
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

    pub(super) fn matches(&self, context: &BatchContext) -> bool {
        context
            .header_values(&self.name)
            .any(|value| value == self.value)
            != self.is_negated
    }
}

impl RouteBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.condition.is_empty() && (self.tenants.is_none() || self.context.is_some()) {
            return Err(ArgumentError::new(
                "condition",
                "is required, unless the route has tenants and no context",
            ));
        }

        for name in self.tenants.iter().flatten() {
            Tenant::new(name).map_err(|error| {
                ArgumentError::new("tenants", format!("has the invalid name {name:?}: {error}"))
            })?;
        }
        Ok(())
    }

    /// Compiles the route for each signal that it applies to.
    pub(super) fn compile(
        &self,
        mode: ErrorMode,
        ctx: &ComponentContext,
    ) -> Result<Vec<CompiledRoute>, RouteError> {
        let output = self.output.outputs(ctx);
        let drops = self.output == ProfilesOutputBlock::default();
        let signals = Signal::ALL
            .into_iter()
            .map(batch::Signal::from)
            .chain([batch::Signal::Profiles])
            .filter(|signal| drops || !output.for_signal(*signal).is_empty());
        let compile = |signal| {
            Ok(CompiledRoute {
                signal,
                tenants: self.tenants.clone().map(NamePatterns),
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

    fn condition_for(
        &self,
        signal: batch::Signal,
        mode: ErrorMode,
    ) -> Result<RouteCondition, RouteError> {
        if self.condition.is_empty() {
            return Ok(RouteCondition::Always);
        }
        if self.context == Some(RouteContext::Request) {
            let header = HeaderCondition::parse(&self.condition).map(RouteCondition::Header);
            return header.ok_or_else(|| RouteError::Header(self.condition.clone()));
        }

        let signal = signal.otlp().ok_or(RouteError::Profiles)?;
        let compile = |level| ConditionSequence::new(signal, level, &[&self.condition], pattern);
        let conditions = match self.context {
            Some(RouteContext::Resource) => compile(ContextLevel::Resource),
            Some(RouteContext::Span) => compile(ContextLevel::Span),
            Some(RouteContext::Metric) => compile(ContextLevel::Metric),
            Some(RouteContext::Datapoint) => compile(ContextLevel::DataPoint),
            Some(RouteContext::Log) => compile(ContextLevel::Log),
            None | Some(RouteContext::Request) => {
                compile(ContextLevel::Resource).or_else(|errors| {
                    // Inference only checks the prefixes here: it could also choose span events, which
                    // cannot be routed apart from their span.
                    ConditionSequence::infer(signal, &[&self.condition], pattern)
                        .map_err(|_| errors)?;
                    compile(match signal {
                        Signal::Logs => ContextLevel::Log,
                        Signal::Metrics => ContextLevel::DataPoint,
                        Signal::Traces => ContextLevel::Span,
                    })
                })
            }
        };
        let conditions = conditions.map_err(|errors| RouteError::Ottl(signal, errors))?;
        Ok(RouteCondition::Ottl(ConditionFilter::new(
            signal,
            mode.into(),
            vec![conditions],
        )))
    }
}

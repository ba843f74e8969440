//! Evaluates expressions for individual spans, without visiting the rest of their request.

use std::borrow::Cow;

use protos::{Resource, Scope, Span};

use crate::coerce::text_like;
use crate::compile::CompileTarget;
use crate::context::{ClientInfo, ContextFrame, ContextLevel, EvalContext};
use crate::eval::{EvalScope, Expr};
use crate::functions::{Compile, FunctionRegistry};
use crate::item_memory::ItemMemory;
use crate::path::PathSyntax;
use crate::program::{Report, StatementError, keep, read};

/// Value expressions in the span context.
#[derive(Clone, Debug)]
pub struct SpanExpressions(Vec<(String, Expr)>);

impl SpanExpressions {
    /// Compiles the expressions.
    ///
    /// # Errors
    /// Returns every invalid expression.
    pub fn new(sources: &[String], compile: Compile) -> Result<Self, Vec<StatementError>> {
        let target = CompileTarget {
            level: ContextLevel::Span,
            names: PathSyntax::Short,
            functions: FunctionRegistry::Conditions,
            compile,
        };
        let results = sources.iter().map(|source| {
            let expression = read(source, |source| target.value(source))?;
            Ok((source.clone(), expression))
        });

        let mut errors = Vec::new();
        let expressions = keep(results, &mut errors);
        if errors.is_empty() {
            Ok(Self(expressions))
        } else {
            Err(errors)
        }
    }
}

/// Evaluates [`SpanExpressions`] for the spans of one scope.
#[derive(Debug)]
pub struct SpanEvaluator<'a>(EvalContext<'a>);

impl<'a> SpanEvaluator<'a> {
    /// Creates an evaluator for a scope of a request that has passed [`protos::check`].
    pub fn new(client: &'a ClientInfo, resource: Resource<'a>, scope: Scope<'a>) -> Self {
        let mut context = EvalContext::new(client);
        for (frame, message) in [
            (ContextFrame::ResourceEntry, resource.bytes()),
            (ContextFrame::Resource, resource.identity()),
            (ContextFrame::ScopeEntry, scope.bytes()),
            (ContextFrame::Scope, scope.identity()),
        ] {
            context.frame_mut(frame).reset(Cow::Borrowed(message));
        }
        Self(context)
    }

    /// Passes each expression's value to `visit` as a string. The string is empty if the value is
    /// nil or the expression fails.
    pub fn visit_strings(
        &mut self,
        expressions: &SpanExpressions,
        span: Span<'a>,
        report: Report<'_>,
        mut visit: impl FnMut(&str),
    ) {
        self.0
            .frame_mut(ContextFrame::Item)
            .reset(Cow::Borrowed(span.bytes()));
        self.0.item_memory = ItemMemory::default();

        for (source, expression) in &expressions.0 {
            match expression.get(EvalScope::of(&self.0)).and_then(text_like) {
                Ok(value) => visit(value.as_deref().unwrap_or_default()),
                Err(error) => {
                    report(source, &error);
                    visit("");
                }
            }
        }
    }
}

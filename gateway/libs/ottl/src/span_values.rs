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
use crate::program::{Report, StatementError, collect_valid, compile_text};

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
            let expression = compile_text(source, |source| target.value(source))?;
            Ok((source.clone(), expression))
        });

        let mut errors = Vec::new();
        let expressions = collect_valid(results, &mut errors);
        if errors.is_empty() {
            Ok(Self(expressions))
        } else {
            Err(errors)
        }
    }
}

/// Evaluates [`SpanExpressions`] for the spans of one scope.
#[derive(Debug)]
pub struct SpanEvaluator<'a> {
    context: EvalContext<'a>,
}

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
        Self { context }
    }

    /// Passes each expression's value to `visit` as a string. The string is empty if the value is
    /// nil or the expression fails. `name` is the name of the span, which saves a pass over it.
    pub fn visit_strings(
        &mut self,
        expressions: &'a SpanExpressions,
        span: Span<'a>,
        name: &str,
        report: Report<'_>,
        mut visit: impl FnMut(&str),
    ) {
        for (source, expression) in &expressions.0 {
            match expression {
                Expr::Path(path) if path.is_span_name() => visit(name),
                _ => {
                    self.context
                        .frame_mut(ContextFrame::Item)
                        .reset(Cow::Borrowed(span.bytes()));
                    self.context.item_memory = ItemMemory::default();
                    visit(&self.evaluate(source, expression, report));
                }
            }
        }
    }

    fn evaluate<'v>(
        &'v self,
        source: &str,
        expression: &'v Expr,
        report: Report<'_>,
    ) -> Cow<'v, str> {
        match expression
            .get(EvalScope::new(&self.context))
            .and_then(text_like)
        {
            Ok(value) => value.unwrap_or_default(),
            Err(error) => {
                report(source, &error);
                Cow::default()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        Message,
        common::v1::{AnyValue, KeyValue, any_value},
        resource,
        trace::v1 as trace,
    };

    use super::*;

    #[test]
    fn only_constant_resource_attributes_are_shared_between_spans() {
        let attributes = [("a", 1), ("b", 2)].map(|(key, number)| KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue {
                value: Some(any_value::Value::IntValue(number)),
            }),
            ..KeyValue::default()
        });
        let resource = trace::ResourceSpans {
            resource: Some(resource::v1::Resource {
                attributes: attributes.into(),
                ..Default::default()
            }),
            ..Default::default()
        }
        .encode_to_vec();
        let spans = ["a", "b"].map(|name| {
            trace::Span {
                name: name.to_owned(),
                ..Default::default()
            }
            .encode_to_vec()
        });
        let sources = [
            "span.name",
            r#"resource.attributes["b"]"#,
            r#"resource.attributes["missing"]"#,
            "resource.attributes[span.name]",
        ];
        let compile: Compile = |source| regex::Regex::new(source).map_err(crate::RegexError::new);
        let expressions = SpanExpressions::new(&sources.map(String::from), compile).unwrap();

        let client = ClientInfo::default();
        let mut evaluator = SpanEvaluator::new(&client, Resource::new(&resource), Scope::new(&[]));
        let mut values = Vec::new();
        for span in &spans {
            evaluator.visit_strings(
                &expressions,
                Span::new(span),
                Span::new(span).name(),
                &mut |_, error| panic!("{error}"),
                |value| values.push(value.to_owned()),
            );
        }
        assert_eq!(values, ["a", "2", "", "1", "b", "2", "", "2"]);
    }
}

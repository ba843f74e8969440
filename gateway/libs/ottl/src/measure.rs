//! Evaluates numeric expressions for each item of a request.

use std::borrow::Borrow;

use decoders::tracestate;
use protos::{Attribute, AttributeValue, MetricKind, Signal};

use crate::compile::{CompileTarget, belongs};
use crate::context::{ClientInfo, ContextFrame, ContextLevel, EvalContext};
use crate::eval::{Condition, EvalScope, Expr};
use crate::functions::{Compile, FunctionRegistry};
use crate::path::PathSyntax;
use crate::program::{ErrorMode, Report, StatementError, collect_valid, compile_text, matches_any};
use crate::walk::{ItemVisitor, walk};
use crate::{CompileError, EvalError, Value};

/// Numeric expressions, evaluated for the items of one context that meet any of the conditions.
#[derive(Clone, Debug)]
pub struct NumericExpressions {
    level: ContextLevel,
    /// If empty, every item matches.
    conditions: Vec<(String, Condition)>,
    values: Vec<(String, Expr)>,
    /// Expressions that return lists of attribute keys.
    key_lists: Vec<(String, Expr)>,
}

/// The result of an expression.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MeasuredNumber {
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
}

impl MeasuredNumber {
    /// Converts the number to a float.
    #[must_use]
    pub fn to_f64(self) -> f64 {
        match self {
            Self::Int(number) => number as f64,
            Self::Double(number) => number,
        }
    }
}

/// The owner of a set of attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeLevel {
    /// The item itself.
    Item,
    /// The item's scope.
    Scope,
    /// The item's resource.
    Resource,
}

/// The item that was measured.
#[derive(Clone, Copy, Debug)]
pub struct MeasuredItem<'v> {
    level: ContextLevel,
    context: &'v EvalContext<'v>,
    resource_number: usize,
    key_lists: &'v [Vec<String>],
}

impl<'v> MeasuredItem<'v> {
    /// The sorted result of the expression with this index in [`NumericExpressions::with_key_lists`].
    #[must_use]
    pub fn key_list(self, index: usize) -> &'v [String] {
        self.key_lists.get(index).map_or(&[], Vec::as_slice)
    }

    /// Identifies the item's resource within the request.
    #[must_use]
    pub fn resource_number(self) -> usize {
        self.resource_number
    }

    fn frame(self) -> ContextFrame {
        match self.level {
            ContextLevel::SpanEvent | ContextLevel::DataPoint => ContextFrame::Part,
            _ => ContextFrame::Item,
        }
    }

    /// The attributes of the item, its scope or its resource.
    pub fn attributes(self, around: AttributeLevel) -> impl Iterator<Item = Attribute<'v>> {
        let (frame, number) = self.locate_attributes(around);
        self.context.frame(frame).all(number).map(Attribute::new)
    }

    /// The message and field number of the attributes.
    fn locate_attributes(self, level: AttributeLevel) -> (ContextFrame, u32) {
        match level {
            AttributeLevel::Resource => (ContextFrame::Resource, 1),
            AttributeLevel::Scope => (ContextFrame::Scope, 3),
            AttributeLevel::Item => {
                let number = match (self.level, self.context.kind) {
                    (ContextLevel::Log, _) => 6,
                    (ContextLevel::Span, _) => 9,
                    (ContextLevel::SpanEvent, _) => 3,
                    (ContextLevel::DataPoint, Some(MetricKind::Histogram)) => 9,
                    (ContextLevel::DataPoint, Some(MetricKind::ExponentialHistogram)) => 1,
                    (ContextLevel::DataPoint, _) => 7,
                    // A metric has no attributes.
                    _ => u32::MAX,
                };
                (self.frame(), number)
            }
        }
    }

    /// Looks up an attribute of the item, its scope or its resource.
    #[must_use]
    pub fn attribute(self, around: AttributeLevel, name: &str) -> Option<AttributeValue<'v>> {
        let (frame, number) = self.locate_attributes(around);
        self.context
            .frame(frame)
            .attribute(number, name)
            .map(AttributeValue::new)
    }

    /// The start and end as Unix times in nanoseconds, or zeros if the item has no time.
    #[must_use]
    pub fn times(self) -> [u64; 2] {
        let record = self.context.frame(self.frame());
        match self.level {
            ContextLevel::Span => [record.number(7), record.number(8)],
            ContextLevel::DataPoint => [record.number(3); 2],
            ContextLevel::Log | ContextLevel::SpanEvent => [record.number(1); 2],
            _ => [0; 2],
        }
    }
}

/// A value of a measure could not be evaluated.
#[derive(Debug)]
struct ValueError<'m> {
    /// The expression that failed.
    text: &'m str,
    source: EvalError,
}

impl NumericExpressions {
    /// The text of each condition and expression.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        let expressions = self.values.iter().chain(&self.key_lists);
        let conditions = self.conditions.iter().map(|(text, _)| &**text);
        conditions.chain(expressions.map(|(text, _)| &**text))
    }

    /// Compiles conditions and numeric expressions for the context `level`.
    ///
    /// # Errors
    /// Returns every invalid condition and expression.
    pub fn new(
        signal: Signal,
        level: ContextLevel,
        conditions: &[impl AsRef<str>],
        values: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Self, Vec<StatementError>> {
        if !belongs(level, signal) {
            let error =
                CompileError::new(0, format!("{signal} have no OTTL context {}", level.name()));
            let text = String::new();
            return Err(vec![StatementError { text, error }]);
        }

        let target = CompileTarget {
            level,
            names: PathSyntax::Short,
            functions: FunctionRegistry::Measures,
            compile,
        };
        let mut errors = Vec::new();

        let conditions = conditions.iter().map(|text| {
            let text = text.as_ref();
            let condition = compile_text(text, |text| target.condition(text))?;
            Ok((text.to_owned(), condition))
        });
        let conditions = collect_valid(conditions, &mut errors);
        let values = values.iter().map(|text| {
            let text = text.as_ref();
            let value = compile_text(text, |text| target.value(text))?;
            Ok((text.to_owned(), value))
        });
        let values = collect_valid(values, &mut errors);

        if errors.is_empty() {
            Ok(Self {
                level,
                conditions,
                values,
                key_lists: Vec::new(),
            })
        } else {
            Err(errors)
        }
    }

    /// Adds expressions that return a list of attribute keys, or `nil` for none.
    ///
    /// # Errors
    /// Returns every invalid expression.
    pub fn with_key_lists(
        mut self,
        expressions: &[&str],
        compile: Compile,
    ) -> Result<Self, Vec<StatementError>> {
        let target = CompileTarget {
            level: self.level,
            names: PathSyntax::Short,
            functions: FunctionRegistry::Measures,
            compile,
        };
        let mut errors = Vec::new();
        let compiled = expressions.iter().map(|&text| {
            let value = compile_text(text, |text| target.value(text))?;
            Ok((text.to_owned(), value))
        });
        self.key_lists = collect_valid(compiled, &mut errors);
        if errors.is_empty() {
            Ok(self)
        } else {
            Err(errors)
        }
    }

    fn key_lists(&self, context: &EvalContext<'_>) -> Result<Vec<Vec<String>>, ValueError<'_>> {
        let mut lists = Vec::new();
        for (text, expression) in &self.key_lists {
            let keys = expression
                .get(EvalScope::new(context))
                .and_then(sorted_keys);
            lists.push(keys.map_err(|source| ValueError { text, source })?);
        }
        Ok(lists)
    }

    /// Evaluates the expressions. Returns `None` if the item is to be skipped.
    fn numbers(
        &self,
        context: &EvalContext<'_>,
    ) -> Result<Option<Vec<MeasuredNumber>>, ValueError<'_>> {
        let mut numbers = Vec::with_capacity(self.values.len());
        for (text, value) in &self.values {
            let fail = |source| ValueError { text, source };
            numbers.push(match value.get(EvalScope::new(context)).map_err(fail)? {
                Value::Int(number) => MeasuredNumber::Int(number),
                Value::Double(number) => MeasuredNumber::Double(number),
                // A missing value skips the item.
                Value::Nil => return Ok(None),
                other => {
                    let kind = other.type_name();
                    let message =
                        format!("failed to parse OTTL value of type {kind} into a number");
                    return Err(fail(EvalError::new(message)));
                }
            });
        }
        Ok(Some(numbers))
    }
}

/// The keys are sorted so that their order does not create separate series.
fn sorted_keys(list: Value<'_>) -> Result<Vec<String>, EvalError> {
    let invalid = |value: &Value<'_>| {
        let kind = value.type_name();
        EvalError::new(format!("expected a list of strings, but got {kind}"))
    };
    let elements = match list {
        Value::Nil => Vec::new(),
        Value::List(elements) => elements,
        other => return Err(invalid(&other)),
    };
    let mut keys = Vec::with_capacity(elements.len());
    for element in elements {
        match element {
            Value::Text(key) => keys.push(key.into_owned()),
            other => return Err(invalid(&other)),
        }
    }
    keys.sort_unstable();
    Ok(keys)
}

/// Measures all items of a request that has passed [`protos::check`]. `take` receives the index of
/// the measure, the item, and the results of the expressions.
///
/// # Errors
/// With [`ErrorMode::Propagate`], returns the first evaluation error.
pub fn measure(
    signal: Signal,
    body: &[u8],
    client: &ClientInfo,
    measures: &[impl Borrow<NumericExpressions>],
    mode: ErrorMode,
    report: Report<'_>,
    take: &mut dyn FnMut(usize, MeasuredItem<'_>, &[MeasuredNumber]),
) -> Result<(), EvalError> {
    let mut all = MeasureVisitor {
        measures: measures
            .iter()
            .map(Borrow::<NumericExpressions>::borrow)
            .collect(),
        resource_number: 0,
        mode,
        report,
        take,
    };
    walk(signal, body, client, &mut all).map(drop)
}

struct MeasureVisitor<'m, 'r> {
    measures: Vec<&'m NumericExpressions>,
    resource_number: usize,
    mode: ErrorMode,
    report: Report<'r>,
    take: &'r mut dyn FnMut(usize, MeasuredItem<'_>, &[MeasuredNumber]),
}

impl ItemVisitor for MeasureVisitor<'_, '_> {
    fn wants(&self, level: ContextLevel) -> bool {
        level == ContextLevel::Resource
            || self.measures.iter().any(|measure| measure.level == level)
    }

    fn drops(&self) -> bool {
        false
    }

    fn visit(
        &mut self,
        level: ContextLevel,
        context: &mut EvalContext<'_>,
    ) -> Result<bool, EvalError> {
        self.resource_number += usize::from(level == ContextLevel::Resource);
        let context = &*context;

        let measures = self.measures.iter().enumerate();
        for (index, measure) in measures.filter(|(_, measure)| measure.level == level) {
            let conditions = &measure.conditions;
            if !conditions.is_empty() && !matches_any(conditions, self.mode, context, self.report)?
            {
                continue;
            }
            let results = measure.numbers(context).and_then(|numbers| match numbers {
                Some(numbers) => Ok(Some((numbers, measure.key_lists(context)?))),
                None => Ok(None),
            });
            match results {
                Ok(Some((numbers, key_lists))) => {
                    let item = MeasuredItem {
                        level,
                        context,
                        resource_number: self.resource_number,
                        key_lists: &key_lists,
                    };
                    (self.take)(index, item, &numbers);
                }
                Ok(None) => {}
                Err(ValueError { text, source }) => match self.mode {
                    ErrorMode::Propagate => {
                        return Err(source.within(format!("failed to execute: {text}")));
                    }
                    ErrorMode::Ignore => (self.report)(text, &source),
                    ErrorMode::Silent => {}
                },
            }
        }
        Ok(true)
    }
}

/// The number of spans that a sampled span represents, according to its `tracestate`.
pub(crate) fn adjusted_count(trace_state: &str) -> f64 {
    let threshold = tracestate::find_threshold(trace_state);
    threshold.map_or(1.0, |threshold| 1.0 / threshold.probability())
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        ExportLogsServiceRequest, ExportTraceServiceRequest, Message,
        common::v1::{AnyValue, KeyValue, any_value},
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
        trace::v1::{ResourceSpans, ScopeSpans, Span},
    };
    use regex::Regex;

    use super::*;

    fn compile(source: &str) -> Result<Regex, crate::RegexError> {
        Regex::new(source).map_err(crate::RegexError::new)
    }

    fn attribute(key: &str, value: i64) -> KeyValue {
        let value = any_value::Value::IntValue(value);
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }
    }

    /// Measures log records with an attribute `n`. Returns the results, the number of errors, and
    /// whether it succeeded.
    fn measure_logs(
        conditions: &[&str],
        values: &[&str],
        mode: ErrorMode,
    ) -> (Vec<Vec<MeasuredNumber>>, usize, bool) {
        let record = |n| LogRecord {
            attributes: vec![attribute("n", n)],
            ..LogRecord::default()
        };
        let request = ExportLogsServiceRequest {
            resource_logs: vec![ResourceLogs {
                scope_logs: vec![ScopeLogs {
                    log_records: vec![record(1), record(2), LogRecord::default()],
                    ..ScopeLogs::default()
                }],
                ..ResourceLogs::default()
            }],
        };

        let measure =
            NumericExpressions::new(Signal::Logs, ContextLevel::Log, conditions, values, compile)
                .unwrap();
        let mut found = Vec::new();
        let mut failures = 0;

        let measured = super::measure(
            Signal::Logs,
            &request.encode_to_vec(),
            &ClientInfo::default(),
            &[measure],
            mode,
            &mut |_, _| failures += 1,
            &mut |_, item, numbers| {
                let n = item.attribute(AttributeLevel::Item, "n");
                assert_eq!(n.is_some(), numbers != [MeasuredNumber::Int(0)]);
                found.push(numbers.to_vec());
            },
        );
        (found, failures, measured.is_ok())
    }

    #[test]
    fn matching_items_are_measured() {
        let int = |numbers: &[i64]| -> Vec<Vec<MeasuredNumber>> {
            numbers
                .iter()
                .map(|number| vec![MeasuredNumber::Int(*number)])
                .collect()
        };
        let ignore = ErrorMode::Ignore;

        assert_eq!(
            measure_logs(&[], &["attributes[\"n\"]"], ignore),
            (int(&[1, 2]), 0, true)
        );
        assert_eq!(
            measure_logs(&["attributes[\"n\"] == 2"], &["1 + 1"], ignore),
            (int(&[2]), 0, true)
        );
        assert_eq!(
            measure_logs(&[], &["severity_text"], ignore),
            (Vec::new(), 3, true)
        );
        assert!(!measure_logs(&[], &["severity_text"], ErrorMode::Propagate).2);

        let invalid = NumericExpressions::new(
            Signal::Logs,
            ContextLevel::Log,
            &["x =="],
            &["nonsense("],
            compile,
        );
        assert_eq!(invalid.unwrap_err().len(), 2);
        assert!(
            NumericExpressions::new(Signal::Logs, ContextLevel::Span, &["true"], &["1"], compile)
                .is_err()
        );
    }

    #[test]
    fn adjusted_count_follows_threshold() {
        for (trace_state, expected) in [
            ("", 1.0),
            ("ot=th:8", 2.0),
            ("a=b,ot=rv:1;th:c", 4.0),
            ("ot=x", 1.0),
        ] {
            let span = Span {
                trace_state: trace_state.to_owned(),
                ..Span::default()
            };
            let request = ExportTraceServiceRequest {
                resource_spans: vec![ResourceSpans {
                    scope_spans: vec![ScopeSpans {
                        spans: vec![span],
                        ..ScopeSpans::default()
                    }],
                    ..ResourceSpans::default()
                }],
            };

            let none: [&str; 0] = [];
            let values = ["AdjustedCount()", "Int(AdjustedCount())"];
            let measure = NumericExpressions::new(
                Signal::Traces,
                ContextLevel::Span,
                &none,
                &values,
                compile,
            )
            .unwrap();

            let mut found = Vec::new();
            let measured = super::measure(
                Signal::Traces,
                &request.encode_to_vec(),
                &ClientInfo::default(),
                &[measure],
                ErrorMode::Propagate,
                &mut |_, _| {},
                &mut |_, _, numbers| found.extend_from_slice(numbers),
            );

            assert!(measured.is_ok());
            assert_eq!(
                found,
                [
                    MeasuredNumber::Double(expected),
                    MeasuredNumber::Int(expected as i64)
                ],
                "{trace_state}"
            );
        }
    }
}

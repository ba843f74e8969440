//! Operator expressions, such as `attributes.level == "debug" and body matches "^GET"`.
//!
//! The language is expr-lang, which the Collector uses.

mod collections;
mod error;
mod functions;
mod lexer;
mod parser;
mod run;
mod time;

use std::{borrow::Cow, sync::Arc};

use ottl::Compile;
use regex::Regex;

use crate::{ExpressionError, LogEntry, Value, field::FieldRoot};
use collections::PredicateFunction;
pub use error::CompileError;
use functions::BuiltinFunction;

/// A compiled expression.
#[derive(Clone, Debug)]
pub(crate) struct Expression {
    source: String,
    root: Arc<ExpressionNode>,
}

/// A node of the syntax tree.
#[derive(Debug)]
enum ExpressionNode {
    Literal(Value),
    /// The entry's body, attributes or resource.
    Root(FieldRoot),
    /// `#`, the current element in a predicate.
    Element,
    /// `#index` in a predicate.
    Index,
    /// `#acc` in `reduce`.
    Accumulator,
    Timestamp,
    Severity,
    SeverityText,
    /// `let name = value; body`.
    Let(Box<Self>, Box<Self>),
    /// A `let` variable, by the number of bindings declared after it.
    Variable(usize),
    /// A chain of comparisons such as `1 < x <= 5`.
    Chain(Box<Self>, Vec<(BinaryOperator, Self)>),
    /// A method of a time or duration. The first argument is the receiver.
    Method(time::Method, Vec<Self>),
    Array(Vec<Self>),
    Object(Vec<(Self, Self)>),
    /// Member access. With `is_optional`, a nil receiver yields nil.
    Member {
        of: Box<Self>,
        name: Box<Self>,
        is_optional: bool,
    },
    Slice {
        of: Box<Self>,
        from: Option<Box<Self>>,
        to: Option<Box<Self>>,
    },
    Not(Box<Self>),
    Minus(Box<Self>),
    Binary(BinaryOperator, Box<Self>, Box<Self>),
    /// A match against a literal regular expression.
    Matches(Box<Self>, Regex),
    /// A match against a computed regular expression.
    MatchesSome(Box<Self>, Box<Self>, Compile),
    Choice(Box<Self>, Box<Self>, Box<Self>),
    Call(&'static BuiltinFunction, Vec<Self>),
    /// A function that evaluates a predicate for each element of an array. The arguments start with the predicate.
    Each(PredicateFunction, Box<Self>, Vec<Self>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BinaryOperator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Contains,
    StartsWith,
    EndsWith,
    Range,
    Plus,
    Minus,
    Times,
    Divided,
    Modulo,
    Power,
    /// `??`: the left operand, unless it is nil.
    Coalesce,
    /// `?:`: the left operand, unless it is nil or false.
    Elvis,
}

impl Expression {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Fails if the expression is invalid.
    pub(crate) fn new(source: &str, compile: Compile) -> Result<Self, ExpressionError> {
        Self::with_body_fields(source, &[], compile)
    }

    /// Like [`Self::new`], with these fields of the body as variables.
    pub(crate) fn with_body_fields(
        source: &str,
        fields: &[&str],
        compile: Compile,
    ) -> Result<Self, ExpressionError> {
        let bindings: String = fields
            .iter()
            .flat_map(|name| ["let ", name, " = body.", name, "; "])
            .collect();
        let root = parser::parse(&(bindings + source), compile).map_err(|reason| {
            ExpressionError::Invalid {
                expression: source.to_owned(),
                reason: Box::new(reason),
            }
        })?;
        Ok(Self {
            source: source.to_owned(),
            root: Arc::new(root),
        })
    }

    /// Evaluates the expression for an entry.
    ///
    /// # Errors
    /// Fails if an operand has the wrong type.
    pub(crate) fn value<'e>(
        &'e self,
        entry: &'e LogEntry,
    ) -> Result<Cow<'e, Value>, ExpressionError> {
        let mut value = self.root.value(&run::EvalScope::new(entry));
        if let Ok(Cow::Owned(value)) = &mut value {
            time::stringify(value);
        }
        value.map_err(|reason| ExpressionError::Failed {
            expression: self.source.clone(),
            reason,
        })
    }

    /// Evaluates a boolean expression.
    ///
    /// # Errors
    /// Fails if evaluation fails or the result is not a boolean.
    pub(crate) fn is_true(&self, entry: &LogEntry) -> Result<bool, ExpressionError> {
        match &*self.value(entry)? {
            Value::Bool(value) => Ok(*value),
            other => Err(ExpressionError::NotBoolean {
                expression: self.source.clone(),
                value: other.to_string(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) fn compile(source: &str) -> Result<Regex, ottl::RegexError> {
        Regex::new(source).map_err(ottl::RegexError::new)
    }

    fn entry() -> LogEntry {
        let mut entry = LogEntry::new(
            json!({"msg": "GET /a", "n": 5, "list": [1, 2, 3]}),
            0,
            (0, 0),
        );
        *entry.attributes = json!({"log.file.path": "/var/log/a.log", "level": "Warn", "f": 1.5});
        *entry.resource = json!({"env": "prod"});
        entry
    }

    #[test]
    fn results_match_the_collector() {
        let entry = entry();
        for (source, expected) in [
            (
                r#"attributes["log.file.path"] == "/var/log/a.log""#,
                json!(true),
            ),
            ("attributes['missing'] == nil", json!(true)),
            (
                "body.msg matches '^GET' and resource.env != 'dev'",
                json!(true),
            ),
            ("attributes.missing matches '.'", json!(false)),
            ("not (body.n > 3) || attributes.f >= 1.5", json!(true)),
            ("body.msg contains 'ET' ? 'y' : 'n'", json!("y")),
            ("body.msg startsWith 'POST'", json!(false)),
            ("body.msg endsWith \"/a\"", json!(true)),
            ("'env' in resource", json!(true)),
            ("body.n not in [1, 2]", json!(true)),
            ("5 in 1..9", json!(true)),
            ("body.n + 2 * 3 - 1", json!(10)),
            ("7 / 2", json!(3.5)),
            ("7 % 4", json!(3)),
            ("2 ** 3", json!(8.0)),
            ("-body.n", json!(-5)),
            ("body.msg + '!'", json!("GET /a!")),
            ("lower(attributes.level)", json!("warn")),
            ("attributes.level | upper() | trimPrefix('WA')", json!("RN")),
            ("len(body.list) == 3 && body.list[-1] == 3", json!(true)),
            ("body.msg[0:3]", json!("GET")),
            ("all(body.list, {# > 0})", json!(true)),
            ("any(body.list, # > 3)", json!(false)),
            ("filter(body.list, {# != 2})", json!([1, 3])),
            ("map(body.list, # * 2)", json!([2, 4, 6])),
            ("count(body.list, # > 1)", json!(2)),
            ("body.missing?.deep ?? 'none'", json!("none")),
            (
                "{a: 1, 'b': [true, nil]}",
                json!({"a": 1, "b": [true, null]}),
            ),
            ("split('a,b', ',')[1]", json!("b")),
            ("string(body.n) + \"\\n\" + `\\n`", json!("5\n\\n")),
            ("$ == body", json!(true)),
            ("1 == 1.0", json!(true)),
            ("\"1\" == 1", json!(false)),
            ("!true || false == false", json!(true)),
        ] {
            let expression = Expression::new(source, compile).unwrap();
            let value = expression.value(&entry);
            assert_eq!(value.as_deref(), Ok(&expected), "{source}");
        }
    }

    fn assert_values(cases: &[(&str, Value)]) {
        let mut entry = entry();
        entry.timestamp = Some(1_767_323_045_500_000_000);
        for (source, expected) in cases {
            let expression = Expression::new(source, compile).unwrap();
            assert_eq!(
                expression.value(&entry).as_deref(),
                Ok(expected),
                "{source}"
            );
        }
    }

    #[test]
    fn statements_and_comments_are_supported() {
        assert_values(&[
            ("let a = 2; let b = a * 3; a + b", json!(8)),
            (
                "let n = 1; map(body.list, let m = # + n; m * 2)",
                json!([4, 6, 8]),
            ),
            (
                "if body.n > 9 { 'a' } else if body.n > 4 { 'b' } else { 'c' }",
                json!("b"),
            ),
            ("1 /* one */ + 2 // sum\n + 3", json!(6)),
            ("1 < body.n <= 5", json!(true)),
            ("1 < body.n < 5", json!(false)),
            ("body.missing?.a.b", json!(null)),
            ("0b101 + 0o10 + 0x10", json!(29)),
            ("severity_text == '' && severity == 0", json!(true)),
        ]);
    }

    #[test]
    fn times_and_durations_are_supported() {
        assert_values(&[
            (
                "timestamp > date('2026-01-02') + duration('3h')",
                json!(true),
            ),
            (
                "timestamp == date('2026-01-02T04:04:05.5+01:00')",
                json!(true),
            ),
            ("now() - duration('1h') < now()", json!(true)),
            (
                "(timestamp - date('02/01/2026', '02/01/2006')).Minutes() > 184",
                json!(true),
            ),
            (
                "[timestamp.Year(), timestamp.Hour(), timestamp.Unix()]",
                json!([2026, 3, 1_767_323_045]),
            ),
            (
                "timestamp.Format('Jan _2 15:04:05.000 Z07:00')",
                json!("Jan  2 03:04:05.500 Z"),
            ),
            ("timestamp.In(timezone('UTC')).Weekday()", json!(5)),
            ("duration('90s') * 2 == duration('3m')", json!(true)),
            ("string(duration('3661.5s'))", json!("1h1m1.5s")),
            (
                "[timestamp, duration('1500us')]",
                json!(["2026-01-02T03:04:05.5Z", "1.5ms"]),
            ),
        ]);
        let unset = Expression::new("timestamp.IsZero()", compile).unwrap();
        assert_eq!(unset.is_true(&entry()), Ok(true));
    }

    #[test]
    fn builtins_match_expr() {
        assert_values(&[
            (
                "[get(attributes, 'level'), get(body.list, 9), get(nil, 'a')]",
                json!(["Warn", null, null]),
            ),
            (
                "[toBase64('hi'), fromBase64('aGk=')]",
                json!(["aGk=", "hi"]),
            ),
            ("sort(concat([3], body.list), 'desc')", json!([3, 3, 2, 1])),
            ("sortBy(['bb', 'a'], len(#))", json!(["a", "bb"])),
            (
                "[splitAfter('a,b,', ','), split('a,b,c', ',', 2), split('ab', '')]",
                json!([["a,", "b,", ""], ["a", "b,c"], ["a", "b"]]),
            ),
            ("replace('aaa', 'a', 'b', 2)", json!("bba")),
            ("toPairs(resource)", json!([["env", "prod"]])),
            ("fromPairs([['a', 1]])", json!({"a": 1})),
            (
                "[[1, [2]], 2, 3] | flatten() | uniq() | reverse() | take(2)",
                json!([3, 2]),
            ),
            (
                "[mean(body.list), median([4, 1, 2, 3]), sum(body.list, # * 2)]",
                json!([2.0, 2.5, 12]),
            ),
            ("reduce(body.list, #acc + # * #index, 10)", json!(18)),
            (
                "[findIndex(body.list, # > 1), findLast(body.list, # < 3), findLastIndex(body.list, # > 5)]",
                json!([1, 2, null]),
            ),
            ("groupBy(body.list, # % 2)", json!({"1": [1, 3], "0": [2]})),
            ("groupBy(body.list, # > 1)[false]", json!([1])),
            ("max([[.25], [[-.75]]])", json!(0.25)),
            ("uniq([7, 7.0, 7.5])", json!([7, 7.5])),
            (
                "string({b: [1, 'x'], a: nil})",
                json!("map[a:<nil> b:[1 x]]"),
            ),
            ("timezone('UTC').String()", json!("UTC")),
            ("$env['body'].n", json!(5)),
            ("[false ?: 1, nil ?: 2, true ?: 3]", json!([1, 2, true])),
            ("any([1, 'a'], # > 0)", json!(true)),
            (
                "[bitand(6, 3), bitshl(1, 4), bitnot(0)]",
                json!([2, 16, -1]),
            ),
            (
                "toJSON({b: 1, a: 2})",
                json!("{\n  \"a\": 2,\n  \"b\": 1\n}"),
            ),
            (r#"fromJSON(`"\ud83d"`)"#, json!("\u{fffd}")),
        ]);
    }

    #[test]
    fn invalid_expressions_report_the_cause() {
        for (source, words) in [
            ("", "is missing"),
            ("body ==", "is missing"),
            ("body == 'x", "quote"),
            ("body matches '('", "("),
            ("lowercase(body)", "lowercase"),
            ("body.a b", "\"b\""),
            ("(1", ")"),
            ("bdy == 1", "bdy"),
            ("now().Tomorrow()", "Tomorrow"),
            ("1 /* open", "comment"),
            (&"(".repeat(5000), "nested"),
        ] {
            let error = Expression::new(source, compile).unwrap_err().to_string();
            assert!(error.contains(words), "{source}: {error}");
        }
        for source in [
            "body.msg.deep.deeper",
            "body.n > 'x'",
            "body.n startsWith 5",
            "lower(5)",
        ] {
            let expression = Expression::new(source, compile).unwrap();
            assert!(expression.value(&entry()).is_err(), "{source}");
        }
        let text = Expression::new("body.msg", compile).unwrap();
        assert!(text.is_true(&entry()).is_err());
    }
}

//! Compares function results with those of the Collector.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use protos::write;

use crate::Value;
use crate::compile::CompileTarget;
use crate::context::{ClientInfo, ContextFrame, ContextLevel, EvalContext};
use crate::eval::EvalScope;
use crate::functions::FunctionRegistry;
use crate::path::{PathSyntax, hex};
use crate::value::{OrderedMap, write_attribute};

fn compile(pattern: &str) -> Result<regex::Regex, crate::RegexError> {
    let reason = |error: regex::Error| {
        error
            .to_string()
            .lines()
            .last()
            .unwrap_or_default()
            .to_owned()
    };
    regex::Regex::new(pattern).map_err(|error| crate::RegexError::new(reason(error)))
}

const TARGET: CompileTarget = CompileTarget {
    level: ContextLevel::Log,
    names: PathSyntax::Short,
    functions: FunctionRegistry::Transform,
    compile,
};

fn map<'v, const N: usize>(entries: [(&'v str, Value<'v>); N]) -> Value<'v> {
    OrderedMap::from_iter(entries).into()
}

/// A log record with an attribute of each type.
pub(crate) fn record() -> Vec<u8> {
    let mut record = Vec::new();
    write::fixed64(&mut record, 1, 1_700_000_000_123_456_789);
    write::varint(&mut record, 2, 9);
    write::bytes(&mut record, 3, b"INFO");
    let body = Value::from("a log line").encoded().unwrap();
    write::bytes(&mut record, 5, &body);

    let json = r#"{"a":1,"b":[true,null,"x"],"c":{"d":2.5}}"#;
    let xml = r#"<a><b id="1">x</b><b id="2" k="v">y<c/></b><d>z</d></a>"#;
    let attributes = [
        ("text", "Hello World".into()),
        ("int", Value::Int(42)),
        ("double", 1.5.into()),
        ("bool", true.into()),
        ("bytes", Value::Bytes(vec![1, 2, 255].into())),
        (
            "list",
            Value::List(vec![Value::Int(1), "two".into(), 3.0.into()]),
        ),
        (
            "map",
            map([("k", "v".into()), ("n", map([("x", Value::Int(1))]))]),
        ),
        ("empty", "".into()),
        ("num", "17".into()),
        ("json", json.into()),
        ("xml", xml.into()),
    ];
    for (key, value) in attributes {
        write_attribute(&mut record, 6, key, &value.encoded().unwrap());
    }

    let id: Vec<u8> = (1..=16).collect();
    write::bytes(&mut record, 9, &id);
    write::bytes(&mut record, 10, &id[..8]);
    record
}

fn context<'a>(client: &'a ClientInfo, record: &'a [u8]) -> EvalContext<'a> {
    let mut context = EvalContext::new(client);
    context
        .frame_mut(ContextFrame::Item)
        .reset(Cow::Borrowed(record));
    let mut resource = Vec::new();
    let name = Value::from("shop").encoded().unwrap();
    write_attribute(&mut resource, 1, "service.name", &name);
    context
        .frame_mut(ContextFrame::Resource)
        .reset(resource.into());
    context.frame_mut(ContextFrame::Scope).set_text(1, "driver");
    context
}

/// Formats a value so that its type is visible.
fn render_value(value: &Value<'_>) -> String {
    let quote = |text: &str| {
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        let text = text.replace('\n', "\\n").replace('\u{1}', "\\x01");
        format!("\"{}\"", text.replace('\u{2}', "\\x02"))
    };
    match value {
        Value::Nil => "nil".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Double(number) => format!("f{number:?}"),
        Value::Text(text) => quote(text),
        Value::Bytes(bytes) => format!("0x{}", hex(bytes)),
        Value::List(values) => {
            let values: Vec<String> = values.iter().map(render_value).collect();
            format!("[{}]", values.join(","))
        }
        Value::Map(OrderedMap(entries)) => {
            let mut entries: Vec<String> = entries
                .iter()
                .map(|(key, value)| format!("{}:{}", quote(key), render_value(value)))
                .collect();
            entries.sort();
            format!("{{{}}}", entries.join(","))
        }
        Value::Time(time) => format!("t{}", time.rfc3339()),
        Value::Duration(nanoseconds) => format!("d{nanoseconds}"),
        Value::Id(id) => format!("id{}", hex(id.bytes())),
        Value::Messages(name, _) => (*name).to_owned(),
    }
}

fn evaluate_value(text: &str) -> String {
    let client = ClientInfo::default();
    let record = record();
    let context = context(&client, &record);
    match TARGET.value(text) {
        Err(error) => format!("PARSE {}", error.message),
        Ok(value) => match value.get(EvalScope::new(&context)) {
            Ok(value) => render_value(&value),
            Err(error) => format!("ERROR {error}"),
        },
    }
}

/// Runs a statement and lists the fields that it changed.
fn apply_statement(text: &str) -> String {
    let client = ClientInfo::default();
    let record = record();
    let mut context = context(&client, &record);
    let statement = match TARGET.statement(text) {
        Err(error) => return format!("PARSE {}", error.message),
        Ok(statement) => statement,
    };
    let before = list_fields(&context);
    if let Err(error) = statement.apply(&mut context) {
        return format!("ERROR {error}");
    }
    let after = list_fields(&context);
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changes = names
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name));
    let changes: Vec<String> = changes
        .map(|name| match after.get(name) {
            Some(value) => format!("{name}={value}"),
            None => format!("-{name}"),
        })
        .collect();
    if changes.is_empty() {
        "nothing".to_owned()
    } else {
        changes.join(" ")
    }
}

/// The fields that a statement can change, by name.
fn list_fields(context: &EvalContext<'_>) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    for path in [
        "attributes",
        "body",
        "severity_number",
        "severity_text",
        "resource.attributes",
        "time_unix_nano",
    ] {
        match TARGET
            .value(path)
            .unwrap()
            .get(EvalScope::new(context))
            .unwrap()
        {
            Value::Map(OrderedMap(entries)) if path.ends_with("attributes") => {
                let prefix = path.strip_suffix("attributes").unwrap_or_default();
                fields.extend(
                    entries
                        .iter()
                        .map(|(key, value)| (format!("{prefix}{key:?}"), render_value(value))),
                );
            }
            value => {
                fields.insert(path.to_owned(), render_value(&value));
            }
        }
    }
    fields
}

fn evaluate_condition(text: &str) -> String {
    let client = ClientInfo::default();
    let record = record();
    let context = context(&client, &record);
    match TARGET.condition(text) {
        Err(error) => format!("PARSE {}", error.message),
        Ok(condition) => match condition.is_true(EvalScope::new(&context)) {
            Ok(value) => value.to_string(),
            Err(error) => format!("ERROR {error}"),
        },
    }
}

/// Pairs of lines: an expression, a condition after `?` or a statement after `!`, then the result
/// that the Collector gives.
const VALUES: &str = include_str!("values.txt");

#[test]
fn functions_match_the_collector() {
    let mut mismatches = String::new();
    let mut lines = VALUES.lines();
    while let (Some(text), Some(expected)) = (lines.next(), lines.next()) {
        let found = match (text.strip_prefix("! "), text.strip_prefix("? ")) {
            (Some(text), _) => apply_statement(text),
            (_, Some(text)) => evaluate_condition(text),
            _ => evaluate_value(text),
        };
        if found != expected.trim_start() {
            mismatches += &format!("{text}\n{expected}\n    {found}\n");
        }
    }
    assert!(mismatches.is_empty(), "{mismatches}");
}

#[test]
fn large_json_integers_keep_their_digits() {
    assert_eq!(
        evaluate_value(
            r#"ParseJSON("[9007199254740991, 9007199254740992, -1234567890123456789, 9223372036854775808, 1e19]")"#
        ),
        r#"[f9007199254740991.0,9007199254740992,-1234567890123456789,"9223372036854775808",f1e19]"#
    );
}

#[test]
fn replacements_reach_strings_in_lists_and_maps() {
    let list = r#""list"=[1,"*",f3.0]"#;
    let map = r#""map"={"k":"*","n":{"x":1}}"#;
    let both = format!("{list} {map}");
    for (statement, expected) in [
        (r#"replace_pattern(attributes["list"], "^two$", "*")"#, list),
        (r#"replace_match(attributes["map"], "v", "*")"#, map),
        (
            r#"replace_all_matches(attributes, "{two,v}", "*")"#,
            both.as_str(),
        ),
        (
            r#"replace_all_patterns(attributes, "value", "^(two|v)$", "*")"#,
            both.as_str(),
        ),
        (
            r#"replace_all_patterns(attributes, "value", "^(two|v)$", "*", recursive=true)"#,
            both.as_str(),
        ),
        (
            r#"replace_all_patterns(attributes, "value", "^(two|v)$", "*", recursive=false)"#,
            "nothing",
        ),
    ] {
        assert_eq!(apply_statement(statement), expected, "{statement}");
    }
}

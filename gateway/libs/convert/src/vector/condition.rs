//! Converts VRL conditions and values to Go template expressions.

use super::{
    field_types,
    vrl::{self, VrlExpr},
    word_classes,
};
use crate::{body::quote, events::extracted_name};

/// Fields that every event of their source has.
const ALWAYS_SET: [&str; 6] = [
    "message",
    "file",
    "container_name",
    "kubernetes.container_name",
    "kubernetes.pod_name",
    "kubernetes.pod_namespace",
];

/// Parses a condition, and spells out the types and character classes that VRL implies.
pub(super) fn parse(text: &str) -> Option<VrlExpr> {
    let mut condition = vrl::parse_condition(text)?;
    rewrite_patterns(&mut condition);
    field_types::add_type_tests(condition)
}

fn rewrite_patterns(term: &mut VrlExpr) {
    match term {
        VrlExpr::Pattern(pattern) => *pattern = word_classes::to_unicode(pattern),
        VrlExpr::Call(_, values) => values.iter_mut().for_each(rewrite_patterns),
        VrlExpr::Not(inner) => rewrite_patterns(inner),
        VrlExpr::Binary(left, _, right) => {
            rewrite_patterns(left);
            rewrite_patterns(right);
        }
        _ => {}
    }
}

/// Converts a condition. Returns `None` if no template is equivalent.
pub(super) fn to_template(condition: &VrlExpr) -> Option<String> {
    convert_term(condition, true)
}

/// A VRL function that fails on a missing field makes the whole condition false. A template can
/// only make that one term false, which is equivalent if `false_decides` the whole condition.
fn convert_term(condition: &VrlExpr, false_decides: bool) -> Option<String> {
    let term = match condition.bare() {
        VrlExpr::Literal(word, _) if matches!(word.as_str(), "true" | "false") => word.clone(),
        VrlExpr::Not(inner) => return Some(format!("(not {})", convert_term(inner, false)?)),
        VrlExpr::Binary(left, sign @ ("&&" | "||"), right) => {
            let is_and = *sign == "&&";
            let left = convert_term(left, false_decides && is_and)?;
            let right = convert_term(right, false_decides)?;
            let function = if is_and { "and" } else { "or" };
            return Some(format!("({function} {left} {right})"));
        }
        VrlExpr::Binary(left, sign, right) => {
            let function = if *sign == "==" { "eq" } else { "ne" };
            format!("({function} {} {})", to_operand(left)?, to_operand(right)?)
        }
        VrlExpr::Call(call, arguments) => convert_predicate(call, arguments)?,
        _ => return None,
    };
    let mut guards = String::new();
    required_fields(condition, &mut guards);
    if guards.is_empty() {
        return Some(term);
    }
    false_decides.then(|| format!("(and {guards}{term})"))
}

/// Appends a test for each field whose absence makes a function in the term fail.
fn required_fields(term: &VrlExpr, guards: &mut String) {
    match term {
        VrlExpr::Call(call, parts) if matches!(call.as_str(), "includes" | "to_string") => {
            parts.iter().for_each(|part| required_fields(part, guards));
        }
        VrlExpr::Call(..) => term.paths(&mut |path| {
            if !ALWAYS_SET.contains(&path) {
                guards.push_str(&format!(".{} ", extracted_name(path)));
            }
        }),
        VrlExpr::Binary(left, _, right) => {
            required_fields(left, guards);
            required_fields(right, guards);
        }
        _ => {}
    }
}

fn convert_predicate(call: &str, arguments: &[VrlExpr]) -> Option<String> {
    let [first, second] = arguments else {
        return None;
    };
    let (function, argument) = match (call, first, second) {
        ("includes", VrlExpr::List(values), _) => {
            let value = to_operand(second)?;
            let tests = values
                .iter()
                .map(|other| Some(format!(" (eq {value} {})", to_operand(other)?)));
            return Some(format!("(or false{})", tests.collect::<Option<String>>()?));
        }
        ("match", _, VrlExpr::Pattern(pattern)) => {
            // In a template, an invalid pattern silently matches nothing.
            gocompat::regexp::search(pattern).ok()?;
            ("regexMatch", quote(pattern))
        }
        ("contains", ..) => ("contains", to_operand(second)?),
        ("starts_with", ..) => ("hasPrefix", to_operand(second)?),
        ("ends_with", ..) => ("hasSuffix", to_operand(second)?),
        _ => return None,
    };
    Some(format!("({function} {argument} {})", to_operand(first)?))
}

/// Returns a field's name in a template.
pub(super) fn value_name(path: &str) -> String {
    match path {
        "message" => "Entry".to_owned(),
        path => extracted_name(path),
    }
}

/// Converts a value to a template expression of type string.
pub(super) fn to_operand(value: &VrlExpr) -> Option<String> {
    match value.bare() {
        // Labels cannot distinguish an empty value from a missing one.
        VrlExpr::Literal(text, _) if !text.is_empty() => Some(quote(text)),
        VrlExpr::Field(path) if path == "message" => Some(".Entry".to_owned()),
        VrlExpr::Field(path) if !path.is_empty() => {
            Some(format!("(toString .{})", extracted_name(path)))
        }
        VrlExpr::Variable(path) if path.contains('.') => {
            Some(format!("(toString .{})", extracted_name(path)))
        }
        VrlExpr::Call(call, arguments) => {
            let (function, input) = match (call.as_str(), arguments.as_slice()) {
                ("downcase", [input]) => ("ToLower", input),
                ("upcase", [input]) => ("ToUpper", input),
                ("strip_whitespace", [input]) => ("TrimSpace", input),
                _ => return None,
            };
            Some(format!("({function} {})", to_operand(input)?))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_conditions_become_templates() {
        for (condition, expected) in [
            (
                r#".level == "error""#,
                Some(r#"(eq (toString .level) "error")"#),
            ),
            (
                r#"!contains(string!(.message), "GET /") && .a.b != 1"#,
                Some(
                    r#"(and (not (contains "GET /" .Entry)) (or (ne (toString .a_b) "1") (ne (toString .a_b__type) "number")))"#,
                ),
            ),
            (
                r#".a == "true""#,
                Some(r#"(and (eq (toString .a) "true") (ne (toString .a__type) "boolean"))"#),
            ),
            (
                "includes([1.50], .a)",
                Some(
                    r#"(and (or false (eq (toString .a) "1.5")) (eq (toString .a__type) "number"))"#,
                ),
            ),
            (
                r#"to_string!(.a) == "1""#,
                Some(r#"(eq (toString .a) "1")"#),
            ),
            (r#"includes([1, "a"], .a)"#, None),
            ("match(.message, r'(?-u)a')", None),
            (
                r#"match(.file, r'\.log$') || includes(["a"], downcase!(.x))"#,
                Some(
                    r#"(or (regexMatch "\\.log$" (toString .filename)) (and .x (or false (eq (ToLower (toString .x)) "a"))))"#,
                ),
            ),
            (r#"!contains(string!(.x), "a")"#, None),
            (r#"contains(string!(.x), "a") || .y == 1"#, None),
            (r#"contains(.message, "a", case_sensitive: false)"#, None),
            (r#"(.a ?? "b") == "b""#, None),
            (r#".a == """#, None),
            ("exists(.a)", None),
            ("to_int!(.status) == 7", None),
            ("now() == 1", None),
        ] {
            let found = parse(condition).as_ref().and_then(to_template);
            assert_eq!(found.as_deref(), expected, "{condition}");
        }
    }
}

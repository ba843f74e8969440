//! Builds the OTTL statements of a parser, filter or output.

use super::{
    directive::Directive,
    strings::{alloy_expression, is_dynamic, ottl_literal, ruby_string},
};
use crate::body::{BlockBody, list, quote};

pub(crate) const TAG: &str = r#"attributes["fluent.tag"]"#;

/// Marks an event for the filter processor, because a transform cannot drop it.
const DROP: &str = r#"attributes["fluent.drop"]"#;

/// Marks an event that failed to parse.
const UNPARSED: &str = r#"attributes["fluent.unparsed"]"#;

/// Statements that share a `cache`. One that fails has no effect, so a default can be set first.
#[derive(Default)]
pub(crate) struct StatementGroup {
    /// Selects the events that the statements apply to.
    pub(crate) condition: Option<String>,
    statements: Vec<String>,
    variables: usize,
    drops: bool,
    may_fail: bool,
    /// Whether the client gets an error for an event that fails to parse.
    pub(crate) refuses_unparsed: bool,
}

impl StatementGroup {
    pub(crate) fn push(&mut self, statement: impl Into<String>) {
        self.statements.push(statement.into());
    }

    pub(crate) fn set(&mut self, path: &str, value: &str) {
        self.push(format!("set({path}, {value})"));
    }

    pub(crate) fn set_if(&mut self, path: &str, value: &str, condition: &str) {
        self.push(format!("set({path}, {value}) where {condition}"));
    }

    /// Returns a new variable with the last of these values that is neither nil nor an error.
    pub(crate) fn variable(&mut self, values: &[&str]) -> String {
        self.variables += 1;
        let path = format!("cache[\"v{}\"]", self.variables);
        for value in values {
            self.set(&path, value);
        }
        path
    }

    /// Returns a variable with a value as a string, which is empty for nil, as in Ruby.
    pub(crate) fn stringify(&mut self, value: &str) -> String {
        self.variable(&["\"\"", &format!("RubyString({value})")])
    }

    pub(crate) fn drop_if(&mut self, condition: &str) {
        self.drops = true;
        self.set_if(DROP, "true", condition);
    }

    /// Marks an event as unparsed, unless a rule has dropped it.
    pub(crate) fn fail_if(&mut self, condition: &str) {
        self.may_fail = true;
        self.set_if(UNPARSED, "true", &format!("{condition} and {DROP} == nil"));
    }

    pub(crate) fn drops(&self) -> bool {
        self.drops
    }
}

/// The arguments of `otelcol.processor.transform`, unless there are no statements.
pub(crate) fn transform_arguments(groups: &[StatementGroup]) -> Option<BlockBody> {
    let mut groups = groups
        .iter()
        .filter(|it| !it.statements.is_empty())
        .peekable();
    groups.peek()?;
    let mut body = BlockBody::default();
    body.set("error_mode", quote("silent"));
    for group in groups {
        let mut block = BlockBody::default();
        block.set("context", quote("log"));
        if let Some(condition) = &group.condition {
            block.set("conditions", list(&[alloy_expression(condition)]));
        }
        let lines: String = group
            .statements
            .iter()
            .map(|it| alloy_expression(it) + ",\n")
            .collect();
        block.set("statements", format!("[\n{lines}]"));
        body.block("log_statements", block);
    }
    Some(body)
}

/// The arguments of `otelcol.processor.filter`.
pub(crate) fn drop_marked() -> BlockBody {
    add_condition(BlockBody::default(), DROP)
}

/// The arguments of the `otelcol.processor.filter` for unparsed events, if there can be any.
pub(crate) fn report_unparsed(groups: &[StatementGroup]) -> Option<BlockBody> {
    let group = groups.iter().find(|group| group.may_fail)?;
    let action = if group.refuses_unparsed {
        "refuse"
    } else {
        "drop"
    };
    let mut body = BlockBody::default();
    body.set("unparsed", quote(action));
    Some(add_condition(body, UNPARSED))
}

fn add_condition(mut body: BlockBody, mark: &str) -> BlockBody {
    let mut logs = BlockBody::default();
    logs.set("conditions", format!("[`log.{mark} == true`]"));
    body.block("log_conditions", logs);
    body
}

/// The path of a map's member.
pub(crate) fn member_path(map: &str, key: &str) -> String {
    format!("{map}[{}]", ottl_literal(key))
}

/// Joins expressions for strings.
pub(crate) fn concat_strings(mut parts: Vec<String>) -> String {
    parts.retain(|part| part != "\"\"");
    match parts.as_slice() {
        [] => quote(""),
        [only] => only.clone(),
        _ => format!("Concat({}, \"\")", list(&parts)),
    }
}

/// A part of a tag. A negative index counts from the end.
pub(crate) fn tag_part(tag: &str, index: &str) -> Option<String> {
    Some(match index.parse::<i8>().ok()? {
        index @ 0.. => format!("Split({tag}, \".\")[{index}]"),
        index => format!(
            r#"ExtractPatterns({tag}, "(?P<part>[^.]*)(?:[.][^.]*){{{}}}$")["part"]"#,
            -1 - index
        ),
    })
}

/// A field of the record.
pub(crate) struct RecordField {
    parent: String,
    key: String,
}

impl RecordField {
    /// Parses a record accessor from the parameter `key`: a name, `$.a.b` or `$['a']['b']`.
    pub(crate) fn new(directive: &Directive, key: &str, accessor: &str) -> Self {
        let keys: Option<Vec<&str>> = if is_dynamic(accessor) {
            None
        } else if let Some(dotted) = accessor.strip_prefix("$.") {
            (!dotted.contains('[')).then(|| dotted.split('.').collect())
        } else if let Some(bracketed) = accessor.strip_prefix("$[") {
            bracketed
                .strip_suffix(']')
                .and_then(|it| it.split("][").map(ruby_string).collect())
        } else {
            Some(vec![accessor])
        };
        let mut keys = keys.unwrap_or_else(|| {
            directive.reject(
                key,
                "expected a name, `$.a.b` or `$['a']['b']`, without array indexes",
            );
            vec![accessor]
        });
        Self {
            key: keys.pop().unwrap_or_default().to_owned(),
            parent: keys
                .into_iter()
                .fold("body".to_owned(), |path, key| member_path(&path, key)),
        }
    }

    pub(crate) fn path(&self) -> String {
        member_path(&self.parent, &self.key)
    }

    /// The condition that the field exists, even as null. It does not fail if a parent is missing.
    pub(crate) fn exists(&self) -> String {
        let ends = self
            .parent
            .match_indices("\"]")
            .map(|(index, end)| index + end.len());
        let mut tests: Vec<_> = ends
            .map(|end| format!("IsMap({})", &self.parent[..end]))
            .collect();
        tests.push(format!(
            "ContainsValue(Keys({}), {})",
            self.parent,
            ottl_literal(&self.key)
        ));
        format!("({})", tests.join(" and "))
    }

    /// The statement that removes the field.
    pub(crate) fn deletion(&self) -> String {
        format!("delete_key({}, {})", self.parent, ottl_literal(&self.key))
    }
}

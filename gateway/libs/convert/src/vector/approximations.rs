//! Finds VRL statements whose stages give another result than Vector for some lines.
//!
//! If a function fails, Vector forwards the original event. Stages fail independently of each other.

use std::collections::BTreeSet;

use super::{
    remap::SOURCE_FIELDS,
    vrl::{VrlExpr, VrlStatement},
};

/// What the earlier statements of a program did.
#[derive(Default)]
pub(super) struct ProgramEffects {
    /// The changed fields that affect the output. The empty path is the whole event.
    changed: BTreeSet<String>,
    /// The fields that were set to a literal, and therefore exist.
    constants: BTreeSet<String>,
    has_fallible_parser: bool,
    has_fallible_function: bool,
}

impl ProgramEffects {
    /// Records a statement, and returns why it is not exact. `read` holds the fields that are used.
    pub(super) fn add(
        &mut self,
        statement: &VrlStatement,
        read: &BTreeSet<String>,
    ) -> Option<&'static str> {
        let (target, value) = match statement {
            VrlStatement::Set(target, value) | VrlStatement::Merge(target, value) => {
                (target, Some(value))
            }
            VrlStatement::Do(VrlExpr::Call(_, fields)) => (fields.first()?, None),
            _ => return None,
        };
        let target = match target {
            VrlExpr::Field(path) if affects_output(path, read) => Some(path),
            _ => None,
        };

        let mut inputs = Vec::new();
        if let Some(value) = value {
            value.paths(&mut |path| inputs.push(path.to_owned()));
        }

        let may_be_missing = inputs.iter().any(|path| {
            !path.is_empty() && !is_from_source(path) && !self.constants.contains(path)
        });
        let is_parser = value.is_some_and(VrlExpr::may_abort);
        let is_function =
            may_be_missing && matches!(value, Some(VrlExpr::Call(call, _)) if call != "to_string");
        // After a parser has failed, copying one of its fields has no effect either.
        let is_skipped = self.has_fallible_function
            || self.has_fallible_parser && inputs.iter().any(|path| is_from_source(path));

        let reason = if (is_parser || is_function) && !self.changed.is_empty() {
            Some("if it fails, Vector undoes the earlier statements, but stages do not")
        } else if is_skipped && target.is_some() {
            Some("Vector skips it if an earlier statement fails, but stages do not")
        } else if may_be_missing
            && target.is_some_and(|path| self.changed.contains(path) || is_from_source(path))
        {
            Some("if the value is missing, the field keeps its old value")
        } else {
            value.and_then(dialect_difference)
        };

        if matches!(value, Some(VrlExpr::Literal(..))) {
            self.constants.extend(target.cloned());
        }
        self.changed.extend(target.cloned());
        self.has_fallible_parser |= is_parser;
        self.has_fallible_function |= is_function;
        reason
    }
}

fn affects_output(path: &str, read: &BTreeSet<String>) -> bool {
    let parent = format!("{path}.");
    matches!(path, "" | "timestamp") || read.iter().any(|it| it == path || it.starts_with(&parent))
}

pub(super) fn is_from_source(path: &str) -> bool {
    path == "message" || SOURCE_FIELDS.contains(&path) || path.starts_with("kubernetes.")
}

/// Returns how a parser or regular expression in `value` differs from Vector's.
pub(super) fn dialect_difference(value: &VrlExpr) -> Option<&'static str> {
    match value {
        VrlExpr::Pattern(pattern) => [r"\w", r"\W", r"\b", r"\B"]
            .iter()
            .any(|class| pattern.contains(class))
            .then_some(r"`\w` and `\b` apply only to ASCII; use an explicit character class"),
        VrlExpr::Call(call, _) if call == "parse_logfmt" || call == "parse_key_value" => {
            Some("`stage.logfmt` does not support single quotes or keys without a value")
        }
        VrlExpr::Call(_, values) | VrlExpr::List(values) => {
            values.iter().find_map(dialect_difference)
        }
        VrlExpr::Not(value) => dialect_difference(value),
        VrlExpr::Binary(left, _, right) => {
            dialect_difference(left).or_else(|| dialect_difference(right))
        }
        VrlExpr::Literal(..) | VrlExpr::Field(_) | VrlExpr::Variable(_) => None,
    }
}

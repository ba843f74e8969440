//! Converts VRL programs to stages.
//!
//! Stages can extract fields from a line and set labels, but cannot re-encode an event. A statement
//! is therefore exact only if the sinks send just the message.

use std::collections::BTreeSet;

use super::{
    VectorTopology,
    approximations::ProgramEffects,
    condition::{to_operand, value_name},
    field_types::{copied_field, type_path, typed_field},
    vrl::{self, LiteralType, VrlExpr, VrlStatement},
};
use crate::{
    body::{BlockBody, quote},
    events::{self, extracted_name},
    report::DiagnosticLevel,
    scalar::VariableSyntax,
    table::{Converter, sorted_object},
    timestamp,
    yaml::YamlNode,
};

/// Fields that sources set. A parsed line overrides them only if it has the same key.
pub(super) const SOURCE_FIELDS: [&str; 5] =
    ["file", "host", "hostname", "container_name", "stream"];

/// The reason why a statement is not exact. An approximation may have been added anyway.
type Inexact = &'static str;

const UNSUPPORTED: Inexact = "it has no equivalent stage";
const NOT_ENCODED: Inexact = "a sink encodes the whole event, but the generated configuration \
    sends the line as it was read, without this change";
const ROLLED_BACK: Inexact = "Vector undoes it if a parser in this program fails, but the generated configuration \
     applies it to every line";

/// Parses a program into statements with their line numbers in the file.
pub(super) fn parse_statements(program: &YamlNode) -> Vec<(usize, VrlStatement)> {
    let text = program.text().unwrap_or_default();
    // A multi-line string starts on the line after its opening marker.
    let first = program.line + usize::from(text.contains('\n'));
    let statements = vrl::parse_program(text).into_iter();
    statements
        .map(|(line, statement)| (first + line, statement))
        .collect()
}

struct RemapConverter<'a> {
    /// The fields that are used anywhere in the file.
    read: &'a BTreeSet<String>,
    /// The fields that this program uses.
    read_here: BTreeSet<String>,
    /// Whether a sink encodes all fields rather than only the message.
    encodes_fields: bool,
    /// Whether the program calls a parser with `!`, which aborts it on failure.
    may_abort: bool,
    variables: VariableSyntax,
    /// The VRL variables that hold a pattern or a parser's result.
    bindings: Vec<(String, VrlExpr)>,
    stages: &'a mut BlockBody,
}

/// Adds the stages for a program, and reports an error for each statement that is not exact.
pub(super) fn add_stages(
    vector: &VectorTopology<'_>,
    converter: &mut Converter,
    label: &str,
    program: &YamlNode,
    stages: &mut BlockBody,
) {
    let statements = parse_statements(program);
    let mut remap = RemapConverter {
        read: &vector.read,
        read_here: BTreeSet::new(),
        encodes_fields: vector.sinks.iter().any(super::sinks::encodes_fields),
        may_abort: false,
        variables: converter.variables,
        bindings: Vec::new(),
        stages,
    };
    for (_, statement) in &statements {
        if let VrlStatement::Set(_, value) | VrlStatement::Merge(_, value) = statement {
            remap.may_abort |= value.may_abort();
            value.paths(&mut |path| {
                remap.read_here.insert(path.to_owned());
            });
        }
    }

    check_deleted_fields(converter, &statements);
    check_variables(vector, converter, &statements);

    let mut effects = ProgramEffects::default();
    for (line, statement) in statements {
        if matches!(&statement, VrlStatement::Do(VrlExpr::Call(call, _)) if call == "log") {
            let message = "`log` is ignored: stages do not write log messages";
            converter.report.add(DiagnosticLevel::Info, line, message);
        } else if let Err(reason) = remap.statement(&statement) {
            let message = format!(
                "this statement is not converted: {reason}; rewrite it in `loki.process.{label}`"
            );
            if reason == ROLLED_BACK && !remap.encodes_fields
                || reason != UNSUPPORTED && only_parses(&statement)
            {
                converter.report.inexact(line, message);
            } else {
                converter.report.error(line, message);
            }
        } else if let Some(reason) = effects.add(&statement, &vector.read) {
            let message = format!("this statement is not converted exactly: {reason}");
            converter.report.inexact(line, message);
        }
    }
}

/// Whether a statement only turns the line into fields, so that it cannot hide any part of it.
fn only_parses(statement: &VrlStatement) -> bool {
    let (VrlStatement::Set(VrlExpr::Field(root), value)
    | VrlStatement::Merge(VrlExpr::Field(root), value)) = statement
    else {
        return false;
    };
    root.is_empty()
        && matches!(value.bare(), VrlExpr::Call(call, _) if call.starts_with("parse_") && call != "parse_regex")
}

/// Reports reads of deleted fields. Stages keep an extracted value after its label is dropped.
fn check_deleted_fields(converter: &mut Converter, statements: &[(usize, VrlStatement)]) {
    const MESSAGE: &str = "this statement reads a deleted field, which still has its value in the \
        generated configuration; remove the statement";
    let mut deleted: Vec<String> = Vec::new();
    for (line, statement) in statements {
        match statement {
            VrlStatement::Do(VrlExpr::Call(call, fields)) if call == "del" => {
                for field in fields {
                    field.paths(&mut |path| deleted.push(path.to_owned()));
                }
            }
            VrlStatement::Set(_, value) => value.paths(&mut |path| {
                if deleted
                    .iter()
                    .any(|gone| gone == path || is_below(path, gone))
                {
                    converter.report.error(*line, MESSAGE);
                }
            }),
            _ => {}
        }
    }
}

/// Reports variables whose names are not unique. Stages keep fields and variables in one map.
fn check_variables(
    vector: &VectorTopology<'_>,
    converter: &mut Converter,
    statements: &[(usize, VrlStatement)],
) {
    for (line, statement) in statements {
        if let VrlStatement::Set(VrlExpr::Variable(variable), value) = statement
            && !matches!(value.bare(), VrlExpr::Pattern(_))
            && vector.shared_names.contains(variable)
        {
            let message = format!(
                "the variable `{variable}` shares its values with a field or another variable of \
                 the same name in the generated configuration; rename the variable"
            );
            converter.report.inexact(*line, message);
        }
    }
}

/// The name of the variable in each of a program's assignments to one.
pub(super) fn assigned_variables(program: &YamlNode) -> impl Iterator<Item = String> {
    parse_statements(program)
        .into_iter()
        .filter_map(|(_, statement)| match statement {
            VrlStatement::Set(VrlExpr::Variable(name), _) => Some(name),
            _ => None,
        })
}

/// Returns the type fields of each assignment that copies a field: the target's and the origin's.
pub(super) fn copied_types(program: &YamlNode) -> impl Iterator<Item = (String, String)> {
    parse_statements(program)
        .into_iter()
        .filter_map(|(_, statement)| match statement {
            VrlStatement::Set(VrlExpr::Field(target), value) => {
                Some((type_path(&target), type_path(copied_field(&value)?)))
            }
            _ => None,
        })
}

/// Collects the fields that a program reads, sets or deletes, without its variables.
pub(super) fn collect_fields(program: &YamlNode, fields: &mut Vec<String>) {
    let mut pending = Vec::new();
    for (_, statement) in parse_statements(program) {
        match statement {
            VrlStatement::Set(target, value) | VrlStatement::Merge(target, value) => {
                pending.push(target);
                pending.push(value);
            }
            VrlStatement::Do(value) => pending.push(value),
            VrlStatement::Other => {}
        }
    }
    while let Some(value) = pending.pop() {
        match value {
            VrlExpr::Field(path) => fields.push(path),
            VrlExpr::Call(_, values) | VrlExpr::List(values) => pending.extend(values),
            VrlExpr::Not(inner) => pending.push(*inner),
            VrlExpr::Binary(left, _, right) => pending.extend([*left, *right]),
            VrlExpr::Literal(..) | VrlExpr::Pattern(_) | VrlExpr::Variable(_) => {}
        }
    }
}

impl RemapConverter<'_> {
    fn statement(&mut self, statement: &VrlStatement) -> Result<(), Inexact> {
        match statement {
            VrlStatement::Set(VrlExpr::Variable(variable), value) => {
                if !matches!(value.bare(), VrlExpr::Pattern(_)) {
                    self.parse(variable, value.bare())?;
                }
                self.bindings.push((variable.clone(), value.bare().clone()));
                return Ok(());
            }
            VrlStatement::Merge(VrlExpr::Field(root), value) if root.is_empty() => {
                self.merge(value)?
            }
            VrlStatement::Set(VrlExpr::Field(root), value) if root.is_empty() => {
                self.replace_event(value)?;
            }
            VrlStatement::Set(VrlExpr::Field(target), value) => {
                self.set_type(target, value);
                self.set(target, value.bare())?;
            }
            VrlStatement::Do(VrlExpr::Call(call, arguments)) if call == "del" => {
                let [VrlExpr::Field(path)] = arguments.as_slice() else {
                    return Err(UNSUPPORTED);
                };
                self.delete(path)?;
            }
            _ => return Err(UNSUPPORTED),
        }
        if self.encodes_fields {
            return Err(NOT_ENCODED);
        }
        Ok(())
    }

    /// Converts `. = value`, which is exact only as a merge into the existing event.
    fn replace_event(&mut self, value: &VrlExpr) -> Result<(), Inexact> {
        if let VrlExpr::Call(call, arguments) = value.bare()
            && let ("merge", [VrlExpr::Field(root), from]) = (call.as_str(), arguments.as_slice())
            && root.is_empty()
        {
            return self.merge(from);
        }
        self.merge(value)?;
        Err(
            "the assignment discards the message and the source's fields, which the generated \
             configuration keeps; `. |=` converts exactly",
        )
    }

    /// Merges a parser's result into the event.
    fn merge(&mut self, value: &VrlExpr) -> Result<(), Inexact> {
        let value = self.resolve(value.bare()).clone();
        self.parse("", &value)
    }

    /// Resolves a variable to the last value assigned to it.
    fn resolve<'b>(&'b self, value: &'b VrlExpr) -> &'b VrlExpr {
        let VrlExpr::Variable(variable) = value else {
            return value;
        };
        let binding = self.bindings.iter().rfind(|(name, _)| name == variable);
        binding.map_or(value, |(_, value)| value)
    }

    /// Adds the stages that extract the used fields below `prefix` from the line.
    fn parse(&mut self, prefix: &str, parser: &VrlExpr) -> Result<(), Inexact> {
        let VrlExpr::Call(call, arguments) = parser else {
            return Err(UNSUPPORTED);
        };
        let Some((input, options)) = arguments.split_first() else {
            return Err(UNSUPPORTED);
        };
        if !matches!(input.bare(), VrlExpr::Field(path) if path == "message") {
            return Err(UNSUPPORTED);
        }

        let pattern = match (call.as_str(), options) {
            ("parse_json" | "parse_logfmt" | "parse_key_value", []) => None,
            ("parse_regex", [pattern]) => match self.resolve(pattern) {
                VrlExpr::Pattern(pattern) if !self.variables.affect(pattern) => {
                    Some(pattern.replace("(?<", "(?P<"))
                }
                _ => return Err(UNSUPPORTED),
            },
            _ => return Err(UNSUPPORTED),
        };

        // Each label with the name of its extracted value, and each value with its key in the line.
        let mut labels = Vec::new();
        let mut keys = Vec::new();
        for path in self.read {
            let key = match prefix {
                "" if path.starts_with("kubernetes.") => None,
                "" => Some(path.as_str()),
                prefix => path
                    .strip_prefix(prefix)
                    .and_then(|it| it.strip_prefix('.')),
            };
            let Some(key) = key else { continue };
            let is_known = typed_field(key).is_none() || call == "parse_json";
            if !is_known || pattern.as_ref().is_some_and(|it| !has_group(it, key)) {
                continue;
            }

            // A missing key must not erase the value that the source set.
            let is_source_field = SOURCE_FIELDS.contains(&path.as_str()) || path.starts_with('_');
            let value = match (&pattern, prefix) {
                (Some(_), "") => key.to_owned(),
                (Some(_), prefix) => format!("{}_{key}", extracted_name(prefix)),
                (None, "") if is_source_field => format!("parsed_{}", extracted_name(path)),
                (None, _) => extracted_name(path),
            };
            let source = if value == extracted_name(path) {
                ""
            } else {
                &value
            };
            labels.push((extracted_name(path), quote(source)));
            keys.push((value, key));
        }

        // A parsed `message` key replaces the event's message.
        let sets_message = prefix.is_empty()
            && !self.encodes_fields
            && pattern.as_ref().is_none_or(|it| has_group(it, "message"));
        if sets_message {
            keys.push(("message".to_owned(), "message"));
        }
        if keys.is_empty() {
            return Ok(());
        }

        let mut stage = BlockBody::default();
        let object = |format: fn(&str) -> String| {
            let keys = keys.iter();
            sorted_object(
                keys.map(|(value, key)| (value.clone(), quote(&format(key))))
                    .collect(),
            )
        };
        let block = match pattern {
            Some(pattern) => {
                let group = match prefix {
                    "" => "(?P<".to_owned(),
                    prefix => format!("(?P<{}_", extracted_name(prefix)),
                };
                stage.set("expression", quote(&pattern.replace("(?P<", &group)));
                "stage.regex"
            }
            None if call == "parse_json" => {
                stage.set("expressions", object(json_expression));
                "stage.json"
            }
            None => {
                stage.set("mapping", object(events::display_path));
                "stage.logfmt"
            }
        };
        self.stages.block(block, stage);

        events::add_values_stage("stage.labels", labels, self.stages);
        if sets_message {
            self.output("message");
        }
        Ok(())
    }

    /// Replaces the line with an extracted value, if that exists.
    fn output(&mut self, source: &str) {
        let mut stage = BlockBody::default();
        stage.set("source", quote(source));
        self.stages.block("stage.output", stage);
    }

    fn set(&mut self, target: &str, value: &VrlExpr) -> Result<(), Inexact> {
        match (target, value) {
            ("timestamp", value) => self.set_timestamp(value),
            ("message", VrlExpr::Field(path) | VrlExpr::Variable(path)) if path != "message" => {
                self.output(&extracted_name(path));
                Err("if the field is missing, the generated configuration keeps the original line")
            }
            ("message", _) => Err(UNSUPPORTED),
            (_, VrlExpr::Call(call, _)) if call.starts_with("parse_") => self.parse(target, value),
            _ => self.set_field(target, value),
        }
    }

    /// Records the type of an assigned value, if a condition depends on it.
    fn set_type(&mut self, target: &str, value: &VrlExpr) {
        let path = type_path(target);
        if !self.read.contains(&path) {
            return;
        }
        let template = match (value, copied_field(value)) {
            (VrlExpr::Literal(_, kind), _) => kind.name().to_owned(),
            (_, Some(from)) => {
                let from = extracted_name(&type_path(from));
                format!(r#"{{{{ or .{from} "string" }}}}"#)
            }
            _ => LiteralType::String.name().to_owned(),
        };
        events::add_field_stages(&extracted_name(&path), quote(&template), true, self.stages);
    }

    fn set_timestamp(&mut self, value: &VrlExpr) -> Result<(), Inexact> {
        let VrlExpr::Call(call, arguments) = value else {
            return Err(UNSUPPORTED);
        };
        let ("parse_timestamp", [input, VrlExpr::Literal(format, _)]) =
            (call.as_str(), arguments.as_slice())
        else {
            return Err(UNSUPPORTED);
        };
        let (VrlExpr::Field(path) | VrlExpr::Variable(path)) = input.bare() else {
            return Err(UNSUPPORTED);
        };
        if path == "message" || !timestamp::add_stage(&extracted_name(path), format, self.stages) {
            return Err(UNSUPPORTED);
        }
        if !["%z", "%:z", "%+", "%s"]
            .iter()
            .any(|it| format.contains(it))
        {
            return Err("the format has no UTC offset, so `stage.timestamp` needs a `location`");
        }
        Ok(())
    }

    fn set_field(&mut self, target: &str, value: &VrlExpr) -> Result<(), Inexact> {
        let label = extracted_name(target);
        let is_used = self.read.contains(target);
        let template = match value {
            VrlExpr::Literal(text, _) if text.is_empty() && is_used => return Err(UNSUPPORTED),
            VrlExpr::Literal(text, _) => self.variables.expression(text),
            other => {
                let mut from = None;
                other.paths(&mut |path| from = Some(value_name(path)));
                let (from, operand) = from.zip(to_operand(other)).ok_or(UNSUPPORTED)?;
                quote(&events::template_if_present(&from, &operand))
            }
        };
        if self.read.iter().any(|path| is_below(path, target)) {
            return Err("nested fields of an assigned value are not available");
        }
        let is_literal = matches!(value, VrlExpr::Literal(..));
        if is_used && is_literal && !self.read_here.contains(target) {
            events::add_values_stage("stage.static_labels", vec![(label, template)], self.stages);
        } else if is_used || self.encodes_fields {
            events::add_field_stages(&label, template, is_used, self.stages);
        }
        if is_used && is_literal && self.may_abort {
            return Err(ROLLED_BACK);
        }
        Ok(())
    }

    fn delete(&mut self, path: &str) -> Result<(), Inexact> {
        if matches!(path, "" | "message" | "timestamp") {
            return Err(UNSUPPORTED);
        }
        let used = self.read.iter();
        let used = used.filter(|other| {
            let other = typed_field(other).unwrap_or(other.as_str());
            other == path || is_below(other, path)
        });
        let labels: Vec<String> = used.map(|path| extracted_name(path)).collect();
        events::drop_labels(&labels, self.stages);
        if self.encodes_fields {
            events::add_redaction_stage(path, self.stages);
        }
        if !labels.is_empty() && self.may_abort {
            return Err(ROLLED_BACK);
        }
        Ok(())
    }
}

/// Returns the JMESPath expression for a key, or for its type.
fn json_expression(key: &str) -> String {
    match typed_field(key) {
        Some(key) => format!("type({})", events::json_path(key)),
        None => events::json_path(key),
    }
}

fn has_group(pattern: &str, name: &str) -> bool {
    pattern.contains(&format!("(?P<{name}>"))
}

/// Whether `path` is nested inside `parent`.
fn is_below(path: &str, parent: &str) -> bool {
    let rest = path.strip_prefix(parent);
    rest.is_some_and(|rest| rest.starts_with('.'))
}

//! Programs as stages, as far as these can do it. What a line had in it is taken out of the line where a program
//! parses it, for the fields that somebody reads.

use std::collections::BTreeSet;

use super::vrl::{self, Expr, Statement};
use crate::{
    body::{Body, quote},
    events::{self, labels, name},
    report::Level,
    table::{Converter, sorted_object},
    times,
    yaml::Node,
};

/// Fields that come from where a line was read, and are in no line.
const ORIGIN: [&str; 5] = ["file", "host", "hostname", "container_name", "stream"];

/// Parsers, and what a pattern or a mapping is for.
const JSON: [&str; 1] = ["parse_json"];
const PAIRS: [&str; 2] = ["parse_logfmt", "parse_key_value"];

/// The statements of a program by their lines in the file.
pub(super) fn statements(program: &Node) -> Vec<(usize, Statement)> {
    let text = program.text().unwrap_or_default();
    // Several lines begin behind the mark that opens them.
    let first = program.line + usize::from(text.contains('\n'));
    let statements = vrl::program(text).into_iter();
    statements
        .map(|(line, statement)| (first + line, statement))
        .collect()
}

struct Remap<'a> {
    /// Fields that are read, here or by others.
    read: &'a BTreeSet<String>,
    /// Variables that have a pattern, or what a parser found.
    parsed: Vec<(String, Expr)>,
    stages: &'a mut Body,
}

/// Adds the stages of a program, and names what is in none.
pub(super) fn stages(
    read: &BTreeSet<String>,
    converter: &mut Converter,
    label: &str,
    program: &Node,
    stages: &mut Body,
) {
    let mut remap = Remap {
        read,
        parsed: Vec::new(),
        stages,
    };
    for (line, statement) in statements(program) {
        if let Statement::Do(Expr::Call(call, _)) = &statement
            && matches!(call.as_str(), "log" | "assert" | "assert_eq")
        {
            let message = format!("`{call}` is left out: stages say nothing");
            converter.report.add(Level::Info, line, message);
        } else if remap.statement(converter, line, &statement).is_none() {
            let message = format!(
                "this statement is not converted: write it as a stage of `loki.process.{label}`"
            );
            converter.report.error(line, message);
        }
    }
}

// === impl Remap ===

impl Remap<'_> {
    fn statement(
        &mut self,
        converter: &mut Converter,
        line: usize,
        statement: &Statement,
    ) -> Option<()> {
        match statement {
            Statement::Set(Expr::Variable(variable), value) => {
                if !matches!(value.bare(), Expr::Pattern(_)) {
                    self.parse(variable, value.bare())?;
                }
                self.parsed.push((variable.clone(), value.bare().clone()));
                Some(())
            }
            Statement::Merge(Expr::Field(all), value) if all.is_empty() => self.merge(value),
            Statement::Set(Expr::Field(all), value) if all.is_empty() => match value.bare() {
                Expr::Call(call, arguments) if call == "merge" => self.merge(arguments.get(1)?),
                value => self.merge(value),
            },
            Statement::Set(Expr::Field(target), value) => self.set(converter, target, value.bare()),
            Statement::Do(Expr::Call(call, fields)) if call == "del" => {
                self.delete(converter, line, fields)
            }
            _ => None,
        }
    }

    /// What a parser or a variable has becomes fields of the event.
    fn merge(&mut self, value: &Expr) -> Option<()> {
        let value = self.held(value.bare()).clone();
        self.parse("", &value)
    }

    /// What a variable has, or the value itself.
    fn held<'b>(&'b self, value: &'b Expr) -> &'b Expr {
        let Expr::Variable(variable) = value else {
            return value;
        };
        let known = self.parsed.iter().find(|(name, _)| name == variable);
        known.map_or(value, |(_, value)| value)
    }

    /// A stage that takes what is read out of the line, for fields whose paths begin so.
    fn parse(&mut self, prefix: &str, parser: &Expr) -> Option<()> {
        let Expr::Call(call, arguments) = parser else {
            return None;
        };
        if !matches!(arguments.first()?.bare(), Expr::Field(path) if path == "message") {
            return None;
        }
        let inner = |path: &String| match prefix {
            "" => {
                let origin = path.starts_with("kubernetes.")
                    || path.starts_with('_')
                    || ORIGIN.contains(&path.as_str());
                (!origin).then(|| path.clone())
            }
            prefix => Some(path.strip_prefix(prefix)?.strip_prefix('.')?.to_owned()),
        };
        let wanted = self
            .read
            .iter()
            .filter_map(|path| Some((name(path), inner(path)?)));
        let wanted: Vec<_> = wanted.collect();
        let names: Vec<_> = wanted.iter().map(|(name, _)| name.clone()).collect();
        let mut stage = Body::default();
        let component = if JSON.contains(&call.as_str()) {
            let paths = wanted.into_iter().map(|(name, path)| (name, quote(&path)));
            stage.set("expressions", sorted_object(paths.collect()));
            "stage.json"
        } else if PAIRS.contains(&call.as_str()) {
            let paths = wanted.into_iter().map(|(name, path)| (name, quote(&path)));
            stage.set("mapping", sorted_object(paths.collect()));
            "stage.logfmt"
        } else if let ("parse_regex", Some(Expr::Pattern(pattern))) =
            (call.as_str(), arguments.get(1).map(|held| self.held(held)))
        {
            let group = |mark: &str| match prefix {
                "" => mark.to_owned(),
                prefix => format!("{mark}{}_", name(prefix)),
            };
            let pattern = pattern.replace("(?P<", &group("(?P<"));
            stage.set("expression", quote(&pattern));
            "stage.regex"
        } else {
            return None;
        };
        if !names.is_empty() {
            self.stages.block(component, stage);
            labels(&names, self.stages);
        }
        Some(())
    }

    fn set(&mut self, converter: &mut Converter, target: &str, value: &Expr) -> Option<()> {
        if let ("timestamp", Expr::Call(call, arguments)) = (target, value)
            && call == "parse_timestamp"
        {
            let (Expr::Field(path) | Expr::Variable(path)) = arguments.first()?.bare() else {
                return None;
            };
            let Expr::Literal(format) = arguments.get(1)? else {
                return None;
            };
            return times::stage(&value_name(path), format, self.stages).then_some(());
        }
        if let Expr::Call(..) = value
            && self.parse(target, value).is_some()
        {
            return Some(());
        }
        if target == "message" {
            let (Expr::Field(path) | Expr::Variable(path)) = value else {
                return None;
            };
            let mut stage = Body::default();
            stage.set("source", quote(&name(path)));
            self.stages.block("stage.output", stage);
            return Some(());
        }
        let target_name = name(target);
        let is_label = self.read.contains(target);
        let text = match value {
            Expr::Literal(text) => converter.variables.expression(text),
            other => {
                let mut from = None;
                other.paths(&mut |path| from = Some(value_name(path)));
                quote(&events::copy(&from?, &operand(other)?))
            }
        };
        match value {
            Expr::Literal(_) if is_label => {
                events::values(
                    "stage.static_labels",
                    vec![(target_name, text)],
                    self.stages,
                );
            }
            // Where nobody asks for it by its name, it belongs to the line all the same.
            _ => events::set(&target_name, text, is_label, self.stages),
        }
        Some(())
    }

    /// Labels go, and so does what is in the line.
    fn delete(&mut self, converter: &mut Converter, line: usize, fields: &[Expr]) -> Option<()> {
        let path = |field: &Expr| match field {
            Expr::Field(path) => Some(path.clone()),
            _ => None,
        };
        let paths: Vec<_> = fields.iter().map(path).collect::<Option<_>>()?;
        let labels = paths.iter().filter(|path| self.read.contains(*path));
        let labels: Vec<_> = labels.map(|path| quote(&name(path))).collect();
        if !labels.is_empty() {
            let mut stage = Body::default();
            stage.set("values", crate::body::list(&labels));
            self.stages.block("stage.label_drop", stage);
        }
        for path in &paths {
            events::remove(converter, line, path, self.stages);
        }
        Some(())
    }
}

/// A condition in the language of templates; none if that cannot say it.
pub(super) fn test(condition: &Expr) -> Option<String> {
    let two = |function: &str, left: &Expr, right: &Expr| {
        Some(format!("({function} {} {})", test(left)?, test(right)?))
    };
    match condition.bare() {
        Expr::Literal(word) if matches!(word.as_str(), "true" | "false") => Some(word.clone()),
        Expr::Not(inner) => Some(format!("(not {})", test(inner)?)),
        Expr::Binary(left, "&&", right) => two("and", left, right),
        Expr::Binary(left, "||", right) => two("or", left, right),
        Expr::Binary(left, sign, right) => {
            let function = if *sign == "==" { "eq" } else { "ne" };
            Some(format!(
                "({function} {} {})",
                operand(left)?,
                operand(right)?
            ))
        }
        Expr::Call(call, arguments) => call_test(call, arguments),
        _ => None,
    }
}

fn call_test(call: &str, arguments: &[Expr]) -> Option<String> {
    let first = arguments.first()?;
    if call == "exists" {
        let Expr::Field(path) = first else {
            return None;
        };
        return Some(format!("(not (empty .{}))", name(path)));
    }
    let second = arguments.get(1)?;
    if let ("includes", Expr::List(values)) = (call, first) {
        let value = operand(second)?;
        let tests = values
            .iter()
            .map(|other| Some(format!(" (eq {value} {})", operand(other)?)));
        return Some(format!("(or false{})", tests.collect::<Option<String>>()?));
    }
    let function = match (call, second) {
        ("match", Expr::Pattern(pattern)) => {
            return Some(format!(
                "(regexMatch {} {})",
                quote(pattern),
                operand(first)?
            ));
        }
        ("contains", _) => "contains",
        ("starts_with", _) => "hasPrefix",
        ("ends_with", _) => "hasSuffix",
        _ => return None,
    };
    Some(format!(
        "({function} {} {})",
        operand(second)?,
        operand(first)?
    ))
}

/// What a field is called in a template.
fn value_name(path: &str) -> String {
    match path {
        "message" => "Entry".to_owned(),
        path => name(path),
    }
}

/// A value as a text in a template.
fn operand(value: &Expr) -> Option<String> {
    match value.bare() {
        Expr::Literal(text) => Some(quote(text)),
        Expr::Field(path) if path == "message" => Some(".Entry".to_owned()),
        Expr::Field(path) | Expr::Variable(path) if !path.is_empty() => {
            Some(format!("(toString .{})", name(path)))
        }
        Expr::Call(call, arguments) => {
            let function = match call.as_str() {
                "downcase" => "ToLower",
                "upcase" => "ToUpper",
                "strip_whitespace" => "TrimSpace",
                _ => return None,
            };
            Some(format!("({function} {})", operand(arguments.first()?)?))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_templates_where_these_can_say_it() {
        for (condition, expected) in [
            (
                ".level == \"error\"",
                Some("(eq (toString .level) \"error\")"),
            ),
            (
                "!contains(string!(.message), \"GET /\") && exists(.a.b)",
                Some("(and (not (contains \"GET /\" .Entry)) (not (empty .a_b)))"),
            ),
            (
                "includes([\"a\", \"b\"], downcase(.x)) || match(.file, r'\\.log$')",
                Some(
                    "(or (or false (eq (ToLower (toString .x)) \"a\") (eq (ToLower (toString .x)) \"b\")) \
                     (regexMatch \"\\\\.log$\" (toString .filename)))",
                ),
            ),
            ("to_int!(.status) + 1", None),
            ("now() == 1", None),
        ] {
            let found = vrl::condition(condition).as_ref().and_then(test);
            assert_eq!(found.as_deref(), expected, "{condition}");
        }
    }
}

//! The `ExtractGrokPatterns` converter, for named patterns such as `%{IP:client.address}`.

mod patterns;
mod template;

use std::collections::HashMap;

use super::text::NO_GROUP;
use super::{
    Compile, CompiledArgument, FunctionInputs, OttlFunction, ParameterKind, converter, optional,
    required,
};
use crate::error::CheckError;
use crate::value::OrderedMap;
use crate::{EvalError, GroupExtractor, Value, coerce};

pub(super) const TABLE: &[OttlFunction] = &[converter(
    "ExtractGrokPatterns",
    &[
        required("target", ParameterKind::Text),
        required("pattern", ParameterKind::Text),
        optional("named_captures_only", ParameterKind::WrittenBool),
        optional("pattern_definitions", ParameterKind::WrittenTexts),
    ],
    extract_fields,
)
.checked(precompile_pattern)];

/// Maximum length of a fully expanded pattern.
const EXPANDED_BYTES_MAX: usize = 256 << 10;
/// Maximum nesting depth of pattern references.
const NAMED_LEVELS_MAX: usize = 50;

/// A compiled grok pattern.
#[derive(Debug)]
struct GrokPattern {
    extractor: GroupExtractor,
    /// The output key and type of each capture group.
    fields: HashMap<String, (String, CaptureType)>,
}

#[derive(Clone, Copy, Debug)]
enum CaptureType {
    Text,
    Int,
    Double,
    Bool,
}

/// Compiles the pattern at load time if it is a literal.
fn precompile_pattern(
    arguments: &mut [CompiledArgument],
    compile: Compile,
) -> Result<(), CheckError> {
    let Some(CompiledArgument::Value(pattern)) = arguments.get(1) else {
        return Ok(());
    };
    let mut definitions = Vec::new();
    if let Some(CompiledArgument::List(given)) = arguments.get(3) {
        for definition in given {
            if let Some(Value::Text(definition)) = definition.literal() {
                definitions.push(&**definition);
            }
        }
    }
    let names_only = matches!(
        super::literal_argument(arguments, 2),
        Some(Value::Bool(true))
    );
    let prepared = match pattern.literal() {
        Some(Value::Text(source)) => {
            let compiled = GrokPattern::new(source, names_only, &definitions, compile);
            CompiledArgument::ready(compiled.map_err(CheckError::invalid)?)
        }
        _ => {
            parse_definitions(&definitions).map_err(CheckError::invalid)?;
            CompiledArgument::PatternOf(pattern.clone(), compile)
        }
    };
    arguments[1] = prepared;
    Ok(())
}

fn extract_fields(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let own;
    let grok = match inputs.argument(1) {
        CompiledArgument::PatternOf(source, compile) => {
            let source = coerce::text(source.get(inputs.scope)?)?;
            let definitions = inputs.strings(3)?;
            let definitions: Vec<&str> = definitions.iter().map(|text| &**text).collect();
            let grok = GrokPattern::new(&source, inputs.bool_or(2, false)?, &definitions, *compile);
            own = grok.map_err(EvalError::new)?;
            &own
        }
        _ => inputs.ready(1)?,
    };

    let text = inputs.text(0)?;
    let mut found = OrderedMap::default();
    let Some(groups) = grok.extractor.extract(&text) else {
        return Ok(found.into());
    };
    for (name, part) in groups {
        let part = part.unwrap_or_default();
        if part.is_empty() {
            continue;
        }
        match grok.fields.get(name) {
            Some((key, kind)) => found.set(key.clone(), kind.read(part)?),
            // The Collector's spelling of a dot in the name of a capture group.
            None => found.set(name.replace("___", "."), part.to_owned().into()),
        }
    }
    Ok(found.into())
}

impl CaptureType {
    fn new(name: &str) -> Result<Self, String> {
        match name {
            "" | "string" => Ok(Self::Text),
            "int" | "long" => Ok(Self::Int),
            "double" | "float" => Ok(Self::Double),
            "bool" | "boolean" => Ok(Self::Bool),
            other => Err(format!("unknown type {other} in a grok pattern")),
        }
    }

    fn read(self, text: &str) -> Result<Value<'static>, EvalError> {
        let value = Value::from(text.to_owned());
        let read = match self {
            Self::Text => return Ok(value),
            Self::Int => coerce::int_like(&value)?.map(Value::Int),
            Self::Double => coerce::double_like(&value)?.map(Value::Double),
            Self::Bool => coerce::boolean_like(&value)?.map(Value::Bool),
        };
        read.ok_or_else(|| EvalError::new(format!("{text:?} is not a number")))
    }
}

/// Parses custom pattern definitions of the form `NAME=pattern`.
fn parse_definitions<'d>(definitions: &[&'d str]) -> Result<HashMap<&'d str, &'d str>, String> {
    let definitions = definitions.iter().enumerate().map(|(index, definition)| {
        let (name, pattern) = definition.split_once('=').ok_or_else(|| {
            format!(
                "pattern {definition:?} supplied to ExtractGrokPatterns at index {index} has incorrect format, expecting PATTERNNAME=pattern definition"
            )
        })?;
        if name.contains(':') { Err(format!("pattern ID {name:?} should not contain ':'")) } else { Ok((name, pattern)) }
    });
    definitions.collect()
}

impl GrokPattern {
    fn new(
        pattern: &str,
        names_only: bool,
        definitions: &[&str],
        compile: Compile,
    ) -> Result<Self, String> {
        let mut expansion = GrokExpansion {
            known: parse_definitions(definitions)?,
            names_only,
            out: String::new(),
            fields: HashMap::new(),
        };
        expansion.add(pattern, 0)?;
        let regex = compile(&expansion.out).map_err(|error| error.to_string())?;
        let extractor = GroupExtractor::new(regex);
        if names_only && !extractor.has_names() {
            return Err(NO_GROUP.to_owned());
        }
        let fields = expansion.fields;
        Ok(Self { extractor, fields })
    }
}

struct GrokExpansion<'d> {
    known: HashMap<&'d str, &'d str>,
    /// Whether only references with a field name are captured.
    names_only: bool,
    out: String,
    fields: HashMap<String, (String, CaptureType)>,
}

impl GrokExpansion<'_> {
    fn add(&mut self, pattern: &str, level: usize) -> Result<(), String> {
        if level > NAMED_LEVELS_MAX || self.out.len() > EXPANDED_BYTES_MAX {
            return Err("the grok pattern is too large or recursive".to_owned());
        }
        let mut rest = pattern;
        while let Some((before, behind)) = rest.split_once("%{") {
            self.out.push_str(before);
            let (reference, behind) = behind
                .split_once('}')
                .ok_or_else(|| "unclosed %{ in the grok pattern".to_owned())?;
            rest = behind;

            let mut parts = reference.splitn(3, ':');
            let name = parts.next().unwrap_or_default();
            let field = parts.next();
            let kind = CaptureType::new(parts.next().unwrap_or_default())?;
            let inner = self
                .known
                .get(name)
                .copied()
                .or_else(|| patterns::get(name));
            let inner = inner
                .ok_or_else(|| format!("pattern definition {name:?} unknown: parsing failed"))?;

            if field.is_none() && self.names_only {
                self.out.push_str("(?:");
            } else {
                // Several groups may share an output key, but group names must be unique.
                let group = format!("grok{}", self.fields.len());
                self.out.push_str(&format!("(?P<{group}>"));
                let key = field.unwrap_or(name).to_owned();
                self.fields.insert(group, (key, kind));
            }
            self.add(inner, level + 1)?;
            self.out.push(')');
        }
        self.out.push_str(rest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The extracted fields as `key=value`, with `#` after numeric ones.
    fn format_fields(pattern: &str, line: &str) -> String {
        let compile: Compile = |source| {
            let ascii = source
                .replace(r"\w", "[[:word:]]")
                .replace(r"\b", r"(?-u:\b)");
            regex::Regex::new(&ascii).map_err(crate::RegexError::new)
        };
        let grok = GrokPattern::new(pattern, true, &[], compile).unwrap();
        let Some(groups) = grok.extractor.extract(line) else {
            return "no match".to_owned();
        };
        let found = groups.filter_map(|(name, text)| {
            let text = text.filter(|text| !text.is_empty())?;
            let (key, kind) = &grok.fields[name];
            let mark = if matches!(kind.read(text).unwrap(), Value::Text(_)) {
                ""
            } else {
                "#"
            };
            Some(format!("{key}={text}{mark}"))
        });
        found.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_builtin_pattern_compiles() {
        for name in patterns::names() {
            format_fields(&format!("%{{{name}:all}}"), "");
        }
    }

    #[test]
    fn basic_patterns_match_like_the_collectors() {
        for (pattern, line, expected) in [
            ("%{TIME:t} up", "10:42 up", "t=10:42"),
            ("month %{MONTHNUM:m}", "month 12", "m=12"),
            ("month %{MONTHNUM:m}", "month 3", "no match"),
            ("got %{NUMBER:n}", "got 12. Next", "n=12"),
            ("%{IPV4:ip}", "node_10.0.0.1", "ip=10.0.0.1"),
            ("%{IP:ip}/", "at fe80::1/64", "ip=fe80::1"),
            ("%{TZ:z}", "GET at UTC", "z=UTC"),
            ("%{HOSTNAME:h}", "_ c.d_e", "h=c.d"),
            ("%{URIPATH:p}", "/a/b/", "p=/a/b"),
        ] {
            assert_eq!(format_fields(pattern, line), expected, "{pattern}");
        }
    }

    #[test]
    fn log_formats_extract_typed_fields() {
        for (pattern, line, expected) in [
            (
                "%{SYSLOGLINE}",
                "Oct  6 14:45:33 box -- MARK --",
                "timestamp=Oct  6 14:45:33 host.name=box message=-- MARK --",
            ),
            (
                "%{SYSLOG5424LINE}",
                "<13>1 2026-01-02T03:04:05Z web app 7 - - up",
                "log.syslog.priority=13# system.syslog.version=1 timestamp=2026-01-02T03:04:05Z host.name=web process.command=app process.pid=7# message=up",
            ),
            (
                "%{ELB_URI}",
                "https://me:secret@shop.test:8443/cart?id=1",
                "url.scheme=https url.username=me url.domain=shop.test url.port=8443# url.path=/cart url.query=id=1",
            ),
            (
                "%{JAVASTACKTRACEPART}",
                "\tat a.b.Cart.<init>(Cart.java:12)",
                "java.log.origin.class.name=a.b.Cart log.origin.function=<init> log.origin.file.name=Cart.java log.origin.file.line=12#",
            ),
            (
                "%{HTTPD_ERRORLOG}",
                "[Fri Jan 02 03:04:05.1 2026] [core:error] [pid 9] [client 10.0.0.1:5] AH00128: missing",
                "timestamp=Fri Jan 02 03:04:05.1 2026 apache.error.module=core log.level=error process.pid=9# source.address=10.0.0.1 source.port=5# error.code=AH00128 message=missing",
            ),
            (
                "%{CISCOFW106021}",
                "Deny UDP reverse path check from 10.0.0.1 to 10.0.0.2 on interface dmz",
                "cisco.asa.outcome=Deny cisco.asa.network.transport=UDP source.address=10.0.0.1 destination.address=10.0.0.2 observer.egress.interface.name=dmz",
            ),
        ] {
            assert_eq!(format_fields(pattern, line), expected, "{pattern}");
        }
    }
}

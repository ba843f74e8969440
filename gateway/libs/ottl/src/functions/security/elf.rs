//! The W3C Extended Log Format: directives, followed by lines with the fields that they declare.

use crate::Value;
use crate::error::EvalError;
use crate::value::OrderedMap;

/// Directives that are extracted, and their keys.
const DIRECTIVES: [(&str, &str); 6] = [
    ("version", "elf.version"),
    ("software", "elf.software"),
    ("date", "elf.date"),
    ("start-date", "elf.start_date"),
    ("end-date", "elf.end_date"),
    ("remark", "elf.remark"),
];

pub(super) fn parse(text: &str) -> Result<Value<'static>, EvalError> {
    if text.is_empty() {
        return Err("cannot parse empty ELF message".into());
    }

    let mut result = OrderedMap::default();
    let mut entries: Vec<Value<'static>> = Vec::new();
    let mut fields: Vec<String> = Vec::new();
    let lines = text.split(['\n', '\r']).map(str::trim);
    for line in lines.filter(|line| !line.is_empty()) {
        if let Some(directive) = line.strip_prefix('#') {
            let Some((name, value)) = directive.split_once(':') else {
                if directive.trim().to_ascii_lowercase().starts_with("fields") {
                    return Err(format!("invalid ELF: malformed #Fields directive {line:?}").into());
                }
                continue;
            };
            let name = name.trim().to_ascii_lowercase();
            let value = value.trim();
            if name == "fields" {
                fields = value.split_whitespace().map(str::to_owned).collect();
            } else if let Some((_, key)) = DIRECTIVES.iter().find(|(known, _)| *known == name) {
                result.set(*key, value.to_owned().into());
            }
            continue;
        }
        if fields.is_empty() {
            return Err("invalid ELF: data entry found before #Fields directive".into());
        }
        let values = split_values(line).ok_or_else(|| {
            format!("invalid ELF: unterminated quoted value in data line: {line:?}")
        })?;
        // Missing trailing values become `-`.
        let values = values.into_iter().chain(std::iter::repeat("-".to_owned()));
        entries.push(OrderedMap::from_iter(fields.iter().cloned().zip(values)).into());
    }

    if result.get("elf.version").is_none() {
        return Err("invalid ELF: missing #Version directive".into());
    }
    result.set("elf.entries", Value::List(entries));
    result.set("elf.fields", fields.into());
    Ok(result.into())
}

/// Splits a line into values. Inside quotes, a doubled quote is a literal one.
fn split_values(line: &str) -> Option<Vec<String>> {
    let mut values = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        if let Some(mut quoted) = rest.strip_prefix('"') {
            let mut value = String::new();
            loop {
                let (part, behind) = quoted.split_once('"')?;
                value.push_str(part);
                match behind.strip_prefix('"') {
                    Some(behind) => {
                        value.push('"');
                        quoted = behind;
                    }
                    None => {
                        rest = behind;
                        break;
                    }
                }
            }
            values.push(value);
        } else {
            let end = rest.find([' ', '\t']).unwrap_or(rest.len());
            values.push(rest[..end].to_owned());
            rest = &rest[end..];
        }
        rest = rest.trim_start();
    }
    Some(values)
}

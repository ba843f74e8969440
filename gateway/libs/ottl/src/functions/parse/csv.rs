//! `ParseCSV`, which parses one record. The record may span several lines.

use std::borrow::Cow;

use crate::error::CheckError;
use crate::functions::{Check, CompiledArgument, FunctionInputs, literal_text};
use crate::value::OrderedMap;
use crate::{CsvError, EvalError, Value};

pub(super) const CHECK: Check = |arguments, _| {
    for (index, name) in [(2, "delimiter"), (3, "header_delimiter")] {
        let delimiter = literal_text(arguments, index);
        if delimiter.is_some_and(|text| text.chars().count() != 1) {
            return Err(CheckError::invalid(format!(
                "{name} must be a single character"
            )));
        }
    }
    match literal_text(arguments, 4) {
        None | Some("strict" | "lazyQuotes" | "ignoreQuotes") => {}
        Some(mode) => return Err(CheckError::invalid(format!("unknown mode: {mode}"))),
    }
    let delimiter = literal_text(arguments, 3).or(literal_text(arguments, 2));
    let header = literal_text(arguments, 1).filter(|header| !header.is_empty());
    if let Some(header) = header {
        let names = header.split(delimiter.unwrap_or(DELIMITER));
        let names: Vec<String> = names.map(str::to_owned).collect();
        arguments[1] = CompiledArgument::ready(names);
    }
    Ok(())
};

const DELIMITER: &str = ",";

/// The column names.
fn read_column_names<'v>(
    inputs: FunctionInputs<'v>,
    delimiter: &str,
) -> Result<Vec<Cow<'v, str>>, EvalError> {
    if let Ok(names) = inputs.ready::<Vec<String>>(1) {
        return Ok(names.iter().map(Cow::from).collect());
    }
    let header = inputs.text(1)?;
    if header.is_empty() {
        return Err(EvalError::new("headers must not be an empty string"));
    }
    let delimiter = if inputs.has(3) {
        &inputs.text(3)?
    } else {
        delimiter
    };
    let names = header.split(delimiter);
    Ok(names.map(|name| name.to_owned().into()).collect())
}

pub(super) fn parse(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let text = inputs.text(0)?;
    let delimiter = inputs.text_or(2, DELIMITER)?;
    inputs.memory().charge_split(&text, &[&*delimiter])?;
    let names = read_column_names(inputs, &delimiter)?;
    let mode = inputs.text_or(4, "strict")?;
    let fields = match &*mode {
        "ignoreQuotes" => text.split(&*delimiter).map(str::to_owned).collect(),
        mode => {
            let delimiter = delimiter.chars().next().unwrap_or(',');
            split(&text, delimiter, mode == "lazyQuotes")?
        }
    };
    if names.len() != fields.len() {
        return Err(EvalError::new(format!(
            "map csv headers: wrong number of fields: expected {}, found {}",
            names.len(),
            fields.len()
        )));
    }
    Ok(OrderedMap::from_iter(names.into_iter().zip(fields)).into())
}

/// Splits a CSV record into fields. With `is_lazy`, misplaced quotes are ordinary characters.
///
/// # Errors
/// Fails if the input is empty or a quote is misplaced.
pub fn split(text: &str, delimiter: char, is_lazy: bool) -> Result<Vec<String>, CsvError> {
    let text = text.trim_end_matches(['\r', '\n']);
    if text.is_empty() {
        return Err(CsvError::Empty);
    }

    let mut fields = vec![String::new()];
    let mut characters = text.chars().peekable();
    let mut is_quoted = false;
    let mut is_start = true;
    while let Some(character) = characters.next() {
        // `fields` is never empty.
        let Some(field) = fields.last_mut() else {
            break;
        };
        match character {
            '"' if is_quoted => match characters.peek() {
                Some('"') => {
                    characters.next();
                    field.push('"');
                }
                None | Some('\r' | '\n') => is_quoted = false,
                Some(next) if *next == delimiter => is_quoted = false,
                Some(_) if is_lazy => field.push('"'),
                Some(_) => return Err(CsvError::UnbalancedQuote),
            },
            '"' if is_start => is_quoted = true,
            '"' if !is_lazy => return Err(CsvError::BareQuote),
            character if character == delimiter && !is_quoted => {
                fields.push(String::new());
                is_start = true;
                continue;
            }
            '\r' if characters.peek() == Some(&'\n') => continue,
            character => field.push(character),
        }
        is_start = character == '\n' && !is_quoted;
    }

    if is_quoted && !is_lazy {
        Err(CsvError::UnbalancedQuote)
    } else {
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_fields_keep_delimiters() {
        for (text, is_lazy, expected) in [
            ("a,b,c", false, Some(vec!["a", "b", "c"])),
            (r#"a,"b,""c""",d"#, false, Some(vec!["a", r#"b,"c""#, "d"])),
            ("a,,", false, Some(vec!["a", "", ""])),
            ("a,b\nc,d", false, Some(vec!["a", "b\nc", "d"])),
            (r#"a,b"c"#, false, None),
            (r#"a,b"c"#, true, Some(vec!["a", r#"b"c"#])),
            (r#"a,"b"#, false, None),
        ] {
            let fields = split(text, ',', is_lazy).ok();
            let expected: Option<Vec<String>> =
                expected.map(|fields| fields.into_iter().map(str::to_owned).collect());
            assert_eq!(fields, expected, "{text}");
        }
    }
}

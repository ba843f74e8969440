//! `corten ottl`: previews the effect of an OTTL statement.

use std::{
    fs,
    io::{self, Read},
    path::Path,
    process::ExitCode,
};

use otelcol_shared::statements::pattern;
use ottl::{
    ClientInfo, ConditionFilter, ConditionSequence, ContextLevel, ErrorMode, EvalError,
    StatementError, StatementSequence,
};
use protos::{Budget, Signal, json};
use serde_json::Value;

use super::{
    CommandError,
    diff::{DiffLine, lines},
    fail, write_out,
};
use crate::{cli::OttlOptions, test_mode::text::detect_signal};

/// Applies a statement to a file and prints the diff.
pub fn ottl(options: &OttlOptions) -> ExitCode {
    let done = run_statement(options).and_then(|(changes, failures)| {
        write_out(match &*changes {
            "" => "no changes\n",
            changes => changes,
        })?;
        failures.map_or(Ok(()), |reason| Err(reason.into()))
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => fail(reason),
    }
}

/// Returns the diff and, if the statement failed for any item, an error message.
fn run_statement(options: &OttlOptions) -> Result<(String, Option<String>), CommandError> {
    let level = options.context.as_deref().map(parse_level).transpose()?;
    let mut output = String::new();
    let mut failed = 0_u64;
    let mut reason = None;
    for (signal, body) in read_requests(options, level)? {
        let mut note = |_: &str, failure: &EvalError| {
            failed += 1;
            reason.get_or_insert_with(|| failure.to_string());
        };
        if let Some(after) = apply_statement(options, level, signal, &body, &mut note)? {
            let before = format_request(signal, &body)?;
            let after = format_request(signal, &after)?;
            write_hunks(&lines(&before, &after), &mut output);
        }
    }
    let failures = reason.map(|reason| match failed {
        1 => format!("the statement failed: {reason}"),
        _ => format!("the statement failed {failed} times; first error: {reason}"),
    });
    Ok((output, failures))
}

fn parse_level(name: &str) -> Result<ContextLevel, CommandError> {
    let known = || ContextLevel::ALL.into_iter();
    let found = known().find(|level| level.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        let names: Vec<&str> = known().map(ContextLevel::name).collect();
        format!(
            "unknown context {name}: expected one of {}",
            names.join(", ")
        )
        .into()
    })
}

/// Returns the modified request, or `None` if it is unchanged.
fn apply_statement(
    options: &OttlOptions,
    level: Option<ContextLevel>,
    signal: Signal,
    body: &[u8],
    report: ottl::Report<'_>,
) -> Result<Option<Vec<u8>>, CommandError> {
    let text = [&*options.statement];
    let explain = |errors: Vec<StatementError>| {
        let messages: Vec<String> = errors.iter().map(StatementError::to_string).collect();
        messages.join("\n")
    };
    let mode = ErrorMode::Ignore;
    let client = ClientInfo::default();
    let applied = if options.filter {
        let conditions = match level {
            Some(level) => {
                ConditionSequence::new(signal, level, &text, pattern).map(|one| vec![one])
            }
            None => ConditionSequence::infer(signal, &text, pattern),
        };
        let filter = ConditionFilter::new(signal, mode, conditions.map_err(explain)?);
        filter.remove(body, &client, report)
    } else {
        let none: [&str; 0] = [];
        let statements = StatementSequence::new(signal, level, &text, &none, mode, pattern);
        statements.map_err(explain)?.apply(body, &client, report)
    };
    applied.map_err(CommandError::from)
}

/// Reads the requests in the file and returns them as protobuf.
fn read_requests(
    options: &OttlOptions,
    level: Option<ContextLevel>,
) -> Result<Vec<(Signal, Vec<u8>)>, CommandError> {
    let input = read_input(&options.file)?;
    let budget = Budget::for_bodies(input.len() as u64);
    if input.trim_ascii_start().first() != Some(&b'{') {
        let missing = "is not JSON; for protobuf, specify the signal with --signal";
        let signal = options.signal.or(level.and_then(signal_of));
        let signal = signal.ok_or_else(|| file_message(&options.file, missing))?;
        let checked = protos::check(signal, &input, &budget);
        let malformed = |error| {
            file_message(
                &options.file,
                &format!("does not contain valid {signal}: {error}"),
            )
        };
        checked.map_err(malformed)?;
        return Ok(vec![(signal, input)]);
    }

    let values = serde_json::Deserializer::from_slice(&input).into_iter::<Value>();
    let request = |value: Result<Value, serde_json::Error>| -> Result<_, CommandError> {
        let value = value
            .map_err(|error| file_message(&options.file, &format!("is not valid JSON: {error}")))?;
        let signal = detect_signal(&value).or(options.signal);
        let signal = signal.ok_or_else(|| {
            let missing = "has no resourceLogs, resourceMetrics or resourceSpans field";
            file_message(&options.file, missing)
        })?;
        let body = json::to_protobuf(signal, value.to_string().as_bytes(), &budget);
        let malformed = |error| {
            file_message(
                &options.file,
                &format!("does not contain valid {signal}: {error}"),
            )
        };
        Ok((signal, body.map_err(malformed)?))
    };

    values.map(request).collect()
}

const fn signal_of(level: ContextLevel) -> Option<Signal> {
    match level {
        ContextLevel::Resource | ContextLevel::Scope => None,
        ContextLevel::Log => Some(Signal::Logs),
        ContextLevel::Span | ContextLevel::SpanEvent => Some(Signal::Traces),
        ContextLevel::Metric | ContextLevel::DataPoint | ContextLevel::Exemplar => {
            Some(Signal::Metrics)
        }
    }
}

fn read_input(path: &Path) -> Result<Vec<u8>, CommandError> {
    let read = if path == Path::new("-") {
        let mut input = Vec::new();
        io::stdin().lock().read_to_end(&mut input).map(|_| input)
    } else {
        fs::read(path)
    };
    read.map_err(|error| file_message(path, &format!("cannot be read: {error}")).into())
}

fn file_message(path: &Path, message: &str) -> String {
    if path == Path::new("-") {
        format!("standard input {message}")
    } else {
        format!("{} {message}", path.display())
    }
}

/// Maximum width of a JSON line before it is wrapped.
const COLUMNS: usize = 100;

/// Formats a request as JSON with one attribute per line. Trailing commas are omitted, so that a
/// line differs only if its content does.
pub(super) fn format_request(signal: Signal, body: &[u8]) -> Result<String, CommandError> {
    let json = json::from_protobuf(signal, body)?;
    let value = serde_json::from_str(&json)?;
    let mut out = String::new();
    print_value(&value, 0, &mut out);
    Ok(out)
}

fn print_value(value: &Value, indent: usize, out: &mut String) {
    let whole = value.to_string();
    if indent + whole.len() <= COLUMNS {
        return out.push_str(&whole);
    }

    let indent = indent + 2;
    let line = |out: &mut String, indent| {
        out.push('\n');
        out.extend(std::iter::repeat_n(' ', indent));
    };
    let close = match value {
        Value::Array(elements) => {
            out.push('[');
            for element in elements {
                line(out, indent);
                print_value(element, indent, out);
            }
            ']'
        }
        Value::Object(fields) => {
            out.push('{');
            for (name, field) in fields {
                line(out, indent);
                out.push_str(&Value::from(&**name).to_string());
                out.push_str(": ");
                print_value(field, indent, out);
            }
            '}'
        }
        _ => return out.push_str(&whole),
    };

    line(out, indent - 2);
    out.push(close);
}

/// Number of context lines around a change.
const CONTEXT_LINES: usize = 3;

/// Appends the changed lines and their context.
pub(super) fn write_hunks(lines: &[DiffLine<'_>], out: &mut String) {
    let mut is_near = vec![false; lines.len()];
    for (index, line) in lines.iter().enumerate() {
        if !matches!(line, DiffLine::Both(_)) {
            let last = lines.len().min(index + CONTEXT_LINES + 1);
            is_near[index.saturating_sub(CONTEXT_LINES)..last].fill(true);
        }
    }
    let mut starts_hunk = true;
    for (line, is_near) in lines.iter().zip(is_near) {
        if !is_near {
            starts_hunk = true;
            continue;
        }
        if std::mem::take(&mut starts_hunk) {
            out.push_str("@@\n");
        }
        let (sign, text) = match line {
            DiffLine::Both(text) => (' ', text),
            DiffLine::Old(text) => ('-', text),
            DiffLine::New(text) => ('+', text),
        };
        out.push(sign);
        out.push_str(text);
        out.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGS: &str = r#"{"resourceLogs": [{"scopeLogs": [{"logRecords": [
        {"severityNumber": 9, "body": {"stringValue": "one"}},
        {"severityNumber": 17, "body": {"stringValue": "two"}}
    ]}]}]}"#;

    fn try_statement(file: &[u8], statement: &str, context: Option<&str>, filter: bool) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("logs");
        fs::write(&path, file).unwrap();
        let options = OttlOptions {
            statement: statement.to_owned(),
            context: context.map(ToOwned::to_owned),
            filter,
            signal: None,
            file: path,
        };
        match run_statement(&options) {
            Ok((changes, None)) => changes,
            Ok((_, Some(reason))) => reason,
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn prints_diff_of_statement() {
        let twice = format!("{LOGS}\n{LOGS}");
        let changes = try_statement(
            twice.as_bytes(),
            r#"set(body, "2") where body == "two""#,
            Some("log"),
            false,
        );
        assert_eq!(changes.matches("\n-").count(), 2, "{changes}");
        assert_eq!(changes.matches("\n+").count(), 2, "{changes}");
        assert!(
            changes.contains("two") && !changes.contains("+one"),
            "{changes}"
        );

        let changes = try_statement(LOGS.as_bytes(), "log.severity_number < 10", None, true);
        let gone: Vec<&str> = changes
            .lines()
            .filter(|line| line.starts_with('-'))
            .collect();
        assert!(gone.iter().any(|line| line.contains("one")), "{changes}");

        let body = json::to_protobuf(Signal::Logs, LOGS.as_bytes(), &Budget::default()).unwrap();
        assert_eq!(
            try_statement(&body, "delete_key(attributes, \"a\")", Some("log"), false),
            ""
        );
    }

    #[test]
    fn reports_invalid_input() {
        for (file, statement, context, message) in [
            (LOGS, "sett(body, 1)", Some("log"), "did you mean set"),
            (LOGS, "set(body, 1)", Some("lgo"), "unknown context lgo"),
            (
                LOGS,
                "set(body, ParseJSON(body))",
                Some("log"),
                "failed 2 times",
            ),
            ("{}", "set(body, 1)", Some("log"), "resourceLogs"),
            ("\u{1}", "set(name, 1)", Some("scope"), "--signal"),
        ] {
            let reason = try_statement(file.as_bytes(), statement, context, false);
            assert!(reason.contains(message), "{message}: {reason}");
        }
    }
}

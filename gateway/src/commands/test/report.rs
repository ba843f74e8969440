//! Formats test results as text, JSON or JUnit XML.

use std::{fmt::Write, time::Duration};

use serde_json::json;

use crate::cli::TestFormat;

/// The result of one test.
#[derive(Debug)]
pub(super) struct TestResult {
    pub(super) file: String,
    pub(super) line: u32,
    pub(super) name: String,
    pub(super) took: Duration,
    /// One message for each unmet expectation.
    pub(super) failures: Vec<String>,
}

/// Formats the results.
pub(super) fn write(outcomes: &[TestResult], format: TestFormat) -> String {
    match format {
        TestFormat::Text => format_text(outcomes),
        TestFormat::Json => format_json(outcomes),
        TestFormat::Junit => format_junit(outcomes),
    }
}

fn format_text(outcomes: &[TestResult]) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    for outcome in outcomes {
        let file = &outcome.file;
        let line = outcome.line;
        let name = &outcome.name;
        let word = if outcome.failures.is_empty() {
            "ok  "
        } else {
            "FAIL"
        };
        let _ = writeln!(text, "{word} {file}:{line} {name}");
        for failure in &outcome.failures {
            for line in failure.trim_end().lines() {
                let _ = writeln!(text, "     {line}");
            }
        }
    }
    let failed = count_failed(outcomes);
    let all = outcomes.len();
    let _ = writeln!(text, "{} passed, {failed} failed", all - failed);
    text
}

fn count_failed(outcomes: &[TestResult]) -> usize {
    let failed = |outcome: &&TestResult| !outcome.failures.is_empty();
    outcomes.iter().filter(failed).count()
}

fn format_json(outcomes: &[TestResult]) -> String {
    let object = |outcome: &TestResult| {
        json!({
            "file": outcome.file,
            "line": outcome.line,
            "name": outcome.name,
            "passed": outcome.failures.is_empty(),
            "seconds": outcome.took.as_secs_f64(),
            "failures": outcome.failures,
        })
    };
    let all: Vec<_> = outcomes.iter().map(object).collect();
    format!("{:#}\n", json!(all))
}

fn format_junit(outcomes: &[TestResult]) -> String {
    let all = outcomes.len();
    let failed = count_failed(outcomes);
    let seconds = outcomes
        .iter()
        .map(|outcome| outcome.took)
        .sum::<Duration>();
    let mut text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"corten test\" \
         tests=\"{all}\" failures=\"{failed}\" time=\"{:.3}\">\n",
        seconds.as_secs_f64()
    );

    for outcome in outcomes {
        let name = escape_xml(&outcome.name);
        let file = escape_xml(&outcome.file);
        let _ = write!(
            text,
            "<testcase name=\"{name}\" classname=\"{file}\" time=\"{:.3}\"",
            outcome.took.as_secs_f64()
        );
        if outcome.failures.is_empty() {
            text.push_str("/>\n");
            continue;
        }

        let failures = outcome.failures.join("\n");
        let first = failures.lines().next().unwrap_or_default();
        let first = escape_xml(first);
        let all = escape_xml(&failures);
        let _ = writeln!(
            text,
            ">\n<failure message=\"{first}\">{all}</failure>\n</testcase>"
        );
    }

    text.push_str("</testsuite>\n</testsuites>\n");
    text
}

/// Escapes text for XML, which cannot represent most control characters.
fn escape_xml(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\n' | '\t' => out.push(letter),
            letter if letter.is_control() || matches!(letter, '\u{fffe}' | '\u{ffff}') => {
                out.push('\u{fffd}');
            }
            letter => out.push(letter),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_format_includes_failures() {
        let outcome = |name: &str, failures: &[&str]| TestResult {
            file: "a.test".to_owned(),
            line: 3,
            name: name.to_owned(),
            took: Duration::from_millis(1500),
            failures: failures
                .iter()
                .map(|failure| (*failure).to_owned())
                .collect(),
        };
        let outcomes = [outcome("good", &[]), outcome("bad", &["x: <1>\n  & \u{1}"])];
        assert_eq!(
            write(&outcomes, TestFormat::Text),
            "ok   a.test:3 good\nFAIL a.test:3 bad\n     x: <1>\n       & \u{1}\n1 passed, 1 failed\n"
        );

        let json: serde_json::Value =
            serde_json::from_str(&write(&outcomes, TestFormat::Json)).unwrap();
        assert_eq!(
            (&json[0]["passed"], &json[1]["line"]),
            (&true.into(), &3.into())
        );

        let xml = write(&outcomes, TestFormat::Junit);
        assert!(
            xml.contains("tests=\"2\" failures=\"1\" time=\"3.000\""),
            "{xml}"
        );
        assert!(
            xml.contains(
                "<failure message=\"x: &lt;1&gt;\">x: &lt;1&gt;\n  &amp; \u{fffd}</failure>"
            ),
            "{xml}"
        );
    }
}

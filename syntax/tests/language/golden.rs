//! Golden-file tests for evaluation, formatting and error reporting.
//!
//! `GOLDEN_UPDATE=1 cargo test -p syntax golden::` rewrites the files with the current output.
//! Review the diff before committing it.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use syntax::eval::EmptyScope;
use syntax::stdlib::{Environment, Library};
use syntax::{Evaluator, Object, OptionalSecret, Secret, SourceFile, Value};

struct FakeEnvironment;

impl Environment for FakeEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        (name == "REGION").then(|| "eu-west".to_owned())
    }

    fn hostname(&self) -> Option<String> {
        Some("node-1".to_owned())
    }
}

/// Returns the names that the test expressions use.
fn scope() -> Object {
    let fields = [
        ("secret", Value::Secret(Secret::new("hunter2"))),
        ("hidden", Value::OptionalSecret(OptionalSecret::secret("h"))),
        ("plain", Value::OptionalSecret(OptionalSecret::plain("p"))),
        ("unknown", Value::Unknown),
        ("list", Value::array(["x".into(), 2i64.into(), Value::Null])),
        (
            "map",
            Value::object([("a", Value::from(1i64)), ("b c", Value::from("d"))]),
        ),
        (
            "targets",
            Value::array([
                Value::object([("job", Value::from("api")), ("port", "80".into())]),
                Value::object([("job", Value::from("db")), ("port", "5432".into())]),
                Value::object([("port", Value::from("9100"))]),
            ]),
        ),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    fields.into_iter().collect()
}

/// Returns the path and contents of each file in a directory.
fn read_files(directory: &str) -> Vec<(PathBuf, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(directory);
    let mut paths: Vec<PathBuf> = fs::read_dir(&directory)
        .expect("the directory exists")
        .map(|entry| entry.expect("the directory is readable").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} is empty", directory.display());
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("the file is readable");
        (path, text)
    };
    paths.into_iter().map(read).collect()
}

fn compare_or_update(path: &Path, before: &str, now: &str) {
    if std::env::var_os("GOLDEN_UPDATE").is_some() {
        fs::write(path, now).expect("the file is writable");
        return;
    }
    let before_lines = before.lines();
    let now_lines = now.lines();
    for (number, (before, now)) in before_lines.zip(now_lines).enumerate() {
        assert_eq!(now, before, "{}:{}", path.display(), number + 1);
    }
    assert_eq!(now, before, "{}", path.display());
}

/// Evaluates an expression and formats the result on one line.
fn evaluate_to_line(text: &str, library: &Library) -> String {
    let source = SourceFile::new("t", text);
    let (expr, diagnostics) = syntax::parse_expression(&source);
    let scope = scope();
    let result = match diagnostics.into_iter().next() {
        Some(diagnostic) => Err(diagnostic),
        None => Evaluator::new(&source, &scope, library).evaluate(&expr),
    };
    match result {
        Ok(value) => format!("= {value}"),
        Err(error) => format!("! {}: {}", error.span.start, error.message),
    }
}

#[test]
fn evaluation_matches_golden_files() {
    let library = Library::new(Arc::new(FakeEnvironment), "1.2.3");
    for (path, before) in read_files("evaluation") {
        let mut now = String::new();
        for line in before.lines().filter(|line| !line.starts_with(['=', '!'])) {
            writeln!(now, "{line}").unwrap();
            if !line.is_empty() && !line.starts_with('#') {
                writeln!(now, "{}", evaluate_to_line(line, &library)).unwrap();
            }
        }
        compare_or_update(&path, &before, &now);
    }
}

/// Regenerates the part after `---` of each case. A case starts with `=== name`.
fn rewrite_cases(before: &str, expected: impl Fn(&str) -> String) -> String {
    let mut now = String::new();
    for case in before.split("=== ").skip(1) {
        let (name, rest) = case.split_once('\n').expect("a name");
        let (source, _) = rest.split_once("---\n").expect(name);
        now += &format!("=== {name}\n{source}---\n{}", expected(source));
    }
    now
}

#[test]
fn formatting_matches_golden_files() {
    for (path, before) in read_files("printing") {
        let now = rewrite_cases(&before, |source| {
            let (file, diagnostics) = syntax::parse(&SourceFile::new("t", source));
            assert!(diagnostics.is_empty(), "{}", diagnostics.render());
            let printed = syntax::print(&file);
            let (again, _) = syntax::parse(&SourceFile::new("t", printed.clone()));
            assert_eq!(syntax::print(&again), printed, "{source}");
            printed
        });
        compare_or_update(&path, &before, &now);
    }
}

#[test]
fn errors_match_golden_files() {
    for (path, before) in read_files("errors") {
        let now = rewrite_cases(&before, |source| {
            let (_, diagnostics) = syntax::parse(&SourceFile::new("t", source));
            let mut shown = String::new();
            for error in &diagnostics {
                let start = error.span.start;
                let end = error.span.end;
                let from = error.file.position(start);
                let to = error.file.position(end);
                let range = format!("{}:{} to {}:{}", from.line, from.column, to.line, to.column);
                writeln!(shown, "{range} {}", error.message).unwrap();
            }
            shown
        });
        compare_or_update(&path, &before, &now);
    }
}

#[test]
fn empty_scope_has_only_the_library() {
    let library = Library::new(Arc::new(FakeEnvironment), "");
    let source = SourceFile::new("t", "list");
    let (expr, _) = syntax::parse_expression(&source);
    let result = Evaluator::new(&source, &EmptyScope, &library).evaluate(&expr);
    assert!(result.is_err_and(|error| error.message.contains("does not exist")));
}

//! `corten test`: runs unit tests against a configuration.

mod check;
mod file;
mod harness;
mod report;
mod runner;
mod threads;
mod trial;

use std::{
    collections::HashMap,
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use otelcol_shared::statements::pattern;
use tokio::time::Instant;

pub use self::trial::run_trial;

use self::{file::TestFile, report::TestResult};
use super::{CommandError, write_out};
use crate::cli::TestOptions;

/// File extension of test files.
const EXTENSION: &str = "test";

/// Exit code for a file or configuration that cannot be loaded.
const UNREADABLE: u8 = 2;

/// Runs the tests and prints a report.
pub fn test(options: &TestOptions) -> ExitCode {
    let tested = run_tests(options).and_then(|(outcomes, has_errors)| {
        write_out(&report::write(&outcomes, options.output))?;
        Ok(if has_errors {
            ExitCode::from(UNREADABLE)
        } else if outcomes.iter().any(|outcome| !outcome.failures.is_empty()) {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        })
    });
    tested.unwrap_or_else(|reason| {
        print_error(&reason.to_string());
        ExitCode::from(UNREADABLE)
    })
}

/// Returns the outcome of each test, and whether any file failed to load.
fn run_tests(options: &TestOptions) -> Result<(Vec<TestResult>, bool), CommandError> {
    let filter = options.run.as_deref().map(pattern).transpose()?;
    let mut outcomes = Vec::new();
    let mut has_errors = false;
    for path in find_test_files(&options.files)? {
        let file = match TestFile::read(&path) {
            Ok(file) => file,
            Err(reason) => {
                print_error(&reason.to_string());
                has_errors = true;
                continue;
            }
        };

        // A configuration error usually affects every test, so print it only once.
        let mut first_by_error: HashMap<String, &str> = HashMap::new();
        for (line, test) in &file.tests {
            if filter
                .as_ref()
                .is_some_and(|filter| !filter.is_match(&test.name))
            {
                continue;
            }

            let start = Instant::now();
            let failures = runner::run(&file, test, &options.config).unwrap_or_else(|reason| {
                has_errors = true;
                let reason = reason.to_string();
                let same = first_by_error
                    .get(&reason)
                    .map(|first| format!("same error as in test {first}"));
                vec![same.unwrap_or_else(|| {
                    first_by_error.insert(reason.clone(), &test.name);
                    reason
                })]
            });
            outcomes.push(TestResult {
                file: file.source.name().to_owned(),
                line: *line,
                name: test.name.clone(),
                took: start.elapsed(),
                failures,
            });
        }
    }

    if outcomes.is_empty() && !has_errors {
        Err("no test matches --run".into())
    } else {
        Ok((outcomes, has_errors))
    }
}

fn print_error(reason: &str) {
    let _ = writeln!(io::stderr(), "{}", reason.trim_end());
}

/// Expands directories to their test files, sorted by name.
fn find_test_files(named: &[PathBuf]) -> Result<Vec<PathBuf>, CommandError> {
    let mut paths = Vec::new();
    for path in named {
        if !path.is_dir() {
            paths.push(path.clone());
            continue;
        }
        let unreadable = |error| format!("cannot read directory {}: {error}", path.display());
        let mut inside = Vec::new();
        for entry in fs::read_dir(path).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            if file.extension().is_some_and(|ending| ending == EXTENSION) && file.is_file() {
                inside.push(file);
            }
        }
        if inside.is_empty() {
            let directory = path.display();
            return Err(format!("no *.{EXTENSION} files in directory {directory}").into());
        }
        inside.sort();
        paths.extend(inside);
    }
    Ok(paths)
}

/// Returns the directory against which a file's relative paths are resolved.
fn base_directory(path: &str) -> &Path {
    Path::new(path).parent().unwrap_or(Path::new(""))
}

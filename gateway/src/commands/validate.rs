//! `corten validate`: reports all errors in a configuration without running it.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

use syntax::{Diagnostic, Diagnostics, SourceFile};

use super::{fail, read_queries, sources::ConfigSources};
use crate::{
    alloy, app,
    cli::{OutputFormat, ValidateOptions},
    source_map,
};

/// The suffix of Alloy's error for a reference to an unknown component.
const OUT_OF_SCOPE: &str = "does not exist or is out of scope";

/// Validates a configuration and exits 0 if it has no errors. `warnings` come from command-line
/// parsing.
pub fn validate(options: &ValidateOptions, warnings: &[String]) -> ExitCode {
    for warning in warnings {
        // Use standard error, so that standard output contains only diagnostics.
        let _ = writeln!(std::io::stderr(), "warning: {warning}");
    }

    let sources = ConfigSources::new(options.path.clone())
        .with_format(&options.config)
        .for_any_host();
    let files = sources.read_reporting(|file, diagnostic| {
        let _ = writeln!(std::io::stderr(), "{file}: {diagnostic}");
    });
    let files = match files {
        Ok(files) => files,
        Err(reason) => return fail(reason),
    };

    for file in files
        .iter()
        .filter(|file| has_only_cr_line_ends(file.text()))
    {
        let _ = writeln!(
            std::io::stderr(),
            "warning: {} has only carriage returns as line ends, so it is read as one line; convert them to LF or CRLF",
            file.name()
        );
    }

    let stability = options.config.stability.into();
    let queries = (!options.queries.is_empty()).then(|| read_queries(&options.queries));
    let queries = match queries.transpose() {
        Ok(files) => files.map(|files| files.queries),
        Err(reason) => return fail(reason),
    };
    let diagnostics = app::check_with_queries(stability, &files, queries.as_ref());
    let diagnostics = app::redact_messages(diagnostics);
    let format_hint = sources.format_hint();
    let text = match options.output {
        // Every line of a file in another format is a syntax error; one is enough.
        OutputFormat::Text if format_hint.is_some() => {
            let mut first = Diagnostics::default();
            first.extend(diagnostics.iter().take(1).cloned());
            app::render_redacted(&first)
        }
        OutputFormat::Text if options.report => render_report(&files, &diagnostics),
        OutputFormat::Text => app::render_redacted(&source_map::relocate(&diagnostics)),
        OutputFormat::Json => format!("{}\n", source_map::relocate(&diagnostics).to_json()),
    };

    if let Some(hint) = format_hint {
        let _ = writeln!(std::io::stderr(), "{hint}");
    }
    let is_missing = |found: &Diagnostic| found.message.ends_with(OUT_OF_SCOPE);
    if diagnostics.iter().any(is_missing)
        && let Some(directory) = options.path.as_deref().and_then(shared_folder)
    {
        let _ = writeln!(
            std::io::stderr(),
            "{} contains other *.alloy files; if they form one configuration, validate the \
             directory",
            directory.display()
        );
    }

    if std::io::stdout().write_all(text.as_bytes()).is_err() || diagnostics.has_errors() {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Whether a file is accidentally a single line, in which a `//` comment hides everything after it.
fn has_only_cr_line_ends(text: &str) -> bool {
    let text = text.trim_end();
    text.contains('\r') && !text.contains('\n')
}

/// Returns a file's directory if it contains other *.alloy files.
fn shared_folder(file: &Path) -> Option<&Path> {
    let directory = file.parent().filter(|_| file.is_file())?;
    let directory = if directory == Path::new("") {
        Path::new(".")
    } else {
        directory
    };
    let paths = fs::read_dir(directory)
        .ok()?
        .flatten()
        .map(|entry| entry.path());
    let is_configuration = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == "alloy")
    };
    (paths.filter(is_configuration).take(2).count() == 2).then_some(directory)
}

/// Renders the diagnostics, followed by one compatibility line per component.
fn render_report(files: &[SourceFile], diagnostics: &Diagnostics) -> String {
    let found = app::render_redacted(&source_map::relocate(diagnostics));
    let between = if found.is_empty() { "" } else { "\n" };
    let components = alloy::report(files, diagnostics);
    let lines = components.iter().map(|finding| format!("{finding}\n"));
    [found, between.to_owned()]
        .into_iter()
        .chain(lines)
        .collect()
}

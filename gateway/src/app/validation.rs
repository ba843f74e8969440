//! Validates a configuration that may run on another host, with other environment variables.

use std::{collections::HashSet, sync::Arc};

use syntax::{
    Diagnostic, Diagnostics, Severity, SourceFile, Value,
    stdlib::{Environment, Library, System},
};

use crate::{
    alloy,
    graph::{Engine, Stability, checking_library},
    registry,
    telemetry::build_info,
};

/// This host's environment. An unset variable is unknown if the configuration requires it, and
/// otherwise empty, as it is at run time.
struct OptionalVariablesEmpty {
    required: HashSet<String>,
}

impl Environment for OptionalVariablesEmpty {
    fn variable(&self, name: &str) -> Option<String> {
        let empty = || (!self.required.contains(name)).then(String::new);
        System.variable(name).or_else(empty)
    }

    fn hostname(&self) -> Option<String> {
        System.hostname()
    }

    fn unset(&self) -> Value {
        Value::Unknown
    }
}

/// Validates a configuration and returns its diagnostics in source order.
///
/// An error that appears only while optional variables are empty is reported as a warning, because
/// the host that runs the configuration may set them.
pub fn check(stability: Stability, files: &[SourceFile]) -> Diagnostics {
    let check_with =
        |library: Library| Engine::check(*registry::REGISTRY, stability, &library, files);
    let environment = OptionalVariablesEmpty {
        required: files.iter().flat_map(required_variables).collect(),
    };

    let mut found = check_with(Library::new(Arc::new(environment), build_info::VERSION));
    if found.has_errors() {
        found = merge(check_with(checking_library()), found);
    }

    let mut diagnostics = alloy::annotate(files, found);
    diagnostics.sort();
    diagnostics
}

fn required_variables(file: &SourceFile) -> impl Iterator<Item = String> {
    let (file, _) = syntax::parse(file);
    let variables = syntax::variables(&file.body);
    variables.into_iter().map(|(_, name)| name)
}

/// Adds the diagnostics that depend on this host's environment, as warnings.
fn merge(mut on_any_host: Diagnostics, on_this_host: Diagnostics) -> Diagnostics {
    let reported: HashSet<String> = on_any_host.iter().map(Diagnostic::to_string).collect();
    for mut diagnostic in on_this_host {
        if reported.contains(&diagnostic.to_string()) {
            continue;
        }
        if diagnostic.severity == Severity::Error {
            diagnostic.severity = Severity::Warning;
            diagnostic = diagnostic.with_note(
                "note: this is an error with this host's environment, in which optional variables \
                 are not set",
            );
        }
        on_any_host.push(diagnostic);
    }
    on_any_host
}

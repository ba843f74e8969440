//! Validates a configuration that may run on another host, with other environment variables.

use std::{collections::HashSet, sync::Arc};

use query_needs::QuerySet;
use syntax::{
    Diagnostic, Diagnostics, Severity, SourceFile, Value,
    stdlib::{Environment, Library, System},
};

use crate::{
    alloy,
    graph::{Engine, Stability, checking_library},
    query_check::check_rules,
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
    check_with_queries(stability, files, None)
}

/// Like [`check`], and reports the rules that can change the result of one of the `queries`.
pub(crate) fn check_with_queries(
    stability: Stability,
    files: &[SourceFile],
    queries: Option<&QuerySet>,
) -> Diagnostics {
    let registry = *registry::REGISTRY;
    let environment = OptionalVariablesEmpty {
        required: files.iter().flat_map(required_variables).collect(),
    };

    let library = Library::new(Arc::new(environment), build_info::VERSION);
    let mut of_rules = Diagnostics::default();
    let mut found = Engine::inspect(registry, stability, &library, files, &mut |component| {
        check_rules(component, queries, &mut of_rules);
    });
    if found.has_errors() {
        let on_any_host = Engine::check(registry, stability, &checking_library(), files);
        found = merge(on_any_host, found);
    }
    found.extend(of_rules);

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

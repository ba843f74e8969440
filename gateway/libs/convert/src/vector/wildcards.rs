//! Expands the wildcards in `inputs`.

use gocompat::glob::{GlobDialect, matches_wildcards};

use super::{ComponentOutput, transforms};
use crate::yaml::MapEntry;

/// Returns the components whose name matches, and the outputs for which `component.output` does.
pub(super) fn find_outputs<'a>(
    pattern: &str,
    components: impl Iterator<Item = &'a MapEntry>,
) -> Vec<ComponentOutput<'a>> {
    // An input is resolved many times, so only a pattern with a character class is compiled.
    let compiled = pattern
        .contains('[')
        .then(|| GlobDialect::Gobwas.compile(pattern));
    let is_match = |name: &str| match &compiled {
        Some(Ok(regex)) => regex.is_match(name),
        _ => matches_wildcards(pattern, name),
    };

    let mut matches = Vec::new();
    for entry in components {
        if is_match(&entry.key) {
            matches.push(ComponentOutput { entry, output: "" });
            continue;
        }
        for output in list_named_outputs(entry) {
            if is_match(&format!("{}.{output}", entry.key)) {
                matches.push(ComponentOutput { entry, output });
            }
        }
    }
    matches
}

fn list_named_outputs(component: &MapEntry) -> Vec<&str> {
    let kind = component.value.text_of("type");
    if kind == "opentelemetry" {
        return vec!["logs", "metrics", "traces"];
    }

    let routes = transforms::list_routes(component);
    let mut outputs: Vec<&str> = routes.into_iter().map(|(name, _)| name).collect();
    if kind.ends_with("route") && component.value.text_of("reroute_unmatched") != "false" {
        outputs.push("_unmatched");
    }
    outputs
}

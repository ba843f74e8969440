//! Keeps the address of in-process exporters out of discovered targets.
//!
//! A scrape of that address needs no login, and its parameters choose where an exporter sends its
//! credentials. Only an exporter or the configuration may therefore put it in a label. Discovery
//! removes it, and relabeling cannot assemble it from parts, so no target needs a mark of trust that
//! an expression could lose.

use protos::prometheus::LabelSet;

use super::Target;
use crate::{
    relabel::{RelabelAction, RelabelRules, RelabelScratch},
    telemetry::{COMPONENT_PATH_PREFIX, IN_PROCESS_ADDRESS},
};

/// A discovered target has the address of in-process exporters.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the address {IN_PROCESS_ADDRESS} is reserved for the configuration, so discovered targets \
     cannot use it; pass them to the exporter's targets argument instead"
)]
pub struct ReservedAddressError;

impl Target {
    /// Whether a scrape of this target calls an exporter in this process.
    pub fn is_in_process(&self) -> bool {
        self.get("__address__") == Some(IN_PROCESS_ADDRESS)
    }

    /// Whether any label has the address of in-process exporters as its value.
    pub fn has_reserved_address(&self) -> bool {
        self.iter().any(|(_, value)| value == IN_PROCESS_ADDRESS)
    }

    /// Returns the target without the labels that have that value.
    #[must_use]
    pub fn without_reserved_address(&self) -> Self {
        Self::new(
            self.iter()
                .filter(|(_, value)| *value != IN_PROCESS_ADDRESS),
        )
    }
}

/// Whether a rule builds the reserved address from other values of a target's labels, as opposed to
/// copying it or having it as its replacement. Replacing an exporter's path with such values counts
/// too, because it selects another exporter.
pub fn assembles_reserved_address(rules: &RelabelRules, target: &Target) -> bool {
    let mut labels = LabelSet::new();
    let mut scratch = RelabelScratch::default();
    target.fill(&mut labels);
    rules.iter().any(|rule| {
        let before = Target::from_set(&labels);
        let was_reserved = |name: &str| before.get(name) == Some(IN_PROCESS_ADDRESS);
        rule.apply(&mut labels, &mut scratch);

        let settings = rule.settings();
        let is_copy = settings.action == RelabelAction::LabelMap
            || settings.source_labels.iter().any(|name| was_reserved(name));
        let is_written = labels
            .iter()
            .any(|(name, value)| value == IN_PROCESS_ADDRESS && !was_reserved(name));
        let is_assembled = is_written && !is_copy && settings.replacement != IN_PROCESS_ADDRESS;

        let old_path = before.get("__metrics_path__").unwrap_or_default();
        let is_redirected = old_path.starts_with(COMPONENT_PATH_PREFIX)
            && labels.get("__metrics_path__") != old_path
            && !settings.replacement.starts_with(COMPONENT_PATH_PREFIX);
        is_redirected || is_assembled && !target.is_in_process()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relabel::{RelabelRule, RuleSettings};

    fn rule(sources: &[&str], regex: &str, target: &str, replacement: &str) -> RelabelRule {
        let settings = RuleSettings {
            source_labels: sources.iter().map(ToString::to_string).collect(),
            regex: regex.to_owned(),
            target_label: target.to_owned(),
            replacement: replacement.to_owned(),
            ..RuleSettings::default()
        };
        RelabelRule::new(settings).unwrap()
    }

    #[test]
    fn only_a_literal_or_a_copy_may_write_the_reserved_address() {
        let target = Target::new([("host", "alloy.internal"), ("port", "12345")]);
        let join = |label| rule(&["host", "port"], "(.*);(.*)", label, "$1:$2");
        let write = |regex, label| rule(&["host"], regex, label, IN_PROCESS_ADDRESS);
        let copy = || rule(&["__tmp"], "(.*)", "__address__", "$1");

        for (rules, expected) in [
            (vec![join("__address__")], true),
            (vec![join("__tmp"), copy()], true),
            (
                vec![write("other", "__address__"), join("__address__")],
                true,
            ),
            (vec![write(".*", "__tmp"), join("__address__")], true),
            (vec![write(".*", "__address__")], false),
            (vec![write(".*", "__tmp"), copy()], false),
        ] {
            let rules = RelabelRules::new(rules);
            assert_eq!(
                assembles_reserved_address(&rules, &target),
                expected,
                "{rules:?}"
            );
        }
    }

    #[test]
    fn only_a_literal_may_select_another_exporter() {
        let other = "/api/v0/component/b/metrics";
        let target = Target::new([
            ("__address__", IN_PROCESS_ADDRESS),
            ("__metrics_path__", "/api/v0/component/a/metrics"),
            ("annotation", other),
        ]);
        for (replacement, expected) in [("$1", true), (other, false)] {
            let rules = RelabelRules::new([rule(
                &["annotation"],
                "(.+)",
                "__metrics_path__",
                replacement,
            )]);
            assert_eq!(assembles_reserved_address(&rules, &target), expected);
        }
    }
}

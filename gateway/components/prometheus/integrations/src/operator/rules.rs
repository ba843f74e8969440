//! Builds the ordered list of relabel rules for a job.

use engine::graph::{ComponentError, ErrorContext};
use engine::relabel::{RelabelAction, RelabelRule, RelabelRules, RuleSettings};
use kubernetes::RelabelConfig;
use support::blocks::rule::RuleBlock;

use super::monitor::PortReference;

/// Matches any non-empty value.
pub(super) const ANYTHING: &str = "(.+)";

/// A list of relabel rules under construction. Methods fail if the rule they add is invalid.
#[derive(Debug, Default)]
pub(super) struct RuleList(Vec<RelabelRule>);

impl RuleList {
    /// Starts a list with the component's rules, and saves the job name in
    /// `__tmp_prometheus_job_name` for later rules.
    pub(super) fn begin(blocks: &[RuleBlock]) -> Result<Self, ComponentError> {
        let mut rules = Self::default();
        rules.add_blocks(blocks)?;
        rules.copy("job", "__tmp_prometheus_job_name")?;
        Ok(rules)
    }

    /// Appends the rules of `rule` blocks.
    pub(super) fn add_blocks(&mut self, blocks: &[RuleBlock]) -> Result<(), ComponentError> {
        for block in blocks {
            let rule = block.compile();
            self.0.push(rule.context("rule")?);
        }
        Ok(())
    }

    /// Appends a rule.
    pub(super) fn add(&mut self, settings: RuleSettings) -> Result<(), ComponentError> {
        let rule = RelabelRule::new(settings)?;
        self.0.push(rule);
        Ok(())
    }

    /// Copies a label, even if it is empty.
    pub(super) fn copy(&mut self, from: &str, to: &str) -> Result<(), ComponentError> {
        self.replace(&[from], "(.*)", to)
    }

    /// Copies a label unless it is empty.
    pub(super) fn copy_some(&mut self, from: &str, to: &str) -> Result<(), ComponentError> {
        self.replace(&[from], ANYTHING, to)
    }

    /// Sets `to` to the first capture group of `regex`, matched against the `from` labels.
    pub(super) fn replace(
        &mut self,
        from: &[&str],
        regex: &str,
        to: &str,
    ) -> Result<(), ComponentError> {
        self.add(RuleSettings {
            source_labels: from.iter().map(|name| (*name).to_owned()).collect(),
            regex: regex.to_owned(),
            target_label: to.to_owned(),
            ..RuleSettings::default()
        })
    }

    /// Keeps targets whose `label` matches `regex`.
    pub(super) fn keep(&mut self, label: &str, regex: &str) -> Result<(), ComponentError> {
        self.filter(RelabelAction::Keep, label, regex)
    }

    /// Keeps targets on a container port.
    pub(super) fn keep_port(&mut self, port: &PortReference) -> Result<(), ComponentError> {
        match port {
            PortReference::Name(name) if name.is_empty() => Ok(()),
            PortReference::Number(0) => Ok(()),
            PortReference::Name(name) => {
                self.keep("__meta_kubernetes_pod_container_port_name", name)
            }
            PortReference::Number(number) => self.keep(
                "__meta_kubernetes_pod_container_port_number",
                &number.to_string(),
            ),
        }
    }

    /// Drops the targets of terminated pods.
    pub(super) fn drop_ended_pods(&mut self) -> Result<(), ComponentError> {
        let label = "__meta_kubernetes_pod_phase";
        self.filter(RelabelAction::Drop, label, "(Failed|Succeeded)")
    }

    fn filter(
        &mut self,
        action: RelabelAction,
        label: &str,
        regex: &str,
    ) -> Result<(), ComponentError> {
        self.add(RuleSettings {
            action,
            source_labels: vec![label.to_owned()],
            regex: regex.to_owned(),
            ..RuleSettings::default()
        })
    }

    /// Sets a label to a fixed value.
    pub(super) fn set(&mut self, label: &str, text: &str) -> Result<(), ComponentError> {
        self.add(RuleSettings {
            target_label: label.to_owned(),
            replacement: text.to_owned(),
            ..RuleSettings::default()
        })
    }

    /// Appends the rules of a resource field.
    pub(super) fn extend(
        &mut self,
        field: &str,
        rules: &[RelabelConfig],
    ) -> Result<(), ComponentError> {
        for (at, rule) in rules.iter().enumerate() {
            let rule = rule.compile();
            self.0.push(rule.with_context(|| format!("{field}[{at}]"))?);
        }
        Ok(())
    }

    pub(super) fn done(self) -> RelabelRules {
        RelabelRules::new(self.0)
    }
}

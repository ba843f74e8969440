//! Builds the ordered list of relabel rules for a job.

use common::{blocks::rule::RuleBlock, kubernetes::Relabeling};
use engine::relabel::{Action, Rule, Rules, Settings};

use super::monitor::Port;

/// Matches any non-empty value.
pub(super) const ANYTHING: &str = "(.+)";

/// A list of relabel rules under construction. Methods fail if the rule they add is invalid.
#[derive(Debug, Default)]
pub(super) struct RuleList(Vec<Rule>);

impl RuleList {
    /// Starts a list with the component's rules, and saves the job name in
    /// `__tmp_prometheus_job_name` for later rules.
    pub(super) fn begin(blocks: &[RuleBlock]) -> Result<Self, String> {
        let mut rules = Self::default();
        rules.add_blocks(blocks)?;
        rules.copy("job", "__tmp_prometheus_job_name")?;
        Ok(rules)
    }

    /// Appends the rules of `rule` blocks.
    pub(super) fn add_blocks(&mut self, blocks: &[RuleBlock]) -> Result<(), String> {
        for block in blocks {
            let rule = block.compile();
            self.0.push(rule.map_err(|error| format!("rule: {error}"))?);
        }
        Ok(())
    }

    /// Appends a rule.
    pub(super) fn add(&mut self, settings: Settings) -> Result<(), String> {
        let rule = Rule::new(settings).map_err(|error| error.to_string())?;
        self.0.push(rule);
        Ok(())
    }

    /// Copies a label, even if it is empty.
    pub(super) fn copy(&mut self, from: &str, to: &str) -> Result<(), String> {
        self.replace(&[from], "(.*)", to)
    }

    /// Copies a label unless it is empty.
    pub(super) fn copy_some(&mut self, from: &str, to: &str) -> Result<(), String> {
        self.replace(&[from], ANYTHING, to)
    }

    /// Sets `to` to the first capture group of `regex`, matched against the `from` labels.
    pub(super) fn replace(&mut self, from: &[&str], regex: &str, to: &str) -> Result<(), String> {
        self.add(Settings {
            source_labels: from.iter().map(|name| (*name).to_owned()).collect(),
            regex: regex.to_owned(),
            target_label: to.to_owned(),
            ..Settings::default()
        })
    }

    /// Keeps targets whose `label` matches `regex`.
    pub(super) fn keep(&mut self, label: &str, regex: &str) -> Result<(), String> {
        self.filter(Action::Keep, label, regex)
    }

    /// Keeps targets on a container port.
    pub(super) fn keep_port(&mut self, port: &Port) -> Result<(), String> {
        match port {
            Port::Name(name) if name.is_empty() => Ok(()),
            Port::Number(0) => Ok(()),
            Port::Name(name) => self.keep("__meta_kubernetes_pod_container_port_name", name),
            Port::Number(number) => self.keep(
                "__meta_kubernetes_pod_container_port_number",
                &number.to_string(),
            ),
        }
    }

    /// Drops the targets of terminated pods.
    pub(super) fn drop_ended_pods(&mut self) -> Result<(), String> {
        let label = "__meta_kubernetes_pod_phase";
        self.filter(Action::Drop, label, "(Failed|Succeeded)")
    }

    fn filter(&mut self, action: Action, label: &str, regex: &str) -> Result<(), String> {
        self.add(Settings {
            action,
            source_labels: vec![label.to_owned()],
            regex: regex.to_owned(),
            ..Settings::default()
        })
    }

    /// Sets a label to a fixed value.
    pub(super) fn set(&mut self, label: &str, text: &str) -> Result<(), String> {
        self.add(Settings {
            target_label: label.to_owned(),
            replacement: text.to_owned(),
            ..Settings::default()
        })
    }

    /// Appends the rules of a resource field.
    pub(super) fn extend(&mut self, field: &str, rules: &[Relabeling]) -> Result<(), String> {
        for (at, rule) in rules.iter().enumerate() {
            let rule = rule.compile();
            self.0
                .push(rule.map_err(|why| format!("{field}[{at}]: {why}"))?);
        }
        Ok(())
    }

    pub(super) fn done(self) -> Rules {
        Rules::new(self.0)
    }
}

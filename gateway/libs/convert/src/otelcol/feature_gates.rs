//! Interprets the Collector's `--feature-gates`.

use crate::report::{ConversionReport, DiagnosticLevel};

/// The differences from the Collector's default gates.
#[derive(Default)]
pub(super) struct FeatureGates {
    pub(super) appends_lists: bool,
    pub(super) keeps_legacy_kubernetes_names: bool,
    pub(super) omits_current_kubernetes_names: bool,
    pub(super) omits_instance_id: bool,
    pub(super) omits_log_scope: bool,
    unsupported: Vec<String>,
}

impl FeatureGates {
    pub(super) fn parse(flags: &[String]) -> Self {
        let mut gates = Self::default();
        for flag in flags.iter().map(|flag| flag.trim()) {
            let is_enabled = !flag.starts_with('-');
            match flag.trim_start_matches(['+', '-']) {
                "confmap.enableMergeAppendOption" => gates.appends_lists = is_enabled,
                "connector.spanmetrics.includeCollectorInstanceID" => {
                    gates.omits_instance_id = !is_enabled
                }
                "pkg.stanza.addDefaultScopeName" => gates.omits_log_scope = !is_enabled,
                "processor.k8sattributes.DontEmitV0K8sConventions" => {
                    gates.keeps_legacy_kubernetes_names = !is_enabled
                }
                "processor.k8sattributes.EmitV1K8sConventions" => {
                    gates.omits_current_kubernetes_names = !is_enabled
                }
                // These only permit configurations that Corten always accepts.
                ""
                | "ottl.functions.enableLambda"
                | "service.profilesSupport"
                | "transform.flatten.logs" => {}
                _ => gates.unsupported.push(flag.to_owned()),
            }
        }
        gates
    }

    pub(super) fn report_unsupported(&self, report: &mut ConversionReport) {
        for gate in &self.unsupported {
            let message = format!(
                "the feature gate `{gate}` has no effect, so the data may differ from the Collector's"
            );
            report.add(DiagnosticLevel::Inexact, None, message);
        }
    }
}

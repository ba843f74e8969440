//! Syncs the `PrometheusRule` resources of a Kubernetes cluster to Loki's ruler, and deletes rules
//! whose resource is gone.
//!
//! It connects to the cluster that Corten runs in, or uses the file named by `KUBECONFIG`. In a
//! Corten cluster, only one node syncs. If a resource is invalid, its last valid rules stay in
//! place and other resources are unaffected. Use `rule_selector` to tell resources with LogQL rules
//! from those with PromQL rules.
//!
//! ```alloy
//! loki.rules.kubernetes "default" {
//!     address   = "http://loki:3100"
//!     tenant_id = "shop"
//! }
//! ```

use std::time::Duration;

use kubernetes::ruler::{self, NamespaceScheme, QueryLanguage, RulerBackend, RulerSyncer};
use support::ArgumentError;

/// The `loki.rules.kubernetes` component.
pub type Component = RulerSyncer<LokiRuler>;

/// Arguments of `loki.rules.kubernetes`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    #[squash]
    common: ruler::Arguments,
    /// Prefix of the ruler namespaces that this component manages. Deployments with different rules
    /// need different prefixes, because each deletes unknown rules under its prefix.
    #[attr(default = "alloy")]
    loki_namespace_prefix: String,
    /// Separator between the parts of a ruler namespace name.
    #[attr(default = "-")]
    loki_namespace_separator: String,
    /// How often to resync with Loki, to revert changes made by others.
    #[attr(default = "30s")]
    sync_interval: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        ruler::check(
            self.sync_interval,
            [
                ("loki_namespace_prefix", &self.loki_namespace_prefix),
                ("loki_namespace_separator", &self.loki_namespace_separator),
            ],
        )
    }
}

/// Loki's ruler.
pub struct LokiRuler;

impl RulerBackend for LokiRuler {
    type Arguments = Arguments;

    const COUNTERS: [&'static str; 2] = ["loki_rules_events", "loki_rules_events_failed"];
    const LANGUAGE: QueryLanguage = QueryLanguage::LogQl;

    fn common(arguments: &Arguments) -> &ruler::Arguments {
        &arguments.common
    }

    fn naming(arguments: &Arguments) -> NamespaceScheme<'_> {
        NamespaceScheme {
            prefix: &arguments.loki_namespace_prefix,
            separator: &arguments.loki_namespace_separator,
        }
    }

    fn path(_: &Arguments) -> String {
        "/loki/api/v1/rules".to_owned()
    }

    fn sync_interval(arguments: &Arguments) -> Duration {
        arguments.sync_interval
    }
}

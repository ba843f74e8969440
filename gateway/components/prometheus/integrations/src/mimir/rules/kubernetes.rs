//! Synchronizes the `PrometheusRule` resources of a Kubernetes cluster to Mimir's ruler, including
//! deletions.
//!
//! It uses the cluster that Corten runs in, or the one in `KUBECONFIG`. Only one node of a Corten
//! cluster writes. An invalid resource keeps its previous rules and does not affect others.
//!
//! ```alloy
//! mimir.rules.kubernetes "default" {
//!     address   = "http://mimir:9009"
//!     tenant_id = "shop"
//! }
//! ```

use std::time::Duration;

use kubernetes::ruler::{self, NamespaceScheme, QueryLanguage, RulerBackend, RulerSyncer};
use support::ArgumentError;

/// The component.
pub type Component = RulerSyncer<MimirRuler>;

/// Arguments of `mimir.rules.kubernetes`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    #[squash]
    common: ruler::Arguments,
    /// Prefix of the Mimir namespaces. Deployments with different rules need different prefixes,
    /// because each deletes unknown rules under its prefix.
    #[attr(default = "alloy")]
    mimir_namespace_prefix: String,
    /// Separator between the parts of a namespace name.
    #[attr(default = "/")]
    mimir_namespace_separator: String,
    /// Path prefix of Mimir's Prometheus API.
    #[attr(default = "/prometheus")]
    prometheus_http_prefix: String,
    /// How often to fetch Mimir's rules to detect external changes.
    #[attr(default = "5m")]
    sync_interval: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        ruler::check(
            self.sync_interval,
            [
                ("mimir_namespace_prefix", &self.mimir_namespace_prefix),
                ("mimir_namespace_separator", &self.mimir_namespace_separator),
            ],
        )
    }
}

/// Mimir's ruler.
pub struct MimirRuler;

impl RulerBackend for MimirRuler {
    type Arguments = Arguments;

    const COUNTERS: [&'static str; 2] = ["mimir_rules_events", "mimir_rules_events_failed"];
    const LANGUAGE: QueryLanguage = QueryLanguage::PromQl;

    fn common(arguments: &Arguments) -> &ruler::Arguments {
        &arguments.common
    }

    fn naming(arguments: &Arguments) -> NamespaceScheme<'_> {
        NamespaceScheme {
            prefix: &arguments.mimir_namespace_prefix,
            separator: &arguments.mimir_namespace_separator,
        }
    }

    fn path(arguments: &Arguments) -> String {
        let prefix = arguments.prometheus_http_prefix.trim_matches('/');
        let slash = if prefix.is_empty() { "" } else { "/" };
        format!("{slash}{prefix}/config/v1/rules")
    }

    fn sync_interval(arguments: &Arguments) -> Duration {
        arguments.sync_interval
    }
}

//! Writes the rules of `PrometheusRule` resources of a Kubernetes cluster to Mimir's ruler, and removes those that
//! are gone.
//!
//! It asks the cluster that Corten runs in, or the one of the file that `KUBECONFIG` names. Of the nodes of a
//! cluster one writes. A resource that cannot be used costs nothing but its own changes: its last rules stay.
//!
//! ```alloy
//! mimir.rules.kubernetes "default" {
//!     address   = "http://mimir:9009"
//!     tenant_id = "shop"
//! }
//! ```

use std::time::Duration;

use common::ruler::{self, Database, Language, Naming, Ruler};

/// The component.
pub type Component = Ruler<Mimir>;

/// Where rules are written, and which.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    #[squash]
    common: ruler::Arguments,
    /// What the names of Mimir's namespaces begin with. Deployments with different rules need different ones: each
    /// removes what it does not know.
    #[attr(default = "alloy")]
    mimir_namespace_prefix: String,
    /// What stands between the parts of the names.
    #[attr(default = "/")]
    mimir_namespace_separator: String,
    /// The path below which Mimir has Prometheus's API.
    #[attr(default = "/prometheus")]
    prometheus_http_prefix: String,
    /// How often Mimir is asked for its rules, which others may have changed.
    #[attr(default = "5m")]
    sync_interval: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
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
pub struct Mimir;

impl Database for Mimir {
    type Arguments = Arguments;

    const COUNTERS: [&'static str; 2] = ["mimir_rules_events", "mimir_rules_events_failed"];
    const LANGUAGE: Language = Language::PromQl;

    fn common(arguments: &Arguments) -> &ruler::Arguments {
        &arguments.common
    }

    fn naming(arguments: &Arguments) -> Naming<'_> {
        Naming {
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

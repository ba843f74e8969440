//! Writes the rules of `PrometheusRule` resources of a Kubernetes cluster to Loki's ruler, and removes those that are
//! gone.
//!
//! It asks the cluster that Corten runs in, or the one of the file that `KUBECONFIG` names. Of the nodes of a
//! cluster one writes. A resource that cannot be used costs nothing but its own changes: its last rules stay.
//! Resources with rules for logs need a label that `rule_selector` tells from others.
//!
//! ```alloy
//! loki.rules.kubernetes "default" {
//!     address   = "http://loki:3100"
//!     tenant_id = "shop"
//! }
//! ```

use std::time::Duration;

use common::ruler::{self, Database, Language, Naming, Ruler};

/// The component.
pub type Component = Ruler<Loki>;

/// Where rules are written, and which.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    #[squash]
    common: ruler::Arguments,
    /// What the names of Loki's namespaces begin with. Deployments with different rules need different ones: each
    /// removes what it does not know.
    #[attr(default = "alloy")]
    loki_namespace_prefix: String,
    /// What stands between the parts of the names.
    #[attr(default = "-")]
    loki_namespace_separator: String,
    /// How often Loki is asked for its rules, which others may have changed.
    #[attr(default = "30s")]
    sync_interval: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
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
pub struct Loki;

impl Database for Loki {
    type Arguments = Arguments;

    const COUNTERS: [&'static str; 2] = ["loki_rules_events", "loki_rules_events_failed"];
    const LANGUAGE: Language = Language::LogQl;

    fn common(arguments: &Arguments) -> &ruler::Arguments {
        &arguments.common
    }

    fn naming(arguments: &Arguments) -> Naming<'_> {
        Naming {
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

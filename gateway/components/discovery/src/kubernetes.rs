//! Discovers targets by watching Kubernetes objects.
//!
//! Objects are cached, and the target list is rebuilt after changes instead of being updated
//! incrementally: one object can affect the targets of many others, and large clusters change
//! constantly.
//!
//! ```alloy
//! discovery.kubernetes "pods" {
//!     role = "pod"
//!
//!     namespaces {
//!         names = ["shop"]
//!     }
//! }
//! ```

mod cluster_objects;
mod role;
mod search;

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError};
use kubernetes::{
    ServerArguments,
    watch::{WatchEventCounters, WatchSelector},
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use support::{ArgumentError, component_metrics::counter};
use tokio_util::sync::CancellationToken;

use super::{Exports, finder::DiscoveryState};
pub use cluster_objects::ClusterObjects;
pub(super) use role::of_pod;
pub use role::{DiscoveryRole, LabelLookup};
pub use search::{KubernetesDiscovery, WatchMetrics};

/// Maximum number of namespaces per component. Each needs one watch per object kind.
const NAMESPACES_MAX: usize = 1_000;

/// Arguments of `discovery.kubernetes`. Without `api_server` and `kubeconfig_file`, the in-cluster
/// configuration is used.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Type of object to discover: `node`, `pod`, `service`, `endpoints`, `endpointslice` or
    /// `ingress`.
    #[attr]
    pub role: DiscoveryRole,
    #[squash]
    pub server: ServerArguments,
    /// Restricts discovery to some namespaces.
    #[block(default)]
    pub namespaces: NamespacesBlock,
    /// Filters objects by label and field selectors. If a role has several blocks, the last one
    /// wins.
    #[block]
    pub selectors: Vec<SelectorArguments>,
    /// Adds node or namespace metadata to targets.
    #[block(default)]
    pub attach_metadata: AttachMetadata,
}

/// The namespaces to watch. If none is listed, all are watched.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct NamespacesBlock {
    /// Whether to include the namespace that Corten runs in.
    #[attr(default = false)]
    pub own_namespace: bool,
    /// Namespaces to watch.
    #[attr(default)]
    pub names: Vec<String>,
}

/// Label and field selectors for one kind of object.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SelectorArguments {
    /// Role whose objects are filtered.
    #[attr]
    pub role: DiscoveryRole,
    /// Label selector, such as `app=web,tier!=test`.
    #[attr(default)]
    pub label: String,
    /// Field selector, such as `spec.nodeName=a`.
    #[attr(default)]
    pub field: String,
}

/// Additional metadata to attach to targets.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct AttachMetadata {
    /// Whether to add the node's name, labels and annotations. Applies to the `pod`, `endpoints`
    /// and `endpointslice` roles.
    #[attr(default = false)]
    pub node: bool,
    /// Whether to add the namespace's labels and annotations. Applies to all roles except `node`.
    #[attr(default = false)]
    pub namespace: bool,
}

impl Arguments {
    /// Validates the arguments.
    ///
    /// # Errors
    /// Fails if there are too many namespaces.
    pub fn check(&self) -> Result<(), ArgumentError> {
        if self.namespaces.names.len() > NAMESPACES_MAX {
            let why = format!(
                "has more than {NAMESPACES_MAX} names; leave it empty to watch all namespaces"
            );
            return Err(ArgumentError::new("namespaces", why));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let role = self.role.as_str();
        let attached = &self.attach_metadata;
        let attached = [
            ("node", self.role.has_nodes(), attached.node),
            (
                "namespace",
                self.role != DiscoveryRole::Node,
                attached.namespace,
            ),
        ];
        let unused_metadata = attached
            .into_iter()
            .filter(|(_, works, is_set)| *is_set && !works);
        let unused_metadata = unused_metadata.map(|(name, ..)| {
            let why = format!("sets {name}, which has no effect for the role {role:?}");
            ("attach_metadata", why)
        });

        let selectors = self.selectors.iter().enumerate();
        let unused_selectors = selectors.filter_map(|(index, selector)| {
            let role = selector.role;
            let mut later = self.selectors[index + 1..].iter();
            let why = if later.any(|later| later.role == role) {
                "which is overridden by a later block; merge them"
            } else if self.watches_role(role) {
                return None;
            } else if role == DiscoveryRole::Node && self.role.has_nodes() {
                "which has no effect without attach_metadata { node = true }"
            } else {
                "which has no effect: this component does not watch that role"
            };
            Some((
                "selectors",
                format!("for the role {:?}, {why}", role.as_str()),
            ))
        });

        unused_metadata.chain(unused_selectors).collect()
    }

    /// Whether objects of this kind are watched.
    fn watches_role(&self, kind: DiscoveryRole) -> bool {
        self.role.needs().contains(&kind)
            || (kind == DiscoveryRole::Node && self.attach_metadata.node)
    }

    fn selector(&self, kind: DiscoveryRole) -> WatchSelector {
        let mut selectors = self.selectors.iter().rev();
        let found = selectors.find(|selector| selector.role == kind);
        found.map_or_else(WatchSelector::default, |found| WatchSelector {
            label: found.label.clone(),
            field: found.field.clone(),
        })
    }
}

/// The `discovery.kubernetes` component.
#[derive(Debug)]
pub struct Component {
    search: KubernetesDiscovery,
    finder: DiscoveryState,
    failures: Counter,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            search: KubernetesDiscovery::new(arguments)?,
            failures: counter(
                &ctx,
                "prometheus_sd_kubernetes_failures",
                "Kubernetes list and watch requests that failed",
            ),
            finder: DiscoveryState::new(ctx.clone()),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    fn has_pending_exports(&self) -> bool {
        true
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        // The annotations of a pod commonly set the port and path of its scrapes.
        let _untrusted = self
            .ctx
            .services()
            .metrics_endpoints()
            .register_untrusted_jobs();
        let events = |kind| self.events(kind);
        let metrics = WatchMetrics {
            failures: self.failures.clone(),
            events: &events,
        };
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            ended = self.search.follow(&self.finder, metrics) => Err(ended.into()),
        }
    }
}

impl Component {
    /// Returns the event counters for a kind of object.
    fn events(&self, kind: DiscoveryRole) -> WatchEventCounters {
        let family: Family<EventLabels, Counter> = self.ctx.services().metrics().family(
            "prometheus_sd_kubernetes_events",
            "Kubernetes objects added, updated and deleted",
        );
        let counter = |event| {
            let labels = EventLabels {
                component_id: self.ctx.id().to_string(),
                role: kind.as_str(),
                event,
            };
            family.get_or_create(&labels).clone()
        };
        WatchEventCounters {
            added: counter("add"),
            updated: counter("update"),
            deleted: counter("delete"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EventLabels {
    component_id: String,
    role: &'static str,
    event: &'static str,
}

#[cfg(test)]
mod tests {
    use support::testing::warnings;

    use super::*;

    #[test]
    fn ineffective_arguments_cause_warnings() {
        let warnings_for = |text: &str| warnings::<Arguments>(text).join("\n");
        assert_eq!(
            warnings_for("role = \"pod\"\nselectors { role = \"pod\" }"),
            ""
        );
        let of_client = "role = \"node\"\nbearer_token_file = \"/t\"";
        let why = "bearer_token_file has no effect without api_server: the pod's service account is \
             used";
        assert_eq!(warnings_for(of_client), why);
        assert_eq!(
            warnings_for(&format!("api_server = \"http://a\"\n{of_client}")),
            ""
        );
        let selectors = "role = \"pod\"\nselectors { role = \"node\" }\nselectors { role = \"pod\" }\n\
                         selectors { role = \"pod\" }\nselectors { role = \"service\" }";
        let expected = "selectors for the role \"node\", which has no effect without attach_metadata { \
             node = true }\nselectors for the role \"pod\", which is overridden by a later \
             block; merge them\nselectors for the role \"service\", which has no effect: this \
             component does not watch that role";
        assert_eq!(warnings_for(selectors), expected);
        let attached = "role = \"service\"\nattach_metadata { node = true }";
        let why = "attach_metadata sets node, which has no effect for the role \"service\"";
        assert_eq!(warnings_for(attached), why);
    }
}

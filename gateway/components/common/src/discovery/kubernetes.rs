//! Watches the objects of a Kubernetes cluster that can be scraped.
//!
//! Objects are kept as they are, and all targets are made anew when something has changed: an object
//! may be behind targets of many others, and in a large cluster something changes all the time.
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

mod role;
mod search;
mod world;

use std::sync::Arc;

use engine::graph::{self, ComponentContext};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use tokio_util::sync::CancellationToken;

use super::{Exports, finder::Finder};
use crate::{
    kubernetes::{
        ServerArguments,
        watch::{Events, Selector},
    },
    meters::counter,
};
pub(super) use role::of_pod;
pub use role::{Marks, Role};
pub use search::{Meters, Search};
pub use world::World;

/// Namespaces that one component may name: each is a watch for each kind of objects.
const NAMESPACES_MAX: usize = 1_000;

/// What becomes a target, and how the cluster is reached: without `api_server` and `kubeconfig_file`
/// it is the one that Corten runs in.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// What becomes a target: `node`, `pod`, `service`, `endpoints`, `endpointslice` or `ingress`.
    #[attr]
    pub role: Role,
    #[squash]
    pub server: ServerArguments,
    /// Which namespaces are looked at.
    #[block(default)]
    pub namespaces: Namespaces,
    /// Which objects are looked at, for each kind. Of several for one role the last counts.
    #[block]
    pub selectors: Vec<SelectorArguments>,
    /// What else is said of targets.
    #[block(default)]
    pub attach_metadata: AttachMetadata,
}

/// Which namespaces are looked at: all of them, if none is named.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Namespaces {
    /// Whether the one of Corten's own pod is.
    #[attr(default = false)]
    pub own_namespace: bool,
    /// Names of namespaces.
    #[attr(default)]
    pub names: Vec<String>,
}

/// Which objects of a kind are looked at.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SelectorArguments {
    /// The kind, by the name of its role.
    #[attr]
    pub role: Role,
    /// Which labels they have, as the API server reads it: `app=web,tier!=test`.
    #[attr(default)]
    pub label: String,
    /// Which fields they have, as the API server reads it: `spec.nodeName=a`.
    #[attr(default)]
    pub field: String,
}

/// What else is said of targets.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct AttachMetadata {
    /// Whether name, labels and annotations of the node are: of `pod`, `endpoints` and `endpointslice`.
    #[attr(default = false)]
    pub node: bool,
    /// Whether labels and annotations of the namespace are: of all roles but `node`.
    #[attr(default = false)]
    pub namespace: bool,
}

impl Arguments {
    /// What is wrong with them.
    ///
    /// # Errors
    /// That, with the argument's name.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.namespaces.names.len() > NAMESPACES_MAX {
            let why = format!("names more than {NAMESPACES_MAX}: name none to look at all");
            return Err(("namespaces", why));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let (role, attached) = (self.role.as_str(), &self.attach_metadata);
        let attached = [
            ("node", self.role.has_nodes(), attached.node),
            ("namespace", self.role != Role::Node, attached.namespace),
        ];
        let idle = attached
            .into_iter()
            .filter(|(_, works, is_set)| *is_set && !works);
        let idle = idle.map(|(name, ..)| {
            let why = format!("has {name}, which has no effect for the role {role:?}");
            ("attach_metadata", why)
        });
        let selectors = self.selectors.iter().enumerate();
        let passed_by = selectors.filter_map(|(at, selector)| {
            let role = selector.role;
            let mut later = self.selectors[at + 1..].iter();
            let why = if later.any(|later| later.role == role) {
                "of which the last counts: join them in one"
            } else if self.looks_at(role) {
                return None;
            } else if role == Role::Node && self.role.has_nodes() {
                "which has no effect without attach_metadata { node = true }"
            } else {
                "which has no effect: it is not looked at here"
            };
            Some((
                "selectors",
                format!("for the role {:?}, {why}", role.as_str()),
            ))
        });
        idle.chain(passed_by).collect()
    }

    /// Whether objects of this kind are watched.
    fn looks_at(&self, kind: Role) -> bool {
        self.role.needs().contains(&kind) || (kind == Role::Node && self.attach_metadata.node)
    }

    fn selector(&self, kind: Role) -> Selector {
        let mut selectors = self.selectors.iter().rev();
        let found = selectors.find(|selector| selector.role == kind);
        found.map_or_else(Selector::default, |found| Selector {
            label: found.label.clone(),
            field: found.field.clone(),
        })
    }
}

/// Keeps targets up to date with a cluster.
#[derive(Debug)]
pub struct Component {
    search: Search,
    finder: Finder,
    failures: Counter,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            search: Search::new(arguments)?,
            failures: counter(
                &ctx,
                "prometheus_sd_kubernetes_failures",
                "Lists and watches of objects that failed",
            ),
            finder: Finder::new(ctx.clone()),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let events = |kind| self.events(kind);
        let meters = Meters {
            failures: self.failures.clone(),
            events: &events,
        };
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            ended = self.search.follow(&self.finder, meters) => Err(ended),
        }
    }
}

impl Component {
    /// The counters of a kind of objects.
    fn events(&self, kind: Role) -> Events {
        let family: Family<EventLabels, Counter> = self.ctx.services().metrics().family(
            "prometheus_sd_kubernetes_events",
            "Objects that came, changed and went",
        );
        let counter = |event| {
            let labels = EventLabels {
                component_id: self.ctx.id().to_string(),
                role: kind.as_str(),
                event,
            };
            family.get_or_create(&labels).clone()
        };
        Events {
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
    use super::*;
    use crate::testing::warnings;

    #[test]
    fn what_has_no_effect_is_named() {
        let said = |text: &str| warnings::<Arguments>(text).join("\n");
        assert_eq!(said("role = \"pod\"\nselectors { role = \"pod\" }"), "");
        let of_client = "role = \"node\"\nbearer_token_file = \"/t\"";
        let why =
            "bearer_token_file has no effect without api_server: the pod's own account counts";
        assert_eq!(said(of_client), why);
        assert_eq!(said(&format!("api_server = \"http://a\"\n{of_client}")), "");
        let selectors = "role = \"pod\"\nselectors { role = \"node\" }\nselectors { role = \"pod\" }\n\
                         selectors { role = \"pod\" }\nselectors { role = \"service\" }";
        let expected = "selectors for the role \"node\", which has no effect without attach_metadata { node = \
                        true }\nselectors for the role \"pod\", of which the last counts: join them in one\n\
                        selectors for the role \"service\", which has no effect: it is not looked at here";
        assert_eq!(said(selectors), expected);
        let attached = "role = \"service\"\nattach_metadata { node = true }";
        let why = "attach_metadata has node, which has no effect for the role \"service\"";
        assert_eq!(said(attached), why);
    }
}

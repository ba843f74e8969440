//! Warns about pipelines that keep tenants apart and then send them without the tenant header.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use syntax::Diagnostic;

use super::{
    module::join,
    plan::{BlockKind, PlannedNode},
};

/// What a component does with the tenant of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantRole {
    /// It neither assigns nor loses the tenant.
    Neutral,
    /// It makes all receivers identify tenants.
    Policy,
    /// It assigns tenants if the configuration has a [`TenantRole::Policy`].
    AssignsUnderPolicy,
    /// It assigns tenants.
    Assigns,
    /// It exports data without the tenant, unless it references a [`TenantRole::SetsHeader`].
    Omits,
    /// It sets the tenant header for the exporters that reference it.
    SetsHeader,
}

impl TenantRole {
    /// The role of a receiver, whose own arguments may make it read the tenant header.
    pub fn of_receiver(reads_header: bool) -> Self {
        if reads_header {
            Self::Assigns
        } else {
            Self::AssignsUnderPolicy
        }
    }

    /// The role of an exporter that sends only the headers that it is configured to send.
    pub fn of_exporter<'a>(mut headers: impl Iterator<Item = &'a String>) -> Self {
        if headers.any(|name| name.eq_ignore_ascii_case("x-scope-orgid")) {
            Self::Neutral
        } else {
            Self::Omits
        }
    }
}

/// The roles of the components whose arguments are known, by ID.
pub(super) type TenantRoles = HashMap<Arc<str>, TenantRole>;

type NodesById<'a> = HashMap<&'a str, &'a PlannedNode>;

/// Returns a warning for each exporter that receives data with a tenant and does not send one.
pub(super) fn unsent_tenants(nodes: &[&PlannedNode], roles: &TenantRoles) -> Vec<Diagnostic> {
    let by_id: NodesById<'_> = nodes.iter().map(|node| (&*node.id, *node)).collect();
    let role = |node: &PlannedNode| roles.get(&node.id).copied();
    let has_policy = roles.values().any(|role| *role == TenantRole::Policy);
    let (mut visited, mut warnings) = (HashSet::new(), Vec::new());
    for &origin in nodes {
        let mut pending = match role(origin) {
            Some(TenantRole::Assigns) => vec![origin],
            Some(TenantRole::AssignsUnderPolicy) if has_policy => vec![origin],
            _ => continue,
        };
        while let Some(node) = pending.pop() {
            if !visited.insert(&node.id) {
                continue;
            }
            let used = used_components(node, &by_id);
            // A component whose arguments are not known during validation may set the header.
            let may_set_header =
                |used: &&PlannedNode| matches!(role(used), None | Some(TenantRole::SetsHeader));
            if role(node) == Some(TenantRole::Omits) && !used.iter().any(may_set_header) {
                warnings.push(warning(origin, node));
            }
            pending.extend(used);
        }
    }
    warnings
}

fn warning(origin: &PlannedNode, exporter: &PlannedNode) -> Diagnostic {
    let message = format!(
        "{} keeps tenants apart, but {} does not send the tenant to its backend",
        origin.id, exporter.id
    );
    let help = "help: set auth to an otelcol.auth.headers component with key = \
                \"X-Scope-OrgID\" and from_context = \"X-Scope-OrgID\"";
    Diagnostic::warning(&exporter.source, exporter.block.header(), message).with_note(help)
}

/// The components that a node references, directly or through the arguments and exports of modules.
fn used_components<'a>(node: &PlannedNode, nodes: &NodesById<'a>) -> Vec<&'a PlannedNode> {
    let (mut visited, mut components) = (HashSet::new(), Vec::new());
    let mut pending = referenced(node, nodes);
    while let Some(next) = pending.pop() {
        if matches!(next.kind, BlockKind::Component(_)) {
            components.push(next);
        } else if visited.insert(&next.id) {
            pending.extend(referenced(next, nodes));
        }
    }
    components
}

/// The nodes whose values a node uses. Unlike [`PlannedNode::needs`], this keeps the arguments and
/// exports of a module apart, because they can belong to different pipelines.
fn referenced<'a>(node: &PlannedNode, nodes: &NodesById<'a>) -> Vec<&'a PlannedNode> {
    let (block, resolved, span) = match &node.kind {
        BlockKind::Argument(Some(given)) => {
            let mut attributes = given.at.block.body.attributes();
            let Some(own) = attributes.find(|attribute| attribute.name.text == node.label()) else {
                return Vec::new();
            };
            (&given.at.block, &given.references, own.value.span())
        }
        _ => (&node.block, &node.references, node.block.span),
    };
    let ids: HashMap<&str, &str> = resolved.iter().map(|to| (&*to.name, &*to.id)).collect();
    let mut found = Vec::new();
    for reference in syntax::references(&block.body) {
        if !(span.start..span.end).contains(&reference.span.start) {
            continue;
        }
        let parts: Vec<&str> = reference.parts.iter().map(|part| &*part.text).collect();
        found.extend((1..=parts.len()).find_map(|length| {
            let target = *nodes.get(*ids.get(&*parts[..length].join("."))?)?;
            if !matches!(target.kind, BlockKind::Instance(_)) {
                return Some(target);
            }
            let export = join(&target.id, &format!("export.{}", parts.get(length)?));
            nodes.get(&*export).copied()
        }));
    }
    found
}

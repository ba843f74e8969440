//! Warns about pipelines that lose the tenant, or leave open what it is.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use syntax::{Diagnostic, Schema};

use crate::{
    graph::{
        plan::PlannedNode,
        references::{NodesById, used_components},
    },
    tenancy::NamePatterns,
};

/// What a component does with the tenant of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantRole {
    /// It neither assigns nor loses the tenant.
    Neutral,
    /// It makes all receivers identify tenants.
    Policy {
        /// Whether it refuses data that names no tenant.
        requires_tenant: bool,
        /// The receivers to which it does not apply.
        excluded_receivers: NamePatterns,
    },
    /// It cannot identify its clients, so their data belongs to the policy's default tenant.
    AssignsDefault,
    /// Its users are tenants only if the configuration has a [`TenantRole::Policy`].
    ImplicitUsers,
    /// A record header names the tenant only if the configuration has a [`TenantRole::Policy`].
    ImplicitRecordHeader,
    /// It assigns tenants if the configuration has a [`TenantRole::Policy`].
    AssignsUnderPolicy,
    /// It assigns tenants.
    Assigns,
    /// It exports data without the tenant, unless it references a [`TenantRole::SetsHeader`].
    Omits {
        /// The change to the configuration that makes it send the tenant.
        remedy: &'static str,
    },
    /// It sets the tenant header for the exporters that reference it.
    SetsHeader,
}

impl TenantRole {
    /// The role of a component that declares none.
    pub fn undeclared(arguments: &Schema, exports: &Schema) -> Self {
        let has_field = |schema: &Schema, names: &[&str]| {
            schema
                .fields
                .iter()
                .any(|field| names.contains(&field.name.as_str()))
        };
        let is_exporter = has_field(exports, &["input", "receiver"])
            && !has_field(arguments, &["forward_to", "output", "priority_level"]);
        Self::omits_unless(!is_exporter, "use a separate exporter for each tenant")
    }

    /// The role of an exporter whose settings decide whether it sends the tenant.
    pub fn omits_unless(sends_tenant: bool, remedy: &'static str) -> Self {
        if sends_tenant {
            Self::Neutral
        } else {
            Self::Omits { remedy }
        }
    }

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
        Self::omits_unless(
            headers.any(|name| name.eq_ignore_ascii_case("x-scope-orgid")),
            "set auth to an otelcol.auth.headers component with key = \"X-Scope-OrgID\" and \
             from_context = \"X-Scope-OrgID\"",
        )
    }
}

/// The roles of the components whose arguments are known, by ID.
pub(in crate::graph) type TenantRoles = HashMap<Arc<str>, TenantRole>;

/// The block's role is unknown during validation if its arguments come from a file.
fn has_policy(nodes: &[&PlannedNode]) -> bool {
    nodes.iter().any(|node| &*node.id == "tenancy")
}

/// Returns a warning for each component whose data has no tenant although it appears to have one.
pub(in crate::graph) fn unassigned_tenants(
    nodes: &[&PlannedNode],
    roles: &TenantRoles,
) -> Vec<Diagnostic> {
    let has_policy = has_policy(nodes);
    let requires_tenant = |id: &str| match roles.get("tenancy") {
        Some(TenantRole::Policy {
            requires_tenant,
            excluded_receivers,
        }) => *requires_tenant && !excluded_receivers.matches(id),
        _ => false,
    };

    let warn = |node: &&PlannedNode| {
        let problem = match roles.get(&node.id)? {
            TenantRole::ImplicitUsers if !has_policy => {
                "does not send user names to backends as tenants; set users_are_tenants = true \
                 to bind each user to its tenant, or false if a login only grants access"
            }
            TenantRole::ImplicitRecordHeader if !has_policy => {
                "does not send the X-Scope-OrgID record header to backends as the tenant; set \
                 tenant_header = \"X-Scope-OrgID\" to do so, or \"\" if records have no tenant"
            }
            TenantRole::AssignsDefault if requires_tenant(&node.id) => {
                "cannot identify its clients, so its data has no tenant despite allowed_tenants; set \
                 default_tenant in the tenancy block, or list it in excluded_receivers"
            }
            _ => return None,
        };
        let message = format!("{} {problem}", node.id);
        Some(Diagnostic::warning(
            &node.source,
            node.block.header(),
            message,
        ))
    };
    nodes.iter().filter_map(warn).collect()
}

/// Returns a warning for each exporter that receives data with a tenant and does not send one.
pub(in crate::graph) fn unsent_tenants(
    nodes: &[&PlannedNode],
    roles: &TenantRoles,
) -> Vec<Diagnostic> {
    let by_id: NodesById<'_> = nodes.iter().map(|node| (&*node.id, *node)).collect();
    let role = |node: &PlannedNode| roles.get(&node.id);
    let has_policy = has_policy(nodes);

    let mut visited = HashSet::new();
    let mut warnings = Vec::new();
    for &origin in nodes {
        let mut pending = match role(origin) {
            Some(TenantRole::Assigns) => vec![origin],
            Some(TenantRole::AssignsUnderPolicy | TenantRole::ImplicitRecordHeader)
                if has_policy =>
            {
                vec![origin]
            }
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
            if let Some(TenantRole::Omits { remedy }) = role(node)
                && !used.iter().any(may_set_header)
            {
                warnings.push(unsent_tenant_warning(origin, node, remedy));
            }
            pending.extend(used);
        }
    }
    warnings
}

fn unsent_tenant_warning(origin: &PlannedNode, exporter: &PlannedNode, remedy: &str) -> Diagnostic {
    let message = format!(
        "{} keeps tenants apart, but {} does not send the tenant to its backend",
        origin.id, exporter.id
    );
    let help = format!("help: {remedy}");
    Diagnostic::warning(&exporter.source, exporter.block.header(), message).with_note(help)
}

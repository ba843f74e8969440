//! Maps the names in verified credentials to the tenants that they permit.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use engine::{
    batch::{Refusal, RefusalKind, Tenant},
    graph::{ComponentError, ErrorContext},
    relabel::search,
    tenancy::{NamePatterns, Principal},
};
use regex::Regex;
use syntax::Value;

/// A token can list hundreds of groups, so messages show only the first ones.
const NAMES_SHOWN_MAX: usize = 5;

/// The rights of the logins from one source.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct MappingArguments {
    /// The names from this block that may write as any tenant, such as edge nodes. They are matched
    /// before `map` applies. A trailing `*` matches any suffix.
    #[attr(default)]
    pub(super) delegates: Vec<String>,
    /// Maps names to tenants. Without this block, each name is a tenant.
    #[block]
    map: Option<MapBlock>,
}

/// Maps names to tenants. A name that it does not cover permits no tenant. If a login permits
/// several tenants, the tenant header must select one.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct MapBlock {
    /// Maps a name to a tenant or a list of tenants. An invalid entry is reported, and permits none.
    #[attr(default)]
    tenants: BTreeMap<String, Value>,
    /// Maps the names that are not in `tenants`. The first rule that matches a name applies.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

/// Maps names to tenants with a regular expression.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RuleBlock {
    /// The regular expression, which must match the whole name.
    #[attr]
    regex: String,
    /// The tenants that the name permits. `${1}` and `${name}` refer to capture groups. A result
    /// that is not a valid tenant name permits nothing.
    #[attr]
    tenants: Vec<String>,
}

/// Creates the principals of one source.
#[derive(Debug)]
pub(super) struct TenantMapping {
    source: Arc<str>,
    delegates: NamePatterns,
    /// `None` if each name is its own tenant.
    table: Option<HashMap<String, Vec<Tenant>>>,
    rules: Vec<(Regex, Vec<String>)>,
    /// Why entries were skipped.
    pub(super) problems: Vec<String>,
}

impl TenantMapping {
    pub(super) fn new(source: &str, arguments: &MappingArguments) -> Result<Self, ComponentError> {
        let mut mapping = Self {
            source: source.into(),
            delegates: NamePatterns(arguments.delegates.clone()),
            table: None,
            rules: Vec::new(),
            problems: Vec::new(),
        };
        let Some(block) = &arguments.map else {
            return Ok(mapping);
        };

        for rule in &block.rules {
            // Checked on its own, so that a stray parenthesis cannot escape the anchors.
            search(&rule.regex).context("rule: regex")?;
            let regex = search(&format!("^(?:{})$", rule.regex)).context("rule: regex")?;
            mapping.rules.push((regex, rule.tenants.clone()));
        }

        let table = mapping.table.insert(HashMap::new());
        for (name, value) in &block.tenants {
            // An invalid entry must not fall through to a rule that grants more.
            let tenants = parse_tenants(value).unwrap_or_else(|problem| {
                mapping
                    .problems
                    .push(format!("{source}: the entry for {name:?} {problem}"));
                Vec::new()
            });
            table.insert(name.clone(), tenants);
        }
        Ok(mapping)
    }

    /// Whether each name is its own tenant.
    pub(super) fn is_identity(&self) -> bool {
        self.table.is_none()
    }

    /// Returns the principal with the rights of all its names, such as its groups.
    ///
    /// # Errors
    /// If the names permit no tenant.
    pub(super) fn authorize(&self, names: &[impl AsRef<str>]) -> Result<Principal, Refusal> {
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        let is_delegate = names.iter().any(|name| self.delegates.matches(name));
        let name = names[..names.len().min(NAMES_SHOWN_MAX)].join(", ");

        let mut tenants: Vec<Tenant> = names.iter().flat_map(|name| self.map_name(name)).collect();
        tenants.sort();
        tenants.dedup();

        if tenants.is_empty() && !is_delegate {
            let message = format!("the gateway's {} maps {name:?} to no tenant", self.source);
            return Err(Refusal {
                kind: RefusalKind::Denied,
                reason: "tenant",
                cause: None,
                message: message.into(),
            });
        }
        Ok(Principal {
            source: self.source.clone(),
            name,
            default_tenant: tenants.first().filter(|_| tenants.len() == 1).cloned(),
            tenants,
            is_delegate,
        })
    }

    fn map_name(&self, name: &str) -> Vec<Tenant> {
        let Some(table) = &self.table else {
            return vec![Tenant::sanitize(name)];
        };
        if let Some(tenants) = table.get(name) {
            return tenants.clone();
        }

        for (regex, templates) in &self.rules {
            let Some(captures) = regex.captures(name) else {
                continue;
            };
            let expand = |template: &String| {
                let mut tenant = String::new();
                syntax::pattern::expand(regex, &captures, template, &mut tenant);
                parse_tenant(&tenant).ok()
            };
            return templates.iter().filter_map(expand).collect();
        }
        Vec::new()
    }
}

/// Reads a tenant or a list of tenants. The error reads on from a description of the entry.
pub(super) fn parse_tenants(value: &Value) -> Result<Vec<Tenant>, String> {
    let values = match value {
        Value::Array(values) => values.as_slice(),
        single => std::slice::from_ref(single),
    };

    let parse = |value: &Value| match value {
        Value::String(name) => parse_tenant(name),
        // YAML reads 0123 as the number 83, which would be another tenant.
        _ => Err("has a tenant name that is not a string; put numeric names in quotes".to_owned()),
    };
    values.iter().map(parse).collect()
}

pub(super) fn parse_tenant(name: &str) -> Result<Tenant, String> {
    let tenant = Tenant::new(name)
        .ok()
        .filter(|tenant| tenant.header_value().is_some());
    tenant.ok_or_else(|| format!("has the invalid tenant name {name:?}"))
}

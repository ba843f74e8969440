//! A module scope: sibling blocks that can reference each other.
//!
//! The configuration, each custom component instance, each `foreach` item and each imported module
//! is a scope. A node's ID is prefixed with that of its scope:
//! `module.label/otelcol.exporter.otlp.default`.

use std::{collections::HashMap, sync::Arc};

use syntax::Object;

use super::{CustomComponentCatalogue, InstanceArguments};

/// Maps the names in expressions to node IDs.
pub(in crate::graph) type Names = HashMap<Arc<str>, Arc<str>>;

/// What a scope belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::graph) enum ScopeKind {
    /// The main configuration.
    Root,
    /// An additional configuration with its own ID prefix.
    Isolated,
    /// A custom component.
    Custom,
    /// The template of a `foreach`.
    Template,
    /// An imported module.
    Imported {
        /// Whether it came from a web server, in which case it may not read local files.
        remote: bool,
    },
}

/// A scope that is about to be evaluated.
pub(in crate::graph) struct ModuleScope<'a> {
    /// The prefix of its node IDs; empty for the main configuration.
    pub(in crate::graph) id: Arc<str>,
    pub(in crate::graph) kind: ScopeKind,
    /// The variables visible to its expressions.
    pub(in crate::graph) variables: Object,
    /// The outer nodes visible to a template.
    pub(in crate::graph) outer: Option<&'a Names>,
    /// The custom components of the enclosing scopes.
    pub(in crate::graph) catalogue: Option<&'a CustomComponentCatalogue<'a>>,
    /// The instance that supplies its arguments.
    pub(in crate::graph) given: Option<Arc<InstanceArguments>>,
    /// The evaluated arguments, or `None` during validation without an instance.
    pub(in crate::graph) values: Option<Object>,
    /// Whether its components' metrics are exposed.
    pub(in crate::graph) measured: bool,
    /// The scope nesting depth.
    pub(in crate::graph) depth: usize,
    /// The import nesting depth.
    pub(in crate::graph) imports: usize,
}

/// Builds a node ID from a scope ID and a local name.
pub(in crate::graph) fn join(module_id: &str, local: &str) -> Arc<str> {
    if module_id.is_empty() {
        local.into()
    } else {
        format!("{module_id}/{local}").into()
    }
}

/// A node's name within its scope. Names contain no slash.
pub(in crate::graph) fn local(id: &str) -> &str {
    id.rsplit_once('/').map_or(id, |(_, local)| local)
}

/// The ID of a node's scope.
pub(in crate::graph) fn parent(id: &str) -> &str {
    id.rsplit_once('/').map_or("", |(module_id, _)| module_id)
}

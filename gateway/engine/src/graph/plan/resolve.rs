//! Resolves the references between the blocks of a scope.

use std::{collections::HashMap, sync::Arc};

use syntax::{
    Diagnostic, Diagnostics,
    ast::{Block, Body},
    did_you_mean,
    stdlib::Library,
};

use super::{BlockKind, NodeReference, PlannedNode};
use crate::graph::module::{ModuleScope, Names, ScopeKind};

/// Blocks whose bodies are separate scopes.
const SCOPED: &[&str] = &["declare", "foreach"];

/// The repeated block inside a `foreach`.
const TEMPLATE: &str = "template";

/// The nodes visible in a scope: its own and, in a template, those of the enclosing scope.
pub(super) fn names(space: &ModuleScope<'_>, nodes: &[PlannedNode]) -> Names {
    let mut names = match (space.kind, space.outer) {
        (ScopeKind::Template, Some(outer)) => outer.clone(),
        _ => Names::default(),
    };
    let nameable = |node: &&PlannedNode| {
        matches!(
            node.kind,
            BlockKind::Component(_)
                | BlockKind::Argument(_)
                | BlockKind::Instance(_)
                | BlockKind::Unusable
        )
    };
    for node in nodes.iter().filter(nameable) {
        names.insert(node.block.id().into(), node.id.clone());
    }
    names
}

/// Resolves each node's references, and returns the indices of its dependencies.
pub(super) fn references(
    nodes: &mut [PlannedNode],
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Vec<Vec<usize>> {
    let custom = DeclarationIndex::of(nodes);
    let places: HashMap<Arc<str>, usize> = nodes
        .iter()
        .enumerate()
        .map(|(at, node)| (node.id.clone(), at))
        .collect();
    let mut needs = Vec::with_capacity(nodes.len());
    for node in nodes {
        let mut needed = Vec::new();
        match &node.kind {
            // Its body is planned per instance; only cycles are detected here.
            BlockKind::Declare => custom.in_body(&node.block.body, &mut needed),
            // Its unresolved references are still reported.
            BlockKind::Unusable if SCOPED.contains(&node.name().as_str()) => {}
            BlockKind::Unusable => {
                drop(resolve(node, &node.block.body, names, library, diagnostics))
            }
            BlockKind::Foreach => {
                custom.in_body(&node.block.body, &mut needed);
                node.references = foreach(node, names, library, diagnostics);
            }
            BlockKind::Instance(_) => {
                needed.extend(custom.place(&node.block));
                node.references = resolve(node, &node.block.body, names, library, diagnostics);
            }
            _ => node.references = resolve(node, &node.block.body, names, library, diagnostics),
        }
        let referred = node.references.iter();
        needed.extend(referred.filter_map(|reference| places.get(&reference.id).copied()));
        needs.push(needed);
    }
    needs
}

/// Resolves each dotted name to its shortest prefix that is a node. An unresolved name is reported
/// and retained with an unknown value, so that evaluation reports no second error.
fn resolve(
    node: &PlannedNode,
    body: &Body,
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Vec<NodeReference> {
    let (mut found, lost) = find(node, body, names, library, diagnostics);
    found.extend(lost);
    found
}

/// Returns the resolved and the unresolved references of a body.
fn find(
    node: &PlannedNode,
    body: &Body,
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> (Vec<NodeReference>, Vec<NodeReference>) {
    let mut found: Vec<NodeReference> = Vec::new();
    let mut lost = Vec::new();
    for reference in syntax::references(body) {
        let mut prefix = String::new();
        let target = reference.parts.iter().find_map(|part| {
            if !prefix.is_empty() {
                prefix.push('.');
            }
            prefix.push_str(&part.text);
            names.get_key_value(prefix.as_str())
        });
        let first = &reference.parts[0].text;
        match target {
            Some((name, _)) if found.iter().any(|known| known.name == *name) => {}
            Some((name, id)) => found.push(NodeReference {
                name: name.clone(),
                id: id.clone(),
            }),
            None if node.variables.get(first).is_some() || library.get(first).is_some() => {}
            None => {
                let message = format!("component {prefix:?} does not exist or is out of scope");
                let note = did_you_mean(&prefix, names.keys().map(|name| &**name));
                let error = Diagnostic::error(&node.source, reference.span, message);
                diagnostics.push(note.into_iter().fold(error, Diagnostic::with_note));
                let name: Arc<str> = prefix.into();
                let id = name.clone();
                lost.push(NodeReference { name, id });
            }
        }
    }
    (found, lost)
}

/// The references of a `foreach` and its template. Names that are local to the template are
/// resolved when it is planned.
fn foreach(
    node: &PlannedNode,
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Vec<NodeReference> {
    let (own, template) = split_template(&node.block);
    let mut found = resolve(node, &own, names, library, diagnostics);
    for body in template.iter().map(|block| &block.body) {
        let (inside, _) = find(node, body, names, library, &mut Diagnostics::default());
        for reference in inside {
            if !found.contains(&reference) {
                found.push(reference);
            }
        }
    }
    found
}

/// Splits a `foreach` into its attributes and its templates, of which there should be one.
pub(in crate::graph) fn split_template(block: &Block) -> (Body, Vec<&Block>) {
    let templates = block.body.blocks();
    let templates = templates.filter(|block| block.name.dotted() == TEMPLATE);
    let mut own = block.body.clone();
    own.statements.retain(|statement| match statement {
        syntax::ast::Statement::Block(block) => block.name.dotted() != TEMPLATE,
        syntax::ast::Statement::Attribute(_) => true,
    });
    (own, templates.collect())
}

/// The indices of a scope's declarations and imports.
struct DeclarationIndex {
    declares: HashMap<String, usize>,
    imports: HashMap<String, usize>,
}

impl DeclarationIndex {
    fn of(nodes: &[PlannedNode]) -> Self {
        let (mut declares, mut imports) = (HashMap::new(), HashMap::new());
        for (at, node) in nodes.iter().enumerate() {
            match node.kind {
                BlockKind::Declare => drop(declares.insert(node.label().to_owned(), at)),
                BlockKind::Import(_) => drop(imports.insert(node.label().to_owned(), at)),
                _ => {}
            }
        }
        Self { declares, imports }
    }

    /// The declaration or import that defines a block.
    fn place(&self, block: &Block) -> Option<usize> {
        let first = block.name.parts[0].text.as_str();
        let map = match block.name.parts.len() {
            1 => &self.declares,
            _ => &self.imports,
        };
        map.get(first).copied()
    }

    /// Collects the custom components used in a declaration or template, recursively.
    fn in_body(&self, body: &Body, found: &mut Vec<usize>) {
        for block in body.blocks() {
            match block.name.dotted().as_str() {
                "declare" | "foreach" | TEMPLATE => self.in_body(&block.body, found),
                _ => found.extend(self.place(block)),
            }
        }
    }
}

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
pub(super) fn visible_names(module_scope: &ModuleScope<'_>, nodes: &[PlannedNode]) -> Names {
    let mut names = match (module_scope.kind, module_scope.outer) {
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
pub(super) fn resolve_references(
    nodes: &mut [PlannedNode],
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Vec<Vec<usize>> {
    let declarations = DeclarationIndex::new(nodes);
    let indexes: HashMap<Arc<str>, usize> = nodes
        .iter()
        .enumerate()
        .map(|(index, node)| (node.id.clone(), index))
        .collect();

    let mut needs = Vec::with_capacity(nodes.len());
    for node in nodes {
        let mut needed = Vec::new();
        match &node.kind {
            // Its body is planned per instance; only cycles are detected here.
            BlockKind::Declare => declarations.in_body(&node.block.body, &mut needed),
            // Its unresolved references are still reported.
            BlockKind::Unusable if SCOPED.contains(&node.name().as_str()) => {}
            BlockKind::Unusable => drop(resolve_body(
                node,
                &node.block.body,
                names,
                library,
                diagnostics,
            )),
            BlockKind::Foreach => {
                declarations.in_body(&node.block.body, &mut needed);
                node.references = resolve_foreach(node, names, library, diagnostics);
            }
            BlockKind::Instance(_) => {
                needed.extend(declarations.index_of(&node.block));
                node.references = resolve_body(node, &node.block.body, names, library, diagnostics);
            }
            _ => {
                node.references = resolve_body(node, &node.block.body, names, library, diagnostics)
            }
        }

        let referred = node.references.iter();
        needed.extend(referred.filter_map(|reference| indexes.get(&reference.id).copied()));
        needs.push(needed);
    }
    needs
}

/// Resolves each dotted name to its shortest prefix that is a node. An unresolved name is reported
/// and retained with an unknown value, so that evaluation reports no second error.
fn resolve_body(
    node: &PlannedNode,
    body: &Body,
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Vec<NodeReference> {
    let (mut resolved, unresolved) = find_references(node, body, names, library, diagnostics);
    resolved.extend(unresolved);
    resolved
}

/// Returns the resolved and the unresolved references of a body.
fn find_references(
    node: &PlannedNode,
    body: &Body,
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> (Vec<NodeReference>, Vec<NodeReference>) {
    let mut resolved: Vec<NodeReference> = Vec::new();
    let mut unresolved = Vec::new();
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
            Some((name, _)) if resolved.iter().any(|other| other.name == *name) => {}
            Some((name, id)) => resolved.push(NodeReference {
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
                unresolved.push(NodeReference { name, id });
            }
        }
    }
    (resolved, unresolved)
}

/// The references of a `foreach` and its template. Names that are local to the template are
/// resolved when it is planned.
fn resolve_foreach(
    node: &PlannedNode,
    names: &Names,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Vec<NodeReference> {
    let (arguments, template) = split_template(&node.block);
    let mut resolved = resolve_body(node, &arguments, names, library, diagnostics);
    for body in template.iter().map(|block| &block.body) {
        let (template_references, _) =
            find_references(node, body, names, library, &mut Diagnostics::default());
        for reference in template_references {
            if !resolved.contains(&reference) {
                resolved.push(reference);
            }
        }
    }
    resolved
}

/// Splits a `foreach` into its attributes and its templates, of which there should be one.
pub(in crate::graph) fn split_template(block: &Block) -> (Body, Vec<&Block>) {
    let templates = block.body.blocks();
    let templates = templates.filter(|block| block.name.dotted() == TEMPLATE);

    let mut arguments = block.body.clone();
    arguments.statements.retain(|statement| match statement {
        syntax::ast::Statement::Block(block) => block.name.dotted() != TEMPLATE,
        syntax::ast::Statement::Attribute(_) => true,
    });
    (arguments, templates.collect())
}

/// The indices of a scope's declarations and imports.
struct DeclarationIndex {
    declares: HashMap<String, usize>,
    imports: HashMap<String, usize>,
}

impl DeclarationIndex {
    fn new(nodes: &[PlannedNode]) -> Self {
        let mut declares = HashMap::new();
        let mut imports = HashMap::new();
        for (index, node) in nodes.iter().enumerate() {
            match node.kind {
                BlockKind::Declare => drop(declares.insert(node.label().to_owned(), index)),
                BlockKind::Import(_) => drop(imports.insert(node.label().to_owned(), index)),
                _ => {}
            }
        }
        Self { declares, imports }
    }

    /// The declaration or import that defines a block.
    fn index_of(&self, block: &Block) -> Option<usize> {
        let first = block.name.parts[0].text.as_str();
        let map = match block.name.parts.len() {
            1 => &self.declares,
            _ => &self.imports,
        };
        map.get(first).copied()
    }

    /// Collects the custom components used in a declaration or template, recursively.
    fn in_body(&self, body: &Body, dependencies: &mut Vec<usize>) {
        for block in body.blocks() {
            match block.name.dotted().as_str() {
                "declare" | "foreach" | TEMPLATE => self.in_body(&block.body, dependencies),
                _ => dependencies.extend(self.index_of(block)),
            }
        }
    }
}

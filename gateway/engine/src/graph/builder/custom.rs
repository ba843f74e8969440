//! Evaluates custom components: first their arguments, then their bodies.

use std::sync::Arc;

use syntax::{
    Decoder, Diagnostic, Diagnostics, Evaluator, Object, Scope, Value, ast::Body, did_you_mean,
    stdlib::Library,
};

use super::{DEPTH_MAX, GraphBuilder};
use crate::graph::{
    module::{
        CatalogueLookup, CustomComponentCatalogue, DeclareBlock, InstanceArguments, LocatedBlock,
        ModuleScope, ScopeKind, join, local,
    },
    plan::{BlockKind, PlannedNode, undefined},
};

impl GraphBuilder<'_> {
    /// Evaluates an instance, its body and its exports.
    pub(super) fn instance(
        &mut self,
        mut node: PlannedNode,
        module_scope: &ModuleScope<'_>,
        catalogue: &CustomComponentCatalogue<'_>,
    ) {
        let scope = self.scope(&node);
        let body = &node.block.body;
        let library = &self.settings.library;
        let values = node.attributes(body, &scope, library, &mut self.diagnostics);
        let located = LocatedBlock {
            source: node.source.clone(),
            block: node.block.clone(),
        };

        let (declare, home) = match catalogue.find(&node.block.name) {
            CatalogueLookup::Declare(declare, home) => (declare, home),
            CatalogueLookup::Unread => return,
            CatalogueLookup::Missing(declared_names) => {
                return self.diagnostics.push(undefined(&located, &declared_names));
            }
        };
        declare.used();

        if module_scope.depth >= DEPTH_MAX {
            return self.diagnostics.push(node.error(format!(
                "custom components are nested more than {DEPTH_MAX} levels deep"
            )));
        }
        self.report_unknown(&node, declare);

        let arguments = InstanceArguments {
            at: located,
            variables: node.variables.clone(),
            references: node.references.clone(),
        };
        let inner_scope = ModuleScope {
            id: node.id.clone(),
            kind: ScopeKind::Custom,
            variables: home.variables().clone(),
            outer: None,
            catalogue: Some(home),
            given: Some(Arc::new(arguments)),
            values: Some(values),
            measured: module_scope.measured,
            depth: module_scope.depth + 1,
            imports: home.depth(),
        };
        self.build_scope(&inner_scope, &declare.blocks);

        let exports = declare.labels("export");
        let exports: Vec<Arc<str>> = exports
            .map(|label| join(&node.id, &format!("export.{label}")))
            .collect();
        let value = exports_of(&exports, |id| self.exports.get(id).cloned());
        node.kind = BlockKind::Instance(exports);
        self.add_value_node(node, value);
    }

    /// Reports attributes that are not declared as arguments.
    fn report_unknown(&mut self, node: &PlannedNode, declare: &DeclareBlock) {
        let declared_names: Vec<&str> = declare.labels("argument").collect();
        for attribute in node.block.body.attributes() {
            let name = attribute.name.text.as_str();
            if declared_names.contains(&name) {
                continue;
            }

            let message = format!("unknown attribute {name:?} in block {:?}", node.name());
            let error = Diagnostic::error(&node.source, attribute.name.span, message);
            let note = did_you_mean(name, declared_names.iter().copied());
            let note = note.unwrap_or_else(|| match declared_names.as_slice() {
                [] => format!("note: block {:?} has no arguments", node.name()),
                declared_names => format!(
                    "note: the declared arguments are {}",
                    declared_names.join(", ")
                ),
            });
            self.diagnostics.push(error.with_note(note));
        }
    }

    /// Validates the custom components of a scope that have no instances, with unknown argument
    /// values.
    pub(super) fn check_unused(
        &mut self,
        module_scope: &str,
        catalogue: &CustomComponentCatalogue<'_>,
        depth: usize,
    ) {
        for declare in catalogue.declares().filter(|declare| !declare.is_used()) {
            let inner_scope = ModuleScope {
                id: join(module_scope, &declare.block.id()),
                kind: ScopeKind::Custom,
                variables: catalogue.variables().clone(),
                outer: None,
                catalogue: Some(catalogue),
                given: None,
                values: None,
                measured: true,
                depth: depth + 1,
                imports: catalogue.depth(),
            };
            if inner_scope.depth <= DEPTH_MAX {
                self.build_scope(&inner_scope, &declare.blocks);
            }
        }
    }
}

impl PlannedNode {
    /// Evaluates attributes without a schema.
    pub(in crate::graph) fn attributes(
        &self,
        body: &Body,
        scope: &dyn Scope,
        library: &Library,
        diagnostics: &mut Diagnostics,
    ) -> Object {
        let evaluator = Evaluator::new(&self.source, scope, library);
        let mut decoder = Decoder::new(&self.block, &evaluator).ignoring_label();
        let values = decoder.attributes(body);
        diagnostics.extend(decoder.finish());
        values
    }
}

/// Collects a custom component's exports from the nodes with these IDs. Missing values are unknown.
pub(in crate::graph) fn exports_of(
    ids: &[Arc<str>],
    value: impl Fn(&Arc<str>) -> Option<Value>,
) -> Value {
    let export = |id: &Arc<str>| {
        let label = local(id).trim_start_matches("export.");
        (label.to_owned(), value(id).unwrap_or(Value::Unknown))
    };
    Value::object(ids.iter().map(export))
}

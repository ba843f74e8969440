//! Lets a caller read the evaluated blocks of a configuration while it is validated.

use syntax::{Arguments, Decoder, Diagnostics, Evaluator, SourceFile, ast::Block, stdlib::Library};

use super::Engine;
use crate::graph::{
    ComponentRegistry, Stability,
    builder::GraphBuilder,
    plan::{BlockKind, PlanSettings},
};

/// A component of a configuration, also within a module.
pub struct InspectedComponent<'a> {
    /// Its ID.
    pub id: &'a str,
    /// Its type, such as `prometheus.relabel`.
    pub name: &'static str,
    /// The file that has its block.
    pub source: &'a SourceFile,
    /// Its block.
    pub block: &'a Block,
    evaluator: Evaluator<'a>,
}

impl InspectedComponent<'_> {
    /// Decodes a block of this component. Returns `None` if it is invalid, or if one of its
    /// attributes is not known during validation.
    pub fn decode<T: Arguments>(&self, block: &Block) -> Option<T> {
        let mut values = (block.body.attributes()).map(|it| self.evaluator.evaluate(&it.value));
        if values.any(|value| !value.is_ok_and(|value| !value.has_unknown())) {
            return None;
        }
        let mut decoder = Decoder::new(block, &self.evaluator).ignoring_label();
        T::decode(&block.body, &mut decoder)
    }
}

impl Engine {
    /// Like [`Engine::check`], and calls `visit` with each component.
    pub fn inspect(
        registry: ComponentRegistry,
        stability: Stability,
        library: &Library,
        files: &[SourceFile],
        visit: &mut dyn FnMut(&InspectedComponent<'_>),
    ) -> Diagnostics {
        let settings = PlanSettings {
            registry,
            stability,
            library: library.clone(),
        };
        let mut builder = GraphBuilder::new(&settings, None);
        builder.root("", files);

        for node in builder.prepared.iter().map(|prepared| prepared.planned()) {
            if let BlockKind::Component(definition) = node.kind {
                let scope = builder.scope(node);
                visit(&InspectedComponent {
                    id: &node.id,
                    name: definition.name,
                    source: &node.source,
                    block: &node.block,
                    evaluator: Evaluator::new(&node.source, &scope, library),
                });
            }
        }
        builder.diagnostics
    }
}

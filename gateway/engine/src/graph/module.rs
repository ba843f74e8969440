//! Custom components: `declare` blocks and the arguments of their instances.

mod catalogue;
mod space;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use syntax::{
    Diagnostic, Diagnostics, Object, SourceFile,
    ast::{Block, Body, Statement},
};

pub(super) use catalogue::{CatalogueLookup, CustomComponentCatalogue};
pub(super) use space::{ModuleScope, Names, ScopeKind, join, local, parent};

use super::plan::NodeReference;

/// A block and its source file.
#[derive(Clone, Debug)]
pub(super) struct LocatedBlock {
    pub(super) source: SourceFile,
    pub(super) block: Arc<Block>,
}

/// A `declare` block, which defines a custom component.
#[derive(Debug)]
pub(super) struct DeclareBlock {
    pub(super) block: Arc<Block>,
    /// The blocks in its body.
    pub(super) blocks: Vec<LocatedBlock>,
    /// Whether it has an instance, in which case it is validated there.
    used: AtomicBool,
}

/// The arguments that an instance passes to a custom component.
#[derive(Debug)]
pub(super) struct InstanceArguments {
    /// The instance's block.
    pub(super) at: LocatedBlock,
    /// The variables visible to the instance's expressions.
    pub(super) variables: Object,
    pub(super) references: Vec<NodeReference>,
}

impl DeclareBlock {
    /// Reads a `declare` block.
    pub(super) fn new(located: &LocatedBlock, diagnostics: &mut Diagnostics) -> Self {
        let body = located.block.body.clone();
        Self {
            block: located.block.clone(),
            blocks: collect_blocks(&located.source, body, diagnostics),
            used: AtomicBool::new(false),
        }
    }

    /// The labels of its `argument` or `export` blocks.
    pub(super) fn labels<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = move |located: &&LocatedBlock| located.block.name.dotted() == name;
        let label = |located: &'a LocatedBlock| Some(located.block.label.as_ref()?.text.as_str());
        self.blocks.iter().filter(named).filter_map(label)
    }

    /// Records that it has an instance.
    pub(super) fn used(&self) {
        self.used.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }
}

/// Returns the blocks of a body, and reports any attributes as errors.
pub(super) fn collect_blocks(
    source: &SourceFile,
    body: Body,
    diagnostics: &mut Diagnostics,
) -> Vec<LocatedBlock> {
    let mut blocks = Vec::new();
    for statement in body.statements {
        match statement {
            Statement::Block(block) => blocks.push(LocatedBlock {
                source: source.clone(),
                block: Arc::new(block),
            }),
            Statement::Attribute(attribute) => diagnostics.push(Diagnostic::error(
                source,
                attribute.name.span,
                format!("attribute {} must be inside a block", attribute.name.text),
            )),
        }
    }
    blocks
}

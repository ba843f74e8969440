//! Summarizes the parts of a `foreach` template that select logs.
//!
//! An item that discovery has removed is no longer evaluated, but may still be reading. Only the
//! text of the template shows whether a new configuration would still read its logs.

use std::{collections::BTreeSet, sync::Arc};

use syntax::{SourceFile, ast::Block};
use xxhash_rust::xxh3::xxh3_64;

use crate::graph::{
    ComponentRegistry,
    module::{CatalogueLookup, CustomComponentCatalogue},
};

/// The arguments with which readers select their logs.
const SELECTING_ARGUMENTS: [&str; 3] = ["targets", "include", "exclude"];

/// A hash for each reader, supplier of targets, and custom component in a template.
#[derive(Clone, Debug, Default)]
pub(in crate::graph) struct TemplateSelection {
    hashes: Arc<BTreeSet<u64>>,
    /// Whether the template has a log reader.
    pub(super) reads_logs: bool,
    /// Whether a component in the template has a `clustering` block.
    pub(super) has_clustering: bool,
}

impl TemplateSelection {
    pub(super) fn new(
        registry: &ComponentRegistry,
        catalogue: &CustomComponentCatalogue<'_>,
        source: &SourceFile,
        template: &Block,
    ) -> Self {
        let mut collector = SelectionCollector {
            registry,
            hashes: BTreeSet::new(),
            declares: Vec::new(),
            reads_logs: false,
            has_clustering: false,
        };
        collector.add_body(catalogue, source, template);
        Self {
            hashes: Arc::new(collector.hashes),
            reads_logs: collector.reads_logs,
            has_clustering: collector.has_clustering,
        }
    }

    /// Whether `newer` has neither changed nor removed any of these parts.
    pub(in crate::graph) fn is_kept_in(&self, newer: &Self) -> bool {
        self.hashes.is_subset(&newer.hashes)
    }
}

struct SelectionCollector<'a> {
    registry: &'a ComponentRegistry,
    hashes: BTreeSet<u64>,
    /// The custom components that have been visited.
    declares: Vec<Arc<Block>>,
    reads_logs: bool,
    has_clustering: bool,
}

impl SelectionCollector<'_> {
    fn add_body(
        &mut self,
        catalogue: &CustomComponentCatalogue<'_>,
        source: &SourceFile,
        parent: &Block,
    ) {
        for block in parent.body.blocks() {
            self.add_block(catalogue, source, block);
        }
    }

    fn add_block(
        &mut self,
        catalogue: &CustomComponentCatalogue<'_>,
        source: &SourceFile,
        block: &Block,
    ) {
        self.has_clustering |= block
            .body
            .blocks()
            .any(|inner| inner.name.dotted() == "clustering");
        let mut text = block.id();
        match self.registry.definition(&block.name.dotted()) {
            Some(definition) if definition.exports_targets() => text += source.slice(block.span),
            Some(definition) if definition.reader.is_none() => return,
            reader => {
                self.reads_logs |= reader.is_some();
                for attribute in block.body.attributes() {
                    let name = attribute.name.text.as_str();
                    if name != "forward_to"
                        && (reader.is_none() || SELECTING_ARGUMENTS.contains(&name))
                    {
                        text += name;
                        text += source.slice(attribute.value.span());
                    }
                }
                if reader.is_none() {
                    self.add_body(catalogue, source, block);
                    self.add_declaration(catalogue, block);
                }
            }
        }
        text.retain(|letter| !letter.is_whitespace());
        self.hashes.insert(xxh3_64(text.as_bytes()));
    }

    /// Adds the body of the custom component of which `block` is an instance, if it is one.
    fn add_declaration(&mut self, catalogue: &CustomComponentCatalogue<'_>, block: &Block) {
        let CatalogueLookup::Declare(declare, home) = catalogue.find(&block.name) else {
            return;
        };
        let mut visited = self.declares.iter();
        if visited.any(|known| Arc::ptr_eq(known, &declare.block)) {
            return;
        }
        self.declares.push(declare.block.clone());
        for located in &declare.blocks {
            self.add_block(home, &located.source, &located.block);
        }
    }
}

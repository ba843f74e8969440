//! Name resolution: sibling blocks are in scope and, inside a template, so are the blocks around
//! it.

use syntax::{
    ast::{Block, Expr, Statement},
    parse,
};

use super::{
    context::{CursorContext, TEMPLATE},
    documents::{ConfigFile, ConfigurationFiles},
};

/// The names in scope at a position.
pub(super) struct ScopeNames<'a> {
    /// The blocks with their files.
    pub(super) blocks: Vec<(&'a ConfigFile, Block)>,
    /// The usable `declare` blocks, including those of enclosing scopes.
    pub(super) declares: Vec<Block>,
    /// The loop variables of enclosing `foreach` blocks.
    pub(super) variables: Vec<String>,
}

impl<'a> ScopeNames<'a> {
    /// Collects the names in scope at a context in the requested document.
    pub(super) fn at(unit: &'a ConfigurationFiles, context: &CursorContext) -> Self {
        let mut names = Self {
            blocks: Vec::new(),
            declares: Vec::new(),
            variables: Vec::new(),
        };
        for file in &unit.files {
            let body = parse(&file.source).0.body;
            let blocks = body.blocks().map(|block| (file, block.clone()));
            names.blocks.extend(blocks);
        }
        let (spaces, _) = context.split();
        for space in spaces.iter().filter(|space| space.name != TEMPLATE) {
            names.declares.extend(names.declared());
            names.enter(&space.id);
        }
        names.declares.extend(names.declared());
        names
    }

    /// Looks up a custom component by name.
    pub(super) fn declare(&self, name: &str) -> Option<&Block> {
        let mut inner_first = self.declares.iter().rev();
        inner_first.find(|block| label(block) == name)
    }

    fn declared(&self) -> Vec<Block> {
        let declares = self.blocks.iter().map(|(_, block)| block);
        let declares = declares.filter(|block| block.name.dotted() == "declare");
        declares.cloned().collect()
    }

    /// Enters the scope of a block.
    fn enter(&mut self, id: &str) {
        // The requested document is the first file, so its block is found first.
        let Some((file, block)) = self.blocks.iter().find(|(_, block)| block.id() == id) else {
            return;
        };
        let file = *file;
        let block = block.clone();
        if block.name.dotted() == "declare" {
            let inside = block.body.blocks();
            self.blocks = inside.map(|block| (file, block.clone())).collect();
            self.variables.clear();
            return;
        }
        self.variables.extend(loop_variable(&block));
        for template in block.body.blocks() {
            let inside = template.body.blocks();
            self.blocks
                .extend(inside.map(|block| (file, block.clone())));
        }
    }
}

/// Returns a block's label, or an empty string.
pub(super) fn label(block: &Block) -> &str {
    block.label.as_ref().map_or("", |label| &label.text)
}

/// Returns the loop variable of a `foreach` block.
fn loop_variable(block: &Block) -> Option<String> {
    block.body.statements.iter().find_map(|statement| {
        let Statement::Attribute(attribute) = statement else {
            return None;
        };
        let Expr::Literal(literal) = &attribute.value else {
            return None;
        };
        (attribute.name.text == "var").then(|| literal.text.trim_matches('"').to_owned())
    })
}

//! Lists the nested blocks of a component or block.

use std::{collections::HashMap, fmt::Write, ptr};

use syntax::{Field, FieldKind, Schema};

use super::{describe, markdown::heading_anchor, shared::SharedBlocks};

/// The nested blocks, each documented once.
pub(super) struct NestedBlocks {
    found: Vec<NestedBlock>,
}

pub(super) struct NestedBlock {
    /// The block's path, such as `client > tls`.
    pub(super) path: String,
    pub(super) field: &'static Field,
    pub(super) schema: &'static Schema,
    /// The link to the section of a shared or earlier block with the same schema, if any.
    same_as: Option<String>,
}

impl NestedBlocks {
    pub(super) fn collect(schema: &'static Schema, shared: &SharedBlocks) -> Self {
        let mut blocks = Self { found: Vec::new() };
        blocks.add("", schema, shared, &mut HashMap::new());
        blocks
    }

    fn add(
        &mut self,
        above: &str,
        schema: &'static Schema,
        shared: &SharedBlocks,
        seen: &mut HashMap<*const Schema, String>,
    ) {
        for field in shared.own_fields(schema) {
            let FieldKind::Block { schema, .. } = &field.kind else {
                continue;
            };
            let schema = schema();
            let path = match above {
                "" => field.name.clone(),
                above => format!("{above} > {}", field.name),
            };
            let earlier = seen.get(&ptr::from_ref(schema)).cloned();
            let same_as = shared.link(schema).or(earlier);
            let is_new = same_as.is_none();
            self.found.push(NestedBlock {
                path: path.clone(),
                field,
                schema,
                same_as,
            });
            // This also stops the recursion for a block that contains itself.
            if is_new {
                seen.insert(schema, section_link(&path));
                self.add(&path, schema, shared, seen);
            }
        }
    }

    /// Returns the blocks that need a section of their own.
    pub(super) fn documented(&self) -> impl Iterator<Item = &NestedBlock> {
        self.found.iter().filter(|block| block.same_as.is_none())
    }

    /// Renders the table of blocks after `heading`, unless there are none.
    pub(super) fn write_table(&self, out: &mut String, heading: &str) {
        if self.found.is_empty() {
            return;
        }

        out.push_str(heading);
        out.push_str("\n| Block | Description | Required | Repeatable |\n|---|---|---|---|\n");
        for block in &self.found {
            let path = &block.path;
            let link = block.same_as.clone().unwrap_or_else(|| section_link(path));
            let FieldKind::Block {
                repeated, group, ..
            } = &block.field.kind
            else {
                continue;
            };

            let repeated = match (repeated, group) {
                (_, Some(_)) => "yes, in order",
                (true, None) => "yes",
                (false, None) => "no",
            };
            let required = if block.field.required { "yes" } else { "no" };
            let doc = describe(block.field);
            // Writing to a `String` cannot fail.
            let _ = writeln!(
                out,
                "| [`{path}`]({link}) | {doc} | {required} | {repeated} |"
            );
        }
    }
}

fn section_link(path: &str) -> String {
    format!("#{}", heading_anchor(path))
}

//! Generates the reference page of a component.

use std::{collections::HashMap, fmt::Write};

use syntax::{Field, FieldKind, Schema};

use super::{MARK, markdown, usage};
use crate::{
    alloy,
    graph::{AlloyComponent, Definition, LabelRequirement},
    registry::REGISTRY,
};

/// Renders the page.
pub fn component(definition: &Definition) -> String {
    let mut out = format!(
        "# {}\n\n{}\n",
        definition.name,
        markdown::markdown(markdown::comment(definition))
    );
    // Writing to a `String` cannot fail.
    let _ = writeln!(out, "\n{}", stability_note(definition));
    let skeleton = usage::skeleton(definition);
    let _ = writeln!(out, "\n## Usage\n\n```alloy\n{}```", skeleton);
    let schema = (definition.arguments)();
    out.push_str("\n## Arguments\n\n");
    write_attributes(&mut out, schema, "This component has no arguments.");
    let blocks = NestedBlocks::collect(schema);
    blocks.list(&mut out);
    blocks.sections(&mut out);
    write_exports(&mut out, (definition.exports)());
    write_unsupported(&mut out, definition);
    if let Some(details) = markdown::find_details(definition) {
        let _ = write!(out, "\n{details}");
    }
    let _ = write!(out, "\n{MARK}");
    out
}

/// Describes the stability level in Corten and Alloy, and whether the block takes a label.
fn stability_note(definition: &Definition) -> String {
    let mut text = format!("Stability: {}.", definition.stability.as_str());
    match REGISTRY
        .known(definition.name)
        .map(AlloyComponent::stability)
    {
        None => text.push_str(" This block does not exist in Alloy."),
        Some(there) if there != definition.stability.as_str() => {
            let _ = write!(text, " In Alloy it is {there}.");
        }
        Some(_) => {}
    }
    text.push_str(match definition.label {
        LabelRequirement::Required => " Each instance requires a unique label.",
        LabelRequirement::None => " This block takes no label and can appear only once.",
    });
    text
}

/// Renders a block's attribute table, or `none` if it has no attributes.
fn write_attributes(out: &mut String, schema: &Schema, none: &str) {
    let fields: Vec<&Field> = schema
        .fields
        .iter()
        .filter(|field| !field.is_block())
        .collect();
    if fields.is_empty() {
        let _ = writeln!(out, "{none}");
        return;
    }
    out.push_str("| Name | Type | Description | Default | Required |\n|---|---|---|---|---|\n");
    for field in fields {
        let name = match field.kind {
            FieldKind::Label => "(label)".to_owned(),
            _ => format!("`{}`", field.name),
        };
        let default = field
            .default
            .as_ref()
            .map(|text| format!("`{}`", text.replace('|', "\\|")));
        let type_name = &field.type_name;
        let doc = describe(field);
        let _ = writeln!(
            out,
            "| {name} | `{type_name}` | {doc} | {} | {} |",
            default.unwrap_or_default(),
            if field.required { "yes" } else { "no" },
        );
    }
}

/// Returns a field's description with its allowed values.
pub fn describe(field: &Field) -> String {
    let mut text = markdown::cell(field.doc);
    let written = |word: &&str| match *word {
        "" => "`\"\"`".to_owned(),
        word => format!("`{word}`"),
    };
    let words: Vec<String> = field.keywords.iter().map(written).collect();
    if words.iter().any(|word| !text.contains(word)) {
        let _ = write!(text, " One of {}.", words.join(", "));
    }
    if let Some(reason) = field.unused {
        let _ = write!(text, " Has no effect: {}.", markdown::cell(reason));
    }
    text
}

/// Summarises a field's type, default and whether it is required, such as `string, required`.
pub fn field_summary(field: &Field) -> String {
    let mut text = match field.kind {
        FieldKind::Block { repeated: true, .. } => "block, repeatable".to_owned(),
        FieldKind::Block { .. } => "block".to_owned(),
        _ => field.type_name.clone(),
    };
    if field.required {
        text.push_str(", required");
    }
    if let Some(default) = &field.default {
        let _ = write!(text, ", default {default}");
    }
    text
}

fn write_exports(out: &mut String, schema: &Schema) {
    out.push_str("\n## Exports\n\n");
    if schema.fields.is_empty() {
        return out.push_str("This component has no exports.\n");
    }
    out.push_str("| Name | Type | Description |\n|---|---|---|\n");
    for field in &schema.fields {
        let name = &field.name;
        let type_name = &field.type_name;
        let doc = describe(field);
        let _ = writeln!(out, "| `{name}` | `{type_name}` | {doc} |");
    }
}

/// Lists the arguments of Alloy's block that Corten does not support.
fn write_unsupported(out: &mut String, definition: &Definition) {
    let Some(missing) = alloy::missing(definition) else {
        return;
    };
    out.push_str("\n## Differences from Alloy\n\n");
    if let Some(difference) = alloy::known_difference(definition.name) {
        let _ = writeln!(out, "In Corten, {difference}.\n");
    }
    if missing.is_empty() {
        return out.push_str(
            "Corten accepts all arguments of the Alloy block. An argument that is ignored or \
             only partly supported causes a warning.\n",
        );
    }
    let names: Vec<String> = missing.iter().map(|name| format!("`{name}`")).collect();
    let names = names.join(", ");
    let _ = writeln!(
        out,
        "These arguments of the Alloy block are not supported and cause an error: {names}."
    );
}

/// The nested blocks of a component, each documented once.
struct NestedBlocks {
    found: Vec<NestedBlock>,
}

struct NestedBlock {
    /// The block's path, such as `client > tls`.
    path: String,
    field: &'static Field,
    schema: &'static Schema,
    /// The path of an earlier block with the same schema, if any.
    same_as: Option<String>,
}

impl NestedBlocks {
    fn collect(schema: &'static Schema) -> Self {
        let mut blocks = Self { found: Vec::new() };
        blocks.add("", schema, &mut HashMap::new());
        blocks
    }

    fn add(
        &mut self,
        above: &str,
        schema: &'static Schema,
        seen: &mut HashMap<*const Schema, String>,
    ) {
        for field in schema.fields.iter() {
            let FieldKind::Block { schema, .. } = &field.kind else {
                continue;
            };
            let schema = schema();
            let path = match above {
                "" => field.name.clone(),
                above => format!("{above} > {}", field.name),
            };
            let same_as = seen.get(&std::ptr::from_ref(schema)).cloned();
            let is_new = same_as.is_none();
            self.found.push(NestedBlock {
                path: path.clone(),
                field,
                schema,
                same_as,
            });
            // This also stops the recursion for a block that contains itself.
            if is_new {
                seen.insert(schema, path.clone());
                self.add(&path, schema, seen);
            }
        }
    }

    fn list(&self, out: &mut String) {
        if self.found.is_empty() {
            return;
        }

        out.push_str(
            "\n## Blocks\n\n| Block | Description | Required | Repeatable \
             |\n|---|---|---|---|\n",
        );
        for block in &self.found {
            let link = block.same_as.as_ref().unwrap_or(&block.path);
            let path = &block.path;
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
            let _ = writeln!(
                out,
                "| [`{path}`](#{}) | {doc} | {required} | {repeated} |",
                heading_anchor(link)
            );
        }
    }

    fn sections(&self, out: &mut String) {
        for found in self.found.iter().filter(|found| found.same_as.is_none()) {
            let doc = markdown::markdown(found.schema.doc);
            let _ = writeln!(out, "\n### {}\n\n{doc}\n", found.path);
            write_attributes(out, found.schema, "This block has no arguments.");
        }
    }
}

/// Returns a heading's anchor, as GitHub generates it.
fn heading_anchor(heading: &str) -> String {
    let is_allowed = |character: &char| character.is_alphanumeric() || " -_".contains(*character);
    let text = heading
        .to_lowercase()
        .chars()
        .filter(is_allowed)
        .collect::<String>();
    text.replace(' ', "-")
}

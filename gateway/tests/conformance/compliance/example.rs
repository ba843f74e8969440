//! The example from a component's reference page, and variations of it.

use std::{fs, path::Path};

use corten::{
    app,
    graph::{Definition, Stability},
    reference,
    registry::TABLE,
};
use syntax::{Field, FieldKind, Schema, SourceFile, ast::Body};

use crate::compliance::generated::{find_paths, generate_value, write_body};

/// The directory that examples use for their files.
const FILES: &str = "/etc/corten";

#[derive(Clone)]
pub(crate) struct ReferenceExample {
    pub(crate) definition: &'static Definition,
    /// A complete configuration.
    pub(crate) text: String,
    /// The ID of the component under test.
    pub(crate) id: String,
}

impl ReferenceExample {
    pub(crate) fn from_definition(definition: &'static Definition) -> Result<Self, String> {
        let page = reference::component(definition);
        let (head, _) = page.split_once("\n## Usage\n").unwrap();
        let text = head.split("```alloy\n").nth(1);
        let text = text.and_then(|text| text.split("```").next());
        let text = text.ok_or("its module comment has no example")?;
        let (file, _) = syntax::parse(&SourceFile::new("example", text));
        let mut blocks = file.body.blocks();
        let own = blocks.find(|block| block.name.dotted() == definition.name);
        Ok(Self {
            definition,
            id: own.ok_or("its example does not use the component")?.id(),
            text: text.to_owned(),
        })
    }

    /// The examples of all components, with their files moved to this directory.
    pub(crate) fn all(directory: &Path) -> Vec<Self> {
        fs::create_dir(directory.join("modules")).unwrap();
        for (file, text) in [
            ("modules/a.alloy", "declare \"a\" { }"),
            ("stores.alloy", "loki.echo \"a\" { }"),
            ("token", crate::compliance::SECRET),
            ("github-token", crate::compliance::SECRET),
        ] {
            fs::write(directory.join(file), text).unwrap();
        }
        let moved = |example: Self| Self {
            text: example.text.replace(FILES, directory.to_str().unwrap()),
            ..example
        };
        let all = TABLE.iter().map(|row| Self::from_definition(row).unwrap());
        all.map(moved).collect()
    }

    pub(crate) fn files(&self) -> [SourceFile; 1] {
        [SourceFile::new("example.alloy", &self.text)]
    }

    /// Validates the example as `corten validate` does.
    pub(crate) fn check(&self) -> Result<(), String> {
        let found = app::check(Stability::Experimental, &self.files());
        if found.has_errors() {
            Err(found.render())
        } else {
            Ok(())
        }
    }

    /// All valid variations that set one argument matching `wanted` to `text`.
    pub(crate) fn with(
        &self,
        wanted: fn(&Field) -> bool,
        text: &str,
    ) -> impl Iterator<Item = Self> {
        let schema = (self.definition.arguments)();
        let (file, _) = syntax::parse(&self.files()[0]);
        let varied = find_paths(schema, wanted, 0).into_iter().map(move |path| {
            let own = file.body.blocks().find(|block| block.id() == self.id);
            let own = own.unwrap();
            let mut varied = self.clone();
            set_argument(
                &mut varied.text,
                (&own.body, own.span.end),
                schema,
                &path,
                text,
            );
            varied
        });
        varied.filter(|varied| varied.text != self.text && varied.check().is_ok())
    }
}

/// Sets the argument at `path` in a block, given as its body and end offset.
fn set_argument(
    source: &mut String,
    block: (&Body, u32),
    schema: &Schema,
    path: &[String],
    text: &str,
) {
    let (content, end) = block;
    let field = schema.field(&path[0]).unwrap();

    let added = match field.kind {
        FieldKind::Block { schema, .. } => {
            let schema = schema();
            let mut blocks = content.blocks();
            if let Some(inner) = blocks.find(|inner| inner.name.dotted() == field.name) {
                let inner = (&inner.body, inner.span.end);
                return set_argument(source, inner, schema, &path[1..], text);
            }
            let label = if schema.has_label() { "\"x\" " } else { "" };
            let mut added = format!("\n{} {label}", field.name);
            write_body(schema, &path[1..], text, &mut added);
            added
        }
        _ => {
            let value = generate_value(field, text);
            let mut attributes = content.attributes();
            if let Some(present) = attributes.find(|present| present.name.text == field.name) {
                let span = present.value.span();
                return source.replace_range(span.start as usize..span.end as usize, &value);
            }
            format!("\n{} = {value}\n", field.name)
        }
    };
    source.insert_str(end as usize - 1, &added);
}

#[test]
fn each_component_has_a_complete_example_in_canonical_form() {
    let mut faults = Vec::new();
    for definition in TABLE.iter() {
        let checked = ReferenceExample::from_definition(definition).and_then(|example| {
            example.check()?;
            let canonical = syntax::print(&syntax::parse(&example.files()[0]).0);
            if canonical == example.text {
                Ok(())
            } else {
                Err(format!("`corten fmt` formats its example as\n{canonical}"))
            }
        });
        faults.extend(
            checked
                .map_err(|error| format!("{}: {error}", definition.name))
                .err(),
        );
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

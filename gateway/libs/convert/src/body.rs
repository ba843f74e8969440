//! Builds the output configuration from blocks and expression strings.

use syntax::{FILE_BYTES_MAX, SourceFile};

/// Starts a comment with the `file:line` that the statements below it were converted from.
pub const ORIGIN_COMMENT: &str = "// from ";

/// Formats a source line as `file:line`, or returns `None` to omit its comment.
pub(crate) type LocateLine<'a> = &'a dyn Fn(usize) -> Option<String>;

/// The converter produced text that cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrintError {
    #[error(
        "the converted configuration is too large: {0} bytes (limit: file size, {FILE_BYTES_MAX} bytes)"
    )]
    TooLarge(usize),
    /// The parser's message is omitted, because it can quote a secret.
    #[error("the generated configuration is not valid syntax")]
    Syntax,
}

/// The statements of a block or file, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockBody {
    statements: Vec<GeneratedStatement>,
}

#[derive(Clone, Debug)]
enum GeneratedStatement {
    Attribute {
        name: String,
        value: String,
        origin: Option<usize>,
    },
    Block(GeneratedBlock),
}

/// A block or a component.
#[derive(Clone, Debug)]
pub(crate) struct GeneratedBlock {
    name: String,
    label: String,
    /// The source line.
    origin: Option<usize>,
    pub(crate) body: BlockBody,
}

impl BlockBody {
    /// Adds an argument whose value is an expression.
    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.statements.push(GeneratedStatement::Attribute {
            name: name.to_owned(),
            value: value.into(),
            origin: None,
        });
    }

    /// Adds a block without a label.
    pub(crate) fn block(&mut self, name: &str, body: Self) {
        self.push(GeneratedBlock::new(name, "", body));
    }

    pub(crate) fn push(&mut self, block: GeneratedBlock) {
        self.statements.push(GeneratedStatement::Block(block));
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.statements.append(&mut other.statements);
    }

    /// Appends to the first block with this name.
    pub(crate) fn in_block(&mut self, name: &str, more: Self) {
        for statement in &mut self.statements {
            if let GeneratedStatement::Block(block) = statement
                && block.name == name
            {
                block.body.append(more);
                return;
            }
        }
    }

    /// Removes empty blocks at any depth.
    pub(crate) fn without_empty_blocks(mut self) -> Self {
        self.statements.retain_mut(|statement| match statement {
            GeneratedStatement::Attribute { .. } => true,
            GeneratedStatement::Block(block) => {
                block.body = std::mem::take(&mut block.body).without_empty_blocks();
                !block.body.is_empty()
            }
        });
        self
    }

    /// Sets the source line of the statements from index `start` on that have none.
    pub(crate) fn set_origins(&mut self, start: usize, line: usize) {
        for statement in self.statements.iter_mut().skip(start) {
            match statement {
                GeneratedStatement::Attribute { origin, .. } => {
                    origin.get_or_insert(line);
                }
                GeneratedStatement::Block(block) => {
                    let line = *block.origin.get_or_insert(line);
                    block.body.set_origins(0, line);
                }
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.statements.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }

    /// Returns the IDs of the top-level blocks.
    pub(crate) fn ids(&self) -> impl Iterator<Item = String> {
        self.statements
            .iter()
            .filter_map(|statement| match statement {
                GeneratedStatement::Block(block) if block.label.is_empty() => {
                    Some(block.name.clone())
                }
                GeneratedStatement::Block(block) => Some(format!("{}.{}", block.name, block.label)),
                GeneratedStatement::Attribute { .. } => None,
            })
    }

    /// Renders the formatted file.
    pub(crate) fn print(&self) -> Result<String, PrintError> {
        self.print_with_origins(&|_| None)
    }

    /// Renders the formatted file with an [`ORIGIN_COMMENT`] wherever the source line changes.
    pub(crate) fn print_with_origins(&self, locate: LocateLine<'_>) -> Result<String, PrintError> {
        let mut previous = None;
        let mut write_origin = |origin: Option<usize>, out: &mut String| {
            if origin != previous
                && let Some(location) = origin.and_then(locate)
            {
                out.extend([
                    ORIGIN_COMMENT,
                    &location.replace(char::is_control, " "),
                    "\n",
                ]);
                previous = origin;
            }
        };

        let mut text = String::new();
        self.write(&mut text, &mut write_origin);
        if text.len() > FILE_BYTES_MAX {
            return Err(PrintError::TooLarge(text.len()));
        }
        let (file, diagnostics) = syntax::parse(&SourceFile::new("", text));
        if diagnostics.has_errors() {
            Err(PrintError::Syntax)
        } else {
            Ok(syntax::print(&file))
        }
    }

    fn write(&self, out: &mut String, write_origin: &mut dyn FnMut(Option<usize>, &mut String)) {
        for statement in &self.statements {
            match statement {
                GeneratedStatement::Attribute {
                    name,
                    value,
                    origin,
                } => {
                    write_origin(*origin, out);
                    out.extend([name, " = ", value, "\n"]);
                }
                GeneratedStatement::Block(block) => {
                    if !out.is_empty() {
                        out.push('\n');
                    }

                    write_origin(block.origin, out);
                    out.push_str(&block.name);
                    if !block.label.is_empty() {
                        out.extend([" \"", &block.label, "\""]);
                    }

                    if block.body.is_empty() {
                        out.push_str(" { }\n");
                        continue;
                    }

                    out.push_str(" {\n");
                    block.body.write(out, write_origin);
                    out.push_str("}\n");
                }
            }
        }
    }
}

impl GeneratedBlock {
    /// Whether another block has the same name and label.
    pub(crate) fn is(&self, other: &Self) -> bool {
        (&self.name, &self.label) == (&other.name, &other.label)
    }

    pub(crate) fn new(name: &str, label: &str, body: BlockBody) -> Self {
        Self {
            name: name.to_owned(),
            label: label.to_owned(),
            origin: None,
            body,
        }
    }
}

/// Quotes a string as a configuration literal.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            character if character.is_control() => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            character => quoted.push(character),
        }
    }
    quoted.push('"');
    quoted
}

/// Formats an object expression with one field per line.
pub(crate) fn object(fields: &[(String, String)]) -> String {
    if fields.is_empty() {
        return "{}".to_owned();
    }
    let field = |(key, value): &(String, String)| {
        if syntax::is_identifier(key) {
            format!("{key} = {value},\n")
        } else {
            format!("{} = {value},\n", quote(key))
        }
    };
    format!("{{\n{}}}", fields.iter().map(field).collect::<String>())
}

/// A list of expressions.
pub(crate) fn list(elements: &[String]) -> String {
    format!("[{}]", elements.join(", "))
}

/// Concatenates list expressions.
pub(crate) fn concat(lists: &[String]) -> String {
    match lists {
        [] => "[]".to_owned(),
        [one] => one.clone(),
        several => format!("array.concat(\n{},\n)", several.join(",\n")),
    }
}

/// Converts a name to a block label by replacing invalid characters with `_`.
pub(crate) fn block_label(name: &str) -> String {
    // Identifiers may contain digits but cannot start with one.
    let fits = |character: char| syntax::is_identifier(&format!("_{character}"));
    let plain = |character| if fits(character) { character } else { '_' };
    let label: String = name.chars().map(plain).collect();
    match label.as_str() {
        "" => "default".to_owned(),
        fine if syntax::is_identifier(fine) => label,
        _ => format!("_{label}"),
    }
}

/// Builds a label from an optional prefix and a name.
pub(crate) fn label_in(prefix: &str, name: &str) -> String {
    match prefix {
        "" => block_label(name),
        prefix => block_label(&format!("{prefix}_{name}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_strings_are_valid_for_any_input() {
        for (name, expected) in [
            ("my-job", "my_job"),
            ("1st", "_1st"),
            ("", "default"),
            ("a/b", "a_b"),
            ("true", "_true"),
        ] {
            assert_eq!(block_label(name), expected);
        }
        let mut body = BlockBody::default();
        body.set("a", quote("tab\t \"quoted\" \\ \u{1}\r\n${x}"));
        body.set("b", object(&[("with-dash".to_owned(), quote("é"))]));
        let printed = body.print().unwrap();
        assert!(
            printed.contains(r#""tab\t \"quoted\" \\ \u0001\r\n${x}""#),
            "{printed}"
        );
    }
}

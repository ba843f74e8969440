//! Strings with embedded expressions, such as `host-EXPR(env("HOSTNAME"))`.

use ottl::Compile;

use crate::{
    EntryField, ExpressionError, LabelError, LogEntry, Value, expression::Expression,
    field::FieldRoot,
};

const BEGIN: &str = "EXPR(";

#[derive(Clone, Debug)]
pub(crate) struct StringTemplate {
    /// Literal text, each followed by an expression.
    parts: Vec<(String, Expression)>,
    end: String,
}

impl StringTemplate {
    /// # Errors
    /// Fails if an expression is invalid.
    pub(crate) fn new(source: &str, compile: Compile) -> Result<Self, ExpressionError> {
        let mut parts = Vec::new();
        let mut rest = source;
        while let Some((before, behind)) = rest.split_once(BEGIN) {
            // An expression may contain parentheses, so it ends at the last one before the next
            // expression.
            let range = behind.find(BEGIN).unwrap_or(behind.len());
            let Some(end) = behind[..range].rfind(')') else {
                break;
            };
            parts.push((before.to_owned(), Expression::new(&behind[..end], compile)?));
            rest = &behind[end + 1..];
        }
        Ok(Self {
            parts,
            end: rest.to_owned(),
        })
    }

    /// # Errors
    /// Fails if an expression fails or does not return a string.
    pub(crate) fn text(&self, entry: &LogEntry) -> Result<String, ExpressionError> {
        let mut text = String::new();
        for (before, expression) in &self.parts {
            text.push_str(before);
            match &*expression.value(entry)? {
                Value::String(value) => text.push_str(value),
                other => {
                    return Err(ExpressionError::NotString(other.to_string()));
                }
            }
        }
        text.push_str(&self.end);
        Ok(text)
    }
}

/// Attributes that are added to every entry.
#[derive(Clone, Debug, Default)]
pub struct AttributeTemplates(Vec<(EntryField, StringTemplate)>);

impl AttributeTemplates {
    /// Compiles entry and resource attributes, whose values may contain expressions.
    ///
    /// # Errors
    /// Fails if an expression is invalid.
    pub fn new<'t>(
        attributes: impl IntoIterator<Item = (&'t str, &'t str)>,
        resource: impl IntoIterator<Item = (&'t str, &'t str)>,
        compile: Compile,
    ) -> Result<Self, LabelError> {
        let attributes = attributes
            .into_iter()
            .map(|pair| (FieldRoot::Attributes, pair));
        let resource = resource.into_iter().map(|pair| (FieldRoot::Resource, pair));
        let labels = attributes.chain(resource).map(|(root, (name, value))| {
            let keys = vec![name.to_owned()];
            let template = StringTemplate::new(value, compile);
            Ok((
                EntryField { root, keys },
                template.map_err(|source| LabelError {
                    name: name.to_owned(),
                    source,
                })?,
            ))
        });
        labels.collect::<Result<_, LabelError>>().map(Self)
    }

    /// Whether all entries get the same values.
    #[must_use]
    pub fn is_constant(&self) -> bool {
        self.0.iter().all(|(_, template)| template.parts.is_empty())
    }

    /// Adds the attributes to an entry.
    ///
    /// # Errors
    /// Fails if an expression fails. The other attributes are still added.
    pub fn apply(&self, entry: &mut LogEntry) -> Result<(), ExpressionError> {
        let mut failed = Ok(());
        for (field, template) in &self.0 {
            match template.text(entry) {
                Ok(text) => field.set(entry, text.into()),
                Err(error) => failed = Err(error),
            }
        }
        failed
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn embedded_expressions_are_evaluated() {
        let compile: Compile = |source| regex::Regex::new(source).map_err(ottl::RegexError::new);
        let mut entry = LogEntry::new("hello", 0, (0, 0));
        let labels = [
            ("plain", "a) EXPR b"),
            ("one", "EXPR(upper(body))"),
            ("two", "<EXPR(body)|EXPR(len(body) == 5 ? 'five' : 'x')>"),
            ("open", "EXPR(body"),
        ];
        let labels =
            AttributeTemplates::new(labels, [("host", "EXPR('h' + \"1\")")], compile).unwrap();
        assert_eq!(labels.apply(&mut entry), Ok(()));
        let expected = json!({
            "plain": "a) EXPR b", "one": "HELLO", "two": "<hello|five>", "open": "EXPR(body"
        });
        assert_eq!(
            (&*entry.attributes, &*entry.resource),
            (&expected, &json!({"host": "h1"}))
        );
        let number = AttributeTemplates::new([("n", "EXPR(1)")], [], compile).unwrap();
        assert!(number.apply(&mut entry).is_err());
        assert!(AttributeTemplates::new([("n", "EXPR(1 +)")], [], compile).is_err());
    }
}

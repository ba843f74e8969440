//! Texts with expressions in them: `host-EXPR(env("HOSTNAME"))`.

use ottl::Compile;

use crate::{Entry, Field, Value, expression::Expression, field::Root};

const BEGIN: &str = "EXPR(";

/// A text with expressions in it.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    /// Texts, each with the expression behind it.
    parts: Vec<(String, Expression)>,
    end: String,
}

impl Template {
    /// # Errors
    /// If an expression is none.
    pub(crate) fn new(source: &str, compile: Compile) -> Result<Self, String> {
        let (mut parts, mut rest) = (Vec::new(), source);
        while let Some((before, behind)) = rest.split_once(BEGIN) {
            // An expression may have brackets: it ends with the last one before the next expression.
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
    /// If an expression fails, or is no text.
    pub(crate) fn text(&self, entry: &Entry) -> Result<String, String> {
        let mut text = String::new();
        for (before, expression) in &self.parts {
            text.push_str(before);
            match &*expression.value(entry)? {
                Value::String(value) => text.push_str(value),
                other => return Err(format!("an embedded expression is {other}, and no text")),
            }
        }
        text.push_str(&self.end);
        Ok(text)
    }
}

/// Attributes that each entry gets.
#[derive(Clone, Debug, Default)]
pub struct Labels(Vec<(Field, Template)>);

impl Labels {
    /// Attributes of the entry, and of its resource. Their values may have expressions in them.
    ///
    /// # Errors
    /// Which of them has an expression that is none.
    pub fn new<'t>(
        attributes: impl IntoIterator<Item = (&'t str, &'t str)>,
        resource: impl IntoIterator<Item = (&'t str, &'t str)>,
        compile: Compile,
    ) -> Result<Self, String> {
        let attributes = attributes.into_iter().map(|pair| (Root::Attributes, pair));
        let resource = resource.into_iter().map(|pair| (Root::Resource, pair));
        let labels = attributes.chain(resource).map(|(root, (name, value))| {
            let keys = vec![name.to_owned()];
            let template = Template::new(value, compile);
            Ok((
                Field { root, keys },
                template.map_err(|why| format!("{name}: {why}"))?,
            ))
        });
        labels.collect::<Result<_, String>>().map(Self)
    }

    /// Gives them to an entry.
    ///
    /// # Errors
    /// If an expression fails. The others are given all the same.
    pub fn give(&self, entry: &mut Entry) -> Result<(), String> {
        let mut failed = Ok(());
        for (field, template) in &self.0 {
            match template.text(entry) {
                Ok(text) => field.set(entry, text.into()),
                Err(why) => failed = Err(why),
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
    fn expressions_are_found_in_texts() {
        let compile: Compile =
            |source| regex::Regex::new(source).map_err(|error| error.to_string());
        let mut entry = Entry::new("hello", 0, (0, 0));
        let labels = [
            ("plain", "a) EXPR b"),
            ("one", "EXPR(upper(body))"),
            ("two", "<EXPR(body)|EXPR(len(body) == 5 ? 'five' : 'x')>"),
            ("open", "EXPR(body"),
        ];
        let labels = Labels::new(labels, [("host", "EXPR('h' + \"1\")")], compile).unwrap();
        assert_eq!(labels.give(&mut entry), Ok(()));
        let expected = json!({
            "plain": "a) EXPR b", "one": "HELLO", "two": "<hello|five>", "open": "EXPR(body"
        });
        assert_eq!(
            (entry.attributes.clone(), entry.resource.clone()),
            (expected, json!({"host": "h1"}))
        );
        let number = Labels::new([("n", "EXPR(1)")], [], compile).unwrap();
        assert!(number.give(&mut entry).is_err());
        assert!(Labels::new([("n", "EXPR(1 +)")], [], compile).is_err());
    }
}

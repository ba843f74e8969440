//! The stages that use Go templates: `template` and `replace`.

use std::{borrow::Cow, collections::HashMap};

use engine::graph::ComponentError;
use gocompat::template::Template;
use regex::Regex;
use support::ArgumentError;

use super::{
    line::{ExtractedValues, PipelineLine},
    stage::{LineStage, compile_regex},
};

/// Sets an extracted value from a Go template.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct TemplateStage {
    /// Name of the extracted value to set. It is removed if the template renders an empty string.
    #[attr]
    source: String,
    /// Go template. Extracted values are available as `.name`, the `source` value as `.Value` and
    /// the line as `.Entry`.
    #[attr]
    template: String,
}

/// `stage.template`, compiled.
pub(super) struct TemplateRenderer {
    source: String,
    template: Template,
}

impl TemplateStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.source.is_empty() {
            return Err(ArgumentError::new("source", "must not be empty"));
        }
        self.build()
            .map(drop)
            .map_err(|error| ArgumentError::new("template", error))
    }

    /// # Errors
    /// Fails if the template is invalid.
    pub(super) fn build(&self) -> Result<TemplateRenderer, ComponentError> {
        Ok(TemplateRenderer {
            source: self.source.clone(),
            template: Template::new(&self.template)?,
        })
    }
}

/// Converts extracted values to template data, with spare capacity for `Value` and `Entry`.
fn template_data(extracted: &ExtractedValues) -> Vec<(&str, Cow<'_, str>)> {
    let mut data = Vec::with_capacity(extracted.iter().count() + 2);
    let values = extracted.iter();
    data.extend(values.filter_map(|(name, value)| Some((name, value.text()?))));
    data
}

impl LineStage for TemplateRenderer {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let mut data = template_data(&line.extracted);
        if let Some(value) = line.extracted.text(&self.source) {
            data.push(("Value", value));
        }
        data.push(("Entry", Cow::Borrowed(&line.entry.line)));
        match self.template.run(&data) {
            Ok(text) if text.is_empty() => line.extracted.remove(&self.source),
            Ok(text) => line.extracted.set_text(&self.source, text),
            Err(error) => tracing::debug!("failed to execute template: {error}"),
        }
        true
    }
}

/// Replaces the text that a regular expression's groups capture.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ReplaceStage {
    /// Regular expression. Every capture group is replaced, and named groups also become extracted
    /// values.
    #[attr]
    expression: String,
    /// Go template for the replacement. The captured text is available as `.Value`.
    #[attr(default)]
    replace: String,
    /// Name of the extracted value to modify. Defaults to the line.
    #[attr(default)]
    pub(super) source: String,
}

/// `stage.replace`, compiled.
pub(super) struct RegexReplacer {
    expression: Regex,
    template: Template,
    source: Option<String>,
}

impl ReplaceStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.expression.is_empty() {
            return Err(ArgumentError::new("expression", "must not be empty"));
        }
        if let Err(error) = Template::new(&self.replace) {
            return Err(ArgumentError::new("replace", error));
        }
        self.build()
            .map(drop)
            .map_err(|error| ArgumentError::new("expression", error))
    }

    /// # Errors
    /// Fails if the regular expression or the template is invalid.
    pub(super) fn build(&self) -> Result<RegexReplacer, ComponentError> {
        Ok(RegexReplacer {
            expression: compile_regex(&self.expression)?,
            template: Template::new(&self.replace)?,
            source: Some(self.source.clone()).filter(|source| !source.is_empty()),
        })
    }
}

impl RegexReplacer {
    /// Returns the rewritten text and the replacement for each captured string.
    fn replaced(
        &self,
        text: &str,
        extracted: &ExtractedValues,
    ) -> Result<(String, HashMap<String, String>), ComponentError> {
        let mut data = template_data(extracted);
        let values = data.len();
        let mut out = String::new();
        let mut replacements: HashMap<String, String> = HashMap::new();
        let mut end = 0;
        for groups in self.expression.captures_iter(text) {
            for group in groups.iter().skip(1).flatten() {
                data.truncate(values);
                data.push(("Value", Cow::Borrowed(group.as_str())));
                let new = self.template.run(&data)?;
                if end == 0 || end <= group.start() {
                    out.push_str(text.get(end..group.start()).unwrap_or_default());
                    out.push_str(&new);
                    end = group.end();
                }
                replacements.insert(group.as_str().to_owned(), new);
            }
        }
        out.push_str(&text[end..]);
        Ok((out, replacements))
    }
}

impl LineStage for RegexReplacer {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let Some(text) = line.text(self.source.as_deref()) else {
            return true;
        };
        let text = text.into_owned();
        let Some(first) = self.expression.captures(&text) else {
            return true;
        };
        let (new, replacements) = match self.replaced(&text, &line.extracted) {
            Ok(found) => found,
            Err(error) => {
                tracing::debug!("failed to execute template: {error}");
                return true;
            }
        };
        match &self.source {
            Some(source) => line.extracted.set_text(source, new),
            None => line.entry.line = new,
        }
        for (name, group) in self.expression.capture_names().zip(first.iter()) {
            let captured = group.map_or("", |group| group.as_str());
            if let (Some(name), Some(new)) = (name, replacements.get(captured)) {
                line.extracted
                    .set_text(syntax::pattern::group_name(name), new.clone());
            }
        }
        true
    }
}

//! `stage.json`: extracts values from JSON.

use std::collections::BTreeMap;

use engine::graph::ComponentError;
use gocompat::go_json;
use protos::large_integers::quote_beyond_int64;
use regex::Regex;
use serde_json::{Map, Value as Json};
use support::ArgumentError;

use super::{
    jmespath::JmesPath,
    json_fields::FieldPaths,
    line::{ExtractedValue, PipelineLine},
    parse_failure::ParseFailureLog,
    stage::{LineStage, compile_regex},
};

/// Extracts values from JSON.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct JsonStage {
    /// Whether to drop lines that are not JSON objects.
    #[attr(default = false)]
    drop_malformed: bool,
    /// Maps extracted value names to `JMESPath` expressions. An empty expression defaults to the
    /// name. Field names with characters other than letters, digits and `_` must be quoted:
    /// `"\"user-agent\""`.
    #[attr(default)]
    pub(super) expressions: BTreeMap<String, String>,
    /// Regular expression. Top-level fields whose names match are also extracted.
    #[attr(default)]
    regex: String,
    /// Name of the extracted value to parse. Defaults to the line.
    #[attr]
    pub(super) source: Option<String>,
}

pub(super) struct JsonExtractor {
    failures: ParseFailureLog,
    drop_malformed: bool,
    expressions: Vec<(String, JmesPath)>,
    /// The same expressions, if only these fields need to be parsed.
    fields: Option<FieldPaths>,
    regex: Option<Regex>,
    source: Option<String>,
}

impl JsonStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.expressions.is_empty() && self.regex.is_empty() {
            return Err(ArgumentError::new("expressions", "or regex must be set"));
        }
        if self.source.as_deref() == Some("") {
            return Err(ArgumentError::new("source", "must not be empty"));
        }
        compile_regex(&self.regex).map_err(|error| ArgumentError::new("regex", error))?;
        self.build(ParseFailureLog::default())
            .map(drop)
            .map_err(|error| ArgumentError::new("expressions", error))
    }

    fn warnings(&self) -> Option<(&'static str, String)> {
        JmesPath::dash_warning(&self.expressions).map(|why| ("expressions", why))
    }

    /// # Errors
    /// Fails if an expression is invalid.
    pub(super) fn build(&self, failures: ParseFailureLog) -> Result<JsonExtractor, ComponentError> {
        let expressions = JmesPath::named(&self.expressions)?;
        let fields = FieldPaths::new(expressions.iter().map(|(_, path)| path));
        Ok(JsonExtractor {
            failures,
            drop_malformed: self.drop_malformed,
            expressions,
            fields: fields.filter(|_| self.regex.is_empty()),
            regex: match self.regex.as_str() {
                "" => None,
                regex => Some(compile_regex(regex)?),
            },
            source: self.source.clone(),
        })
    }
}

impl LineStage for JsonExtractor {
    fn scratch_bytes(&self, line: &PipelineLine) -> usize {
        let text = line.text(self.source.as_deref());
        text.map_or(0, |text| protos::json_tree_size(text.as_bytes()))
    }

    fn apply(&self, line: &mut PipelineLine) -> bool {
        let Some(text) = line.text(self.source.as_deref()) else {
            return true;
        };
        let text = protos::lenient::replace_lone_surrogates(&text);
        if let Some(values) = self
            .fields
            .as_ref()
            .and_then(|fields| fields.extract(&text))
        {
            self.failures.succeeded();
            for ((name, _), value) in self.expressions.iter().zip(values) {
                match value {
                    Json::String(text) => line.extracted.set_text(name, text),
                    other => line.extracted.set(name, to_extracted_value(&other)),
                }
            }
            return true;
        }

        let data = match serde_json::from_str(&quote_beyond_int64(&text)) {
            Ok(data @ Json::Object(_)) => data,
            // Go decodes null as an empty object.
            Ok(Json::Null) => Json::Object(Map::new()),
            _ => {
                self.failures.log("stage.json", "expected a JSON object");
                return !self.drop_malformed;
            }
        };
        self.failures.succeeded();
        for (name, path) in &self.expressions {
            if let Some(found) = path.search(&data) {
                line.extracted.set(name, to_extracted_value(&found));
            }
        }
        if let (Some(regex), Json::Object(object)) = (&self.regex, &data) {
            for (name, value) in object {
                if regex.is_match(name) {
                    line.extracted.set(name, to_extracted_value(value));
                }
            }
        }
        true
    }
}

/// Converts JSON to an extracted value. Arrays and objects become JSON strings.
pub(super) fn to_extracted_value(json: &Json) -> ExtractedValue {
    match json {
        Json::Null => ExtractedValue::Null,
        Json::Bool(bool) => ExtractedValue::Bool(*bool),
        Json::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(number), _) => ExtractedValue::Integer(number.into()),
            (_, Some(number)) => ExtractedValue::Integer(number.into()),
            _ => ExtractedValue::Number(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => ExtractedValue::Text(text.clone()),
        other => ExtractedValue::Text(go_json::write(other)),
    }
}

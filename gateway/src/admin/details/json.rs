//! Encodes a component in the format of [`syntax::status`], a chunk at a time.

use serde::Serialize;
use syntax::{
    Value,
    status::{EvaluatedStatement, value_to_json},
};

use crate::discovery::Target;

/// The approximate size of a chunk.
const CHUNK_BYTES: usize = 64 << 10;

/// An iterator over the chunks of a component's JSON.
pub(in crate::admin) struct ComponentJson {
    chunk: Vec<u8>,
    /// The parts that follow `chunk`, last first.
    remaining: Vec<JsonPart>,
}

enum JsonPart {
    Literal(&'static str),
    /// The remaining items of an open array.
    Items(Box<dyn Iterator<Item = Self> + Send>),
    Statement(EvaluatedStatement),
    Field(String, Value),
    Value(Value),
}

impl JsonPart {
    fn body(statements: Vec<EvaluatedStatement>) -> Self {
        Self::Items(Box::new(statements.into_iter().map(Self::Statement)))
    }
}

impl ComponentJson {
    /// Encodes the fields of the struct `summary`, followed by the three bodies.
    pub(in crate::admin) fn new(
        summary: &impl Serialize,
        [arguments, exports, debug_info]: [Vec<EvaluatedStatement>; 3],
    ) -> Self {
        let mut json = Self {
            chunk: Vec::new(),
            remaining: Vec::new(),
        };
        json.write("", summary, "");
        // Reopen the object.
        json.chunk.pop();
        json.continue_with([
            JsonPart::Literal(r#","arguments":["#),
            JsonPart::body(arguments),
            JsonPart::Literal(r#"],"exports":["#),
            JsonPart::body(exports),
            JsonPart::Literal(r#"],"debugInfo":["#),
            JsonPart::body(debug_info),
            JsonPart::Literal("]}"),
        ]);
        json
    }

    fn continue_with<const N: usize>(&mut self, parts: [JsonPart; N]) {
        self.remaining.extend(parts.into_iter().rev());
    }

    fn literal(&mut self, text: &str) {
        self.chunk.extend_from_slice(text.as_bytes());
    }

    fn write(&mut self, before: &str, value: &(impl Serialize + ?Sized), after: &str) {
        self.literal(before);
        serde_json::to_writer(&mut self.chunk, value).expect("all keys are strings");
        self.literal(after);
    }

    /// Whether the next item is the first of its array.
    fn is_at_array_start(&self) -> bool {
        self.chunk.ends_with(b"[")
    }

    fn begin_item(&mut self) {
        if !self.is_at_array_start() {
            self.literal(",");
        }
    }

    fn encode(&mut self, part: JsonPart) {
        match part {
            JsonPart::Literal(text) => self.literal(text),
            JsonPart::Items(mut items) => {
                if let Some(item) = items.next() {
                    self.begin_item();
                    self.continue_with([item, JsonPart::Items(items)]);
                }
            }
            JsonPart::Statement(EvaluatedStatement::Attribute(name, value)) => {
                self.write(r#"{"name":"#, &name, r#","type":"attr","value":"#);
                self.continue_with([JsonPart::Value(value), JsonPart::Literal("}")]);
            }
            JsonPart::Statement(EvaluatedStatement::Block { name, label, body }) => {
                self.write(r#"{"name":"#, &name, r#","type":"block","#);
                if let Some(label) = label {
                    self.write(r#""label":"#, &label, ",");
                }
                self.literal(r#""body":["#);
                self.continue_with([JsonPart::body(body), JsonPart::Literal("]}")]);
            }
            JsonPart::Field(key, value) => {
                self.write(r#"{"key":"#, &key, r#","value":"#);
                self.continue_with([JsonPart::Value(value), JsonPart::Literal("}")]);
            }
            JsonPart::Value(value) => self.encode_value(value),
        }
    }

    fn encode_value(&mut self, value: Value) {
        if let Value::Capsule(capsule) = &value
            && let Some(target) = capsule.downcast_ref::<Target>()
        {
            return self.encode_target(target);
        }

        match value {
            Value::String(text) => self.write(r#"{"type":"string","value":"#, &*text, "}"),
            Value::Array(items) => {
                let items = (0..items.len()).map(move |at| JsonPart::Value(items[at].clone()));
                self.open_collection("array", items);
            }
            Value::Object(fields) => {
                let fields: Vec<_> = fields
                    .iter()
                    .map(|(key, value)| JsonPart::Field(key.clone(), value.clone()))
                    .collect();
                self.open_collection("object", fields.into_iter());
            }
            value => self.write("", &value_to_json(&value), ""),
        }
    }

    fn open_collection(
        &mut self,
        kind: &str,
        items: impl Iterator<Item = JsonPart> + Send + 'static,
    ) {
        self.write(r#"{"type":"#, kind, r#","value":["#);
        self.continue_with([JsonPart::Items(Box::new(items)), JsonPart::Literal("]}")]);
    }

    /// Encodes the object form of a target without building it.
    fn encode_target(&mut self, target: &Target) {
        self.literal(r#"{"type":"object","value":["#);
        for (name, value) in target.iter() {
            self.begin_item();
            self.write(r#"{"key":"#, name, ",");
            self.write(r#""value":{"type":"string","value":"#, value, "}}");
        }
        self.literal("]}");
    }
}

impl Iterator for ComponentJson {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        while (self.chunk.len() < CHUNK_BYTES || self.is_at_array_start())
            && let Some(part) = self.remaining.pop()
        {
            self.encode(part);
        }
        Some(std::mem::take(&mut self.chunk)).filter(|chunk| !chunk.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use syntax::{Secret, status::statements_to_json};

    use super::*;

    #[test]
    fn chunks_add_up_to_the_status_format() {
        let value = Value::array([
            Value::capsule(Target::new([("a", "\"["), ("b", "\n")])),
            Value::object([("empty", Value::array([])), ("number", 1.5.into())]),
            Value::Secret(Secret::new("x")),
            Value::Null,
            "[".into(),
        ]);
        let block = |label| EvaluatedStatement::Block {
            name: "rule".into(),
            label,
            body: vec![EvaluatedStatement::Attribute("all".into(), value.clone())],
        };
        let body = vec![block(None), block(Some("x".to_owned()))];
        let expected = statements_to_json(&body);

        // The padding moves the end of the first chunk across all parts.
        for shortfall in (0..700).step_by(7) {
            let padding = "x".repeat(CHUNK_BYTES - shortfall);
            let bodies = [body.clone(), Vec::new(), body.clone()];
            let chunks: Vec<_> = ComponentJson::new(&json!({ "name": padding }), bodies).collect();
            assert_eq!(chunks.len(), 2);
            assert_eq!(
                serde_json::from_slice::<Json>(&chunks.concat()).unwrap(),
                json!({ "name": padding, "arguments": expected, "exports": [], "debugInfo": expected })
            );
        }
    }
}

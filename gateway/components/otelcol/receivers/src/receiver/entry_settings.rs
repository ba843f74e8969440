//! The attributes and operators of the receivers that read from sockets or the journal.

use std::collections::BTreeMap;

use otelcol_shared::statements;
use stanza::{AttributeTemplates, OperatorPipeline};
use support::ArgumentError;
use syntax::{Object, Value};

use super::operators::{DefaultScope, pipeline};

/// How entries are enriched and parsed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct EntrySettings {
    /// Attributes to add to every record. `EXPR(...)` in a value is evaluated as an expression.
    /// Specific to Corten.
    #[attr(default)]
    attributes: BTreeMap<String, String>,
    /// The operators of `otelcol.receiver.filelog`, except `recombine` and `container`. Specific to
    /// Corten.
    #[attr(default)]
    operators: Vec<Object>,
    /// Resource attributes to add to every record, like `attributes`. Specific to Corten.
    #[attr(default)]
    resource: BTreeMap<String, String>,
    #[squash]
    pub(super) scope: DefaultScope,
}

impl EntrySettings {
    fn check(&self) -> Result<(), ArgumentError> {
        // Lines are durable before more is read, so no operator may hold them back.
        for kind in ["recombine", "container"] {
            if self.operators.iter().any(|operator| matches!(operator.get("type"), Some(Value::String(name)) if &**name == kind)) {
return Err(ArgumentError::new("operators", format!("cannot contain {kind}; join lines with the multiline block")));
}
        }
        if let Some(setting) = self.build_operators(None)?.unknown().first() {
            return Err(ArgumentError::new(
                "operators",
                format!("has the unknown setting {setting}"),
            ));
        }
        self.build_attributes().map(drop)
    }

    /// Builds the operators, after the receiver's own `parser`.
    pub(super) fn build_operators(
        &self,
        parser: Option<Object>,
    ) -> Result<OperatorPipeline, ArgumentError> {
        let operators: Vec<_> = parser.into_iter().chain(self.operators.clone()).collect();
        pipeline(&operators).map_err(|error| ArgumentError::new("operators", error.source))
    }

    pub(super) fn build_attributes(&self) -> Result<AttributeTemplates, ArgumentError> {
        let [attributes, resource] = [&self.attributes, &self.resource].map(|map| {
            map.iter()
                .map(|(key, value)| (key.as_str(), value.as_str()))
        });
        AttributeTemplates::new(attributes, resource, statements::pattern)
            .map_err(|error| ArgumentError::new("attributes", error))
    }
}

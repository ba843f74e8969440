//! The names visible to a block's expressions: the exports of referenced nodes, and the scope's
//! variables.

use std::{collections::HashMap, sync::Arc};

use syntax::{Object, Scope, Value};

/// Exports by dotted node name. They shadow variables.
#[derive(Debug, Default)]
pub(super) struct NodeScope {
    exports: HashMap<Arc<str>, Value>,
    variables: Object,
}

impl NodeScope {
    /// Creates a scope with these nodes and variables.
    pub(super) fn new(
        variables: &Object,
        exports: impl IntoIterator<Item = (Arc<str>, Value)>,
    ) -> Self {
        Self {
            exports: exports.into_iter().collect(),
            variables: variables.clone(),
        }
    }
}

impl Scope for NodeScope {
    fn lookup(&self, name: &str) -> Option<Value> {
        let exports = self.exports.get(name);
        exports.or_else(|| self.variables.get(name)).cloned()
    }

    fn resolve(&self, parts: &[&str]) -> Option<(Value, usize)> {
        let mut name = String::new();
        for (count, part) in parts.iter().enumerate() {
            if count > 0 {
                name.push('.');
            }
            name.push_str(part);
            if let Some(value) = self.exports.get(name.as_str()) {
                return Some((value.clone(), count + 1));
            }
        }
        let variable = self.variables.get(parts.first()?)?;
        Some((variable.clone(), 1))
    }

    fn names(&self) -> Vec<String> {
        let exports = self.exports.keys().map(|name| name.to_string());
        exports
            .chain(self.variables.keys().map(str::to_owned))
            .collect()
    }
}

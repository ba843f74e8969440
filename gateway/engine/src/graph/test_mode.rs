//! A graph that is tried out apart from the world: its components get data and hand data on, and none of them asks
//! anybody or sends anything.

use std::{collections::HashMap, sync::Arc};

use syntax::{Object, Value, stdlib::Library};

use super::{Module, Port};

/// What a component does in a graph that is tried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// What it always does: it has to do with nothing but the data that it gets.
    Runs,
    /// What others ask of it, and nothing by itself. So what an exporter takes stays in the log.
    Serves,
    /// Nothing: it is only built, for what it exports. Somebody else may stand in for it.
    Stands,
}

/// How a graph is tried out.
#[derive(Clone, Debug)]
pub struct TestMode {
    /// What components do, by the name of their kind.
    pub part: fn(&str) -> Part,
    /// The handle of a type, by its name, that leads to a component; none for what is no such handle.
    pub handle: fn(&str, &Arc<Port>) -> Option<Value>,
    /// What components export in place of what they would find out, by their ids.
    pub exports: HashMap<String, Object>,
    /// What imports import in place of what they would fetch, by their ids.
    pub modules: HashMap<String, Module>,
    /// What expressions can use.
    pub library: Library,
}

impl TestMode {
    /// The exports of a component, with those in their place that are given.
    pub(super) fn exports(&self, id: &str, own: Value) -> Value {
        let Some(given) = self.exports.get(id) else {
            return own;
        };
        let mut exports = own.as_object().unwrap_or_default();
        for (name, value) in given {
            exports.insert(name.clone(), value.clone());
        }
        Value::Object(exports)
    }
}

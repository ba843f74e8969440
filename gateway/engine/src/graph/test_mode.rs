//! Test mode: a graph whose components process data but do no external I/O.

use std::{collections::HashMap, sync::Arc};

use syntax::{Object, Value, stdlib::Library};

use super::{ComponentPort, ModuleContent};

/// A component's behaviour in test mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestRole {
    /// It runs normally, because it depends only on its input.
    Runs,
    /// It handles calls but runs no task. An exporter's data therefore stays in the WAL.
    Serves,
    /// It is built only for its exports. The test may capture its input.
    Mocked,
}

/// The settings of test mode.
#[derive(Clone, Debug)]
pub struct TestMode {
    /// The behaviour of each component type.
    pub part: fn(&str) -> TestRole,
    /// Wraps a port in the capsule type with this name. Returns `None` if that is not a receiver
    /// type.
    pub handle: fn(&str, &Arc<ComponentPort>) -> Option<Value>,
    /// Exports that replace discovered or fetched ones, by component ID.
    pub exports: HashMap<String, Object>,
    /// Modules that replace fetched ones, by import ID.
    pub modules: HashMap<String, ModuleContent>,
    /// The functions available to expressions.
    pub library: Library,
}

impl TestMode {
    /// A component's exports, with the test's overrides applied.
    pub(super) fn exports(&self, id: &str, actual: Value) -> Value {
        let Some(overrides) = self.exports.get(id) else {
            return actual;
        };
        let mut exports = actual.as_object().unwrap_or_default();
        for (name, value) in overrides {
            exports.insert(name.clone(), value.clone());
        }
        Value::Object(exports)
    }
}

//! Imports: components that export a module.

use std::{any::Any, sync::LazyLock};

use syntax::{CapsuleValue, Schema, SourceFile, Value};

use super::{
    ComponentError, Fetch,
    definition::{self, Arguments},
};

/// A component that provides a module. When it publishes new content, the engine replaces
/// everything built from the old content, or keeps all of it if that fails.
pub trait Import: Fetch<Exports = Module> {
    /// Reads the module without network access, for validation. Returns `None` if only a running
    /// gateway can fetch it. `name` is used if the module has no file name.
    fn read(arguments: &Self::Arguments, name: &str) -> Option<Result<Module, ComponentError>>;
}

/// The content of a module.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Module {
    /// The files, which are evaluated together.
    pub files: Vec<SourceFile>,
    /// The value of `module_path`, or `None` to inherit the importer's.
    pub path: Option<String>,
    /// Whether it comes from a web server, in which case it cannot import local files.
    pub remote: bool,
    /// Whether it is a secret, which error messages must not quote.
    pub secret: bool,
}

impl Module {
    /// The module in an import's exports.
    pub(super) fn of(exports: &Value) -> Option<Self> {
        match exports {
            Value::Capsule(capsule) => capsule.downcast_ref::<Self>().cloned(),
            _ => None,
        }
    }
}

impl CapsuleValue for Module {
    fn type_name(&self) -> &'static str {
        "module"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Expressions cannot reference a module; only block names can.
impl syntax::Exports for Module {
    fn schema() -> &'static Schema {
        static NOTHING: LazyLock<Schema> = LazyLock::new(|| Schema {
            doc: "An import has no exports.",
            fields: Vec::new(),
        });
        &NOTHING
    }

    fn to_object(&self) -> Value {
        Value::capsule(self.clone())
    }
}

/// A type-erased [`Import::read`].
pub(super) type Read = fn(&dyn Arguments, &str) -> Option<Result<Module, ComponentError>>;

pub(super) fn read<C: Import>(
    arguments: &dyn Arguments,
    name: &str,
) -> Option<Result<Module, ComponentError>> {
    C::read(definition::decoded::<C>(arguments)?, name)
}

//! Imports: components that export a module.

use std::{any::Any, sync::LazyLock};

use syntax::{CapsuleValue, Schema, SourceFile, Value};

use super::{
    ComponentError, FetchExports,
    definition::{self, ErasedArguments},
};

/// A component that provides a module. When it publishes new content, the engine replaces
/// everything built from the old content, or keeps all of it if that fails.
pub trait ModuleSource: FetchExports<Exports = ModuleContent> {
    /// Reads the module without network access, for validation. Returns `None` if only a running
    /// gateway can fetch it. `name` is used if the module has no file name.
    fn read(
        arguments: &Self::Arguments,
        name: &str,
    ) -> Option<Result<ModuleContent, ComponentError>>;
}

/// The content of a module.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModuleContent {
    /// The files, which are evaluated together.
    pub files: Vec<SourceFile>,
    /// The value of `module_path`, or `None` to inherit the importer's.
    pub path: Option<String>,
    /// Whether it comes from a web server, in which case it cannot import local files.
    pub remote: bool,
    /// Whether it is a secret, which error messages must not quote.
    pub secret: bool,
}

impl ModuleContent {
    /// The module in an import's exports.
    pub(super) fn from_exports(exports: &Value) -> Option<Self> {
        match exports {
            Value::Capsule(capsule) => capsule.downcast_ref::<Self>().cloned(),
            _ => None,
        }
    }
}

impl CapsuleValue for ModuleContent {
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
impl syntax::Exports for ModuleContent {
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

/// A type-erased [`ModuleSource::read_module`].
pub(super) type Read =
    fn(&dyn ErasedArguments, &str) -> Option<Result<ModuleContent, ComponentError>>;

pub(super) fn read_module<C: ModuleSource>(
    arguments: &dyn ErasedArguments,
    name: &str,
) -> Option<Result<ModuleContent, ComponentError>> {
    C::read(definition::downcast_arguments::<C>(arguments)?, name)
}

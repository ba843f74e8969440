//! Imports a module from a string, typically one exported by another component.
//!
//! ```alloy
//! import.string "library" {
//!     content = `declare "nothing" { }`
//! }
//! ```

use engine::graph::{self, ComponentContext, ComponentError, Module};
use syntax::{OptionalSecret, SourceFile};

use super::Held;

/// The module.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The module source. If it is a secret, diagnostics do not quote it.
    #[attr]
    content: OptionalSecret,
}

impl Arguments {
    fn module(&self, name: &str) -> Module {
        Module {
            files: vec![SourceFile::new(name, self.content.expose())],
            secret: self.content.is_secret,
            ..Module::default()
        }
    }
}

/// Holds the module.
#[derive(Debug)]
pub struct Component {
    held: Held,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Module;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let held = Held::new(ctx);
        held.replace(arguments.module(held.ctx.id()));
        Ok(Self { held })
    }

    fn exports(&self) -> Module {
        self.held.module()
    }
}

impl graph::Import for Component {
    fn read(arguments: &Arguments, name: &str) -> Option<Result<Module, ComponentError>> {
        Some(Ok(arguments.module(name)))
    }
}

impl graph::Fetch for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        Ok(())
    }
}

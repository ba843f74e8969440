//! Imports a module from a string, typically one exported by another component.
//!
//! ```alloy
//! import.string "library" {
//!     content = `declare "nothing" { }`
//! }
//! ```

use engine::graph::{self, ComponentContext, ComponentError, ModuleContent};
use syntax::{OptionalSecret, SourceFile};

use super::ModuleSlot;

/// The module.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The module source. If it is a secret, diagnostics do not quote it.
    #[attr]
    content: OptionalSecret,
}

impl Arguments {
    fn module(&self, name: &str) -> ModuleContent {
        ModuleContent {
            files: vec![SourceFile::new(name, self.content.expose())],
            secret: self.content.is_secret,
            ..ModuleContent::default()
        }
    }
}

/// Holds the module.
#[derive(Debug)]
pub struct Component {
    held: ModuleSlot,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ModuleContent;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let held = ModuleSlot::new(ctx);
        held.replace(arguments.module(held.ctx.id()));
        Ok(Self { held })
    }

    fn exports(&self) -> ModuleContent {
        self.held.module()
    }
}

impl graph::ModuleSource for Component {
    fn read(arguments: &Arguments, name: &str) -> Option<Result<ModuleContent, ComponentError>> {
        Some(Ok(arguments.module(name)))
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        Ok(())
    }
}

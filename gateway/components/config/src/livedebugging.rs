//! Enables streaming of the data that flows through components over the admin API.
//!
//! ```alloy
//! livedebugging {
//!     enabled = true
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError};
use tokio_util::sync::CancellationToken;

/// The `livedebugging` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Enables live debugging.
    #[attr(default = false)]
    enabled: bool,
}

/// Enables live debugging while it runs.
#[derive(Debug)]
pub struct Component {
    enabled: bool,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            enabled: arguments.enabled,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let live = self.ctx.services().live_debugging();
        live.allow(self.enabled);
        stop.cancelled().await;
        live.allow(false);
        Ok(())
    }
}

//! Polls a Kubernetes Secret and exposes its data to other components.
//!
//! ```alloy
//! remote.kubernetes.secret "credentials" {
//!     namespace = "monitoring"
//!     name      = "mimir"
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError};
use k8s_openapi::api::core::v1::Secret;
use syntax::OptionalSecret;
use tokio_util::sync::CancellationToken;

use super::{Arguments, Data, Exports, HasData, PolledObject};

/// Polls the Secret.
pub struct Component(PolledObject);

impl HasData for Secret {
    fn data(self) -> Data {
        let data = self.data.unwrap_or_default().into_iter();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        data.map(|(key, bytes)| (key, OptionalSecret::secret(text(bytes.0))))
            .collect()
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        PolledObject::new(arguments, ctx).map(Self)
    }

    fn exports(&self) -> Exports {
        self.0.exports()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.0.run::<Secret>(&stop).await;
        Ok(())
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        self.0.fetch::<Secret>().await
    }
}

//! Polls a Kubernetes `ConfigMap` and exposes its data to other components.
//!
//! ```alloy
//! remote.kubernetes.configmap "settings" {
//!     namespace = "monitoring"
//!     name      = "corten"
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError};
use k8s_openapi::api::core::v1::ConfigMap;
use syntax::OptionalSecret;
use tokio_util::sync::CancellationToken;

use super::{Arguments, Data, Exports, HasData, PolledObject};

/// Polls the `ConfigMap`.
pub struct Component(PolledObject);

impl HasData for ConfigMap {
    fn data(self) -> Data {
        let data = self.data.unwrap_or_default().into_iter();
        data.map(|(key, text)| (key, OptionalSecret::plain(text)))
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
        self.0.run::<ConfigMap>(&stop).await;
        Ok(())
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        self.0.fetch::<ConfigMap>().await
    }
}

//! The component shared by receivers that consist of one HTTP server. They only supply the request
//! handler.

use std::sync::Arc;

use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::ListenAddress,
};
use otelcol_shared::{OutputBlock, server_settings::HttpSettings, sharding::ShardRouter};
use support::ArgumentError;
use tokio_util::sync::CancellationToken;

use super::{
    clustering::ReceiverRouting,
    http::{HttpIngest, RouteHandler, service},
};

/// The arguments of a receiver that consists of one HTTP server.
pub(super) trait HttpReceiver:
    syntax::Arguments + Clone + PartialEq + Send + Sync + 'static
{
    /// `host:port` to listen on.
    fn endpoint(&self) -> &str;

    /// The server settings.
    fn settings(&self) -> &HttpSettings;

    /// Where to send the data.
    fn output(&self) -> OutputBlock;

    /// How a cluster routes the data, or `None` if it stays on this node.
    fn routing(&self) -> Option<ReceiverRouting> {
        None
    }

    /// Creates the request handler.
    fn handler(self, ingest: HttpIngest) -> impl RouteHandler;
}

/// Validates the listen address.
pub(super) fn check_address(arguments: &impl HttpReceiver) -> Result<(), ArgumentError> {
    let address = arguments.settings().address(arguments.endpoint()).map(drop);
    address.map_err(|error| ArgumentError::new("endpoint", error))
}

/// Runs the HTTP server of a receiver.
#[derive(Debug)]
pub struct HttpComponent<A> {
    arguments: A,
    ctx: ComponentContext,
}

impl<A: HttpReceiver> graph::Component for HttpComponent<A> {
    type Arguments = A;
    type Exports = graph::NoExports;

    fn build(arguments: A, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let component = Self { arguments, ctx };
        // Check certificates and auth handlers now, so that an invalid one fails the reload.
        component.arguments.settings().server()?;
        build_ingest(&component.arguments, &component.ctx)?;
        Ok(component)
    }

    fn tenant_role(arguments: &A) -> TenantRole {
        TenantRole::of_receiver(arguments.settings().include_metadata)
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let arguments = &self.arguments;
        Vec::from_iter(arguments.settings().address(arguments.endpoint()))
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let arguments = &self.arguments;
        let server = arguments.settings().server()?;
        let mut ingest = build_ingest(arguments, &self.ctx)?;
        let router = arguments
            .routing()
            .and_then(|routing| routing.router(&self.ctx, &ingest.admission.outputs));
        let _registration = router.as_ref().map(ShardRouter::register);
        ingest.admission.shard_router = router;
        let service = service(arguments.clone().handler(ingest));
        let address = arguments.settings().address(arguments.endpoint())?;
        let listener = self.ctx.listen(&address).await?;
        let cors = arguments.settings().cors_policy()?;
        server.serve_receiver(listener, service, cors, stop).await;
        Ok(())
    }
}

fn build_ingest(
    arguments: &impl HttpReceiver,
    ctx: &ComponentContext,
) -> Result<HttpIngest, ComponentError> {
    HttpIngest::from_settings(arguments.settings(), ctx, &arguments.output())
}

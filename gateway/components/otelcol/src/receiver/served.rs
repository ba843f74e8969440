//! Receivers that are one HTTP server: what is left for them to say is what they do with a request.

use std::sync::Arc;

use engine::{
    graph::{self, ComponentContext},
    net::Address,
};
use tokio_util::sync::CancellationToken;

use super::{
    super::Output,
    http::{HttpIngest, Room, service},
    settings::HttpSettings,
};

/// The arguments of such a receiver.
pub(super) trait HttpReceiver:
    syntax::Arguments + Clone + PartialEq + Send + Sync + 'static
{
    /// `host:port` to listen on.
    fn endpoint(&self) -> &str;

    /// How it serves.
    fn settings(&self) -> &HttpSettings;

    /// Where goes what it takes.
    fn output(&self) -> Output;

    /// What answers the requests that come through `door`.
    fn room(self, door: HttpIngest) -> impl Room;
}

/// What is wrong with the address, for the check of all arguments.
pub(super) fn check(arguments: &impl HttpReceiver) -> Result<(), (&'static str, String)> {
    let address = Address::new("tcp", arguments.endpoint()).map(drop);
    address.map_err(|error| ("endpoint", error))
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// The server.
#[derive(Debug)]
pub struct Served<A> {
    arguments: A,
    ctx: ComponentContext,
}

impl<A: HttpReceiver> graph::Component for Served<A> {
    type Arguments = A;
    type Exports = Exports;

    fn build(arguments: A, ctx: ComponentContext) -> Result<Self, String> {
        let component = Self { arguments, ctx };
        // Certificates and handlers are tried here, so that a bad one changes nothing.
        component.arguments.settings().server()?;
        door(&component.arguments, &component.ctx)?;
        Ok(component)
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let listeners = self.ctx.services().listeners();
        let arguments = &self.arguments;
        let server = arguments.settings().server()?;
        let door = door(arguments, &self.ctx)?;
        let service = service(arguments.clone().room(door));
        let address = Address::new("tcp", arguments.endpoint())?;
        let listener = listeners.open(&address).await?;
        server.serve(listener, service, stop).await;
        Ok(())
    }
}

fn door(arguments: &impl HttpReceiver, ctx: &ComponentContext) -> Result<HttpIngest, String> {
    HttpIngest::of(arguments.settings(), ctx, &arguments.output())
}

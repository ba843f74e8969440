//! Typed calls between nodes that carry no telemetry. They travel as [`PeerRequest`]s.

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    ClusterNode, HandlerGuard, PeerAck, PeerError, PeerFuture, PeerHandler, PeerRequest,
    wire::decode_refusal,
};
use crate::batch::{MemoryReservation, Refusal, Signal};

/// The memory that is reserved for a request until this is dropped.
pub type RequestMemory = Option<Arc<MemoryReservation>>;

/// A call between nodes, implemented by its handler. Other versions depend on its bytes.
pub trait PeerService: Send + Sync + 'static {
    /// The address, followed by the component's ID if the service belongs to one.
    const NAME: &'static str;
    /// The wire format requires a signal, which only selects a send queue.
    const WIRE_SIGNAL: Signal = Signal::Logs;
    /// The argument of a call.
    type Request: ServiceRequest;
    /// The result of a call.
    type Response: ServiceResponse;

    /// Handles a call from another member, which receives a refusal unchanged.
    fn respond(
        &self,
        request: Self::Request,
        memory: RequestMemory,
    ) -> impl Future<Output = Result<Self::Response, Refusal>> + Send;
}

/// The encoding of a [`PeerService::Request`].
pub trait ServiceRequest: Send + Sized {
    /// Sets the fields that it uses.
    fn write(self, wire: &mut PeerRequest);
    /// # Errors
    /// If the request is malformed.
    fn read(wire: PeerRequest) -> Result<Self, impl Display>;
}

/// The encoding of a [`PeerService::Response`] as a string. An empty one means no response.
pub trait ServiceResponse: Send + Sized {
    /// Encodes the response.
    fn write(self) -> String;
    /// Returns `None` if the response is malformed.
    fn read(text: String) -> Option<Self>;
}

/// A request or response that is sent as JSON.
#[derive(Debug)]
pub struct Json<T>(pub T);

impl ServiceRequest for Bytes {
    fn write(self, wire: &mut PeerRequest) {
        wire.body = self;
    }

    fn read(wire: PeerRequest) -> Result<Self, impl Display> {
        Ok::<_, std::convert::Infallible>(wire.body)
    }
}

impl<T: Serialize + DeserializeOwned + Send> ServiceRequest for Json<T> {
    fn write(self, wire: &mut PeerRequest) {
        wire.body = serde_json::to_vec(&self.0).unwrap_or_default().into();
    }

    fn read(wire: PeerRequest) -> Result<Self, impl Display> {
        serde_json::from_slice(&wire.body).map(Self)
    }
}

impl<T: Serialize + DeserializeOwned + Send> ServiceResponse for Json<T> {
    fn write(self) -> String {
        serde_json::to_string(&self.0).unwrap_or_default()
    }

    fn read(text: String) -> Option<Self> {
        serde_json::from_str(&text).ok().map(Self)
    }
}

impl ServiceResponse for String {
    fn write(self) -> String {
        self
    }

    fn read(text: String) -> Option<Self> {
        Some(text)
    }
}

impl<T: ServiceResponse> ServiceResponse for Option<T> {
    fn write(self) -> String {
        self.map(T::write).unwrap_or_default()
    }

    fn read(text: String) -> Option<Self> {
        if text.is_empty() {
            return Some(None);
        }
        T::read(text).map(Some)
    }
}

impl ServiceResponse for () {
    fn write(self) -> String {
        String::new()
    }

    fn read(_: String) -> Option<Self> {
        Some(())
    }
}

impl ClusterNode {
    /// Serves calls until the result is dropped. `component` is empty for a service of the node.
    pub fn serve<S: PeerService>(&self, component: &str, service: Arc<S>) -> HandlerGuard {
        let address = [S::NAME, component].concat();
        self.register_handler(&address, Arc::new(ServiceHandler(service)))
    }

    /// Calls a service on a member.
    ///
    /// # Errors
    /// If the member refused the call, or sent no valid response.
    pub async fn call<S: PeerService>(
        &self,
        member: &str,
        component: &str,
        request: S::Request,
    ) -> Result<S::Response, PeerError> {
        let request = encode_call::<S>(component, request);
        decode_response::<S>(self.send(member, request).await?)
    }
}

pub(super) fn encode_call<S: PeerService>(component: &str, request: S::Request) -> PeerRequest {
    let mut wire = PeerRequest::empty(&[S::NAME, component].concat());
    wire.signal = S::WIRE_SIGNAL;
    request.write(&mut wire);
    wire
}

pub(super) fn decode_response<S: PeerService>(ack: PeerAck) -> Result<S::Response, PeerError> {
    let response = S::Response::read(ack.message.unwrap_or_default());
    response.ok_or_else(|| PeerError::Unreachable("the member sent an invalid response".to_owned()))
}

pub(super) struct ServiceHandler<S>(pub(super) Arc<S>);

impl<S: PeerService> PeerHandler for ServiceHandler<S> {
    fn handle(&self, wire: PeerRequest, memory: RequestMemory) -> PeerFuture<'_> {
        let request = S::Request::read(wire).map_err(|error| decode_refusal(error.to_string()));
        Box::pin(async move {
            let text = self.0.respond(request?, memory).await?.write();
            let message = (!text.is_empty()).then_some(text);
            Ok(PeerAck {
                rejected: 0,
                message,
            })
        })
    }
}

#[cfg(test)]
mod tests;

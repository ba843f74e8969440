//! Typed calls between nodes that carry no telemetry. They travel as [`PeerRequest`]s.

use std::{fmt::Display, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    ClusterNode, HandlerGuard, PeerAck, PeerError, PeerFuture, PeerHandler, PeerRequest,
    wire::decode_refusal,
};
use crate::batch::{MemoryReservation, Refusal, Signal};

/// The memory that is reserved for a request until this is dropped.
pub type RequestMemory = Option<Arc<MemoryReservation>>;

/// The response to a call, or a refusal, which the caller receives unchanged.
pub type ServiceResult<S> = Result<<S as PeerService>::Response, Refusal>;

/// A call between nodes, implemented by its handler. Other versions depend on its bytes.
pub trait PeerService: Send + Sync + 'static {
    /// The address, followed by the component's ID if the service belongs to one.
    const NAME: &'static str;
    /// The wire format requires a signal, which only selects a send queue.
    const WIRE_SIGNAL: Signal = Signal::Logs;
    /// The argument of a call.
    type Request: ServiceRequest;
    /// A string is sent as it is, `()` and `None` as nothing, and anything else as JSON.
    type Response: Serialize + DeserializeOwned + Send;

    /// Handles a call from another member.
    fn respond(
        &self,
        request: Self::Request,
        memory: RequestMemory,
    ) -> impl Future<Output = ServiceResult<Self>> + Send;
}

/// The encoding of a [`PeerService::Request`].
pub trait ServiceRequest: Send + Sized {
    /// Sets the fields that it uses.
    fn write(self, wire: &mut PeerRequest);
    /// # Errors
    /// If the request is malformed.
    fn read(wire: PeerRequest) -> Result<Self, impl Display>;
}

/// A request that is sent as JSON.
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
    let text = ack.message.unwrap_or_default();
    let json = if text.is_empty() { "null" } else { &text };
    serde_json::from_value(Value::String(text.clone()))
        .or_else(|_| serde_json::from_str(json))
        .map_err(|error| PeerError::Unreachable(format!("invalid response: {error}")))
}

pub(super) struct ServiceHandler<S>(pub(super) Arc<S>);

impl<S: PeerService> PeerHandler for ServiceHandler<S> {
    fn handle(&self, wire: PeerRequest, memory: RequestMemory) -> PeerFuture<'_> {
        let request = S::Request::read(wire).map_err(|error| decode_refusal(error.to_string()));
        Box::pin(async move {
            let message = match serde_json::to_value(self.0.respond(request?, memory).await?) {
                Ok(Value::Null) | Err(_) => None,
                Ok(Value::String(text)) => Some(text),
                Ok(json) => Some(json.to_string()),
            };
            Ok(PeerAck {
                rejected: 0,
                message,
            })
        })
    }
}

#[cfg(test)]
mod tests;

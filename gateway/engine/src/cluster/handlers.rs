//! The registry of components that accept requests from peers.

use std::{collections::HashMap, fmt, future::Future, pin::Pin, sync::Arc};

use parking_lot::Mutex;

use super::{PeerAck, PeerRequest};
use crate::batch::{MemoryReservation, Refusal, RefusalCause};

/// The future returned by [`PeerHandler::handle`].
pub type PeerFuture<'a> = Pin<Box<dyn Future<Output = Result<PeerAck, Refusal>> + Send + 'a>>;

/// A component that accepts data from other nodes.
pub trait PeerHandler: Send + Sync + 'static {
    /// Stores a request, whose memory is already reserved, and returns once it is durable. The
    /// request is never forwarded again.
    ///
    /// # Errors
    ///
    /// If the request is refused, in which case none of it is stored.
    fn handle(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_>;

    /// Like [`PeerHandler::handle`], for one of several requests of a call. They are polled in turn.
    fn handle_batched(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        self.handle(request, reservation)
    }
}

/// This node's handlers by component ID.
#[derive(Clone, Default)]
pub(super) struct PeerHandlers {
    open: Arc<Mutex<HashMap<String, Arc<dyn PeerHandler>>>>,
}

/// Keeps a handler registered.
#[must_use = "the handler is unregistered when this is dropped"]
pub struct HandlerGuard {
    handlers: PeerHandlers,
    component: String,
    handler: Arc<dyn PeerHandler>,
}

impl PeerHandlers {
    /// Registers a component's handler, replacing any previous one.
    pub(super) fn open(&self, component: &str, handler: Arc<dyn PeerHandler>) -> HandlerGuard {
        self.open
            .lock()
            .insert(component.to_owned(), handler.clone());
        HandlerGuard {
            handlers: self.clone(),
            component: component.to_owned(),
            handler,
        }
    }

    /// Returns a component's handler.
    ///
    /// # Errors
    ///
    /// If it has none, because this node runs a different configuration or is reloading.
    pub(super) fn find(&self, component: &str) -> Result<Arc<dyn PeerHandler>, Refusal> {
        self.open.lock().get(component).cloned().ok_or_else(|| {
            let message = format!("{component} does not accept data from peers on this node");
            Refusal::caused_by(RefusalCause::NoPeerHandler, message)
        })
    }
}

impl Drop for HandlerGuard {
    fn drop(&mut self) {
        let mut open = self.handlers.open.lock();
        // A replaced component may stop after its successor has registered.
        if open
            .get(&self.component)
            .is_some_and(|handler| Arc::ptr_eq(handler, &self.handler))
        {
            open.remove(&self.component);
        }
    }
}

impl fmt::Debug for PeerHandlers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PeerHandlers")
    }
}

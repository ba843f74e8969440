//! Who takes parcels from peers: components that are shared out, by name.

use std::{
    collections::HashMap,
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{PeerRequest, Taken};
use crate::batch::{Refusal, Reservation};

/// What a door returns while it works.
pub type TakeFuture<'a> = Pin<Box<dyn Future<Output = Result<Taken, Refusal>> + Send + 'a>>;

/// A component that takes what it owns from other nodes.
pub trait PeerHandler: Send + Sync + 'static {
    /// Takes a parcel, whose memory is reserved, and returns when it is on the disk. It goes to no
    /// other node from here.
    ///
    /// # Errors
    /// If it was not taken; nothing of it is kept then.
    fn take(&self, parcel: PeerRequest, reservation: Option<Arc<Reservation>>) -> TakeFuture<'_>;
}

/// The doors of this node.
#[derive(Clone, Default)]
pub(super) struct PeerHandlers {
    open: Arc<Mutex<HashMap<String, Arc<dyn PeerHandler>>>>,
}

/// A door that is open as long as this exists.
#[must_use = "the door is closed when this is dropped"]
pub struct Open {
    doors: PeerHandlers,
    component: String,
    door: Arc<dyn PeerHandler>,
}

impl PeerHandlers {
    /// Opens the door of a component, in place of an earlier one.
    pub(super) fn open(&self, component: &str, door: Arc<dyn PeerHandler>) -> Open {
        self.lock().insert(component.to_owned(), door.clone());
        Open {
            doors: self.clone(),
            component: component.to_owned(),
            door,
        }
    }

    /// The door of a component.
    ///
    /// # Errors
    /// If it has none now: this node runs another configuration, or is loading one.
    pub(super) fn find(&self, component: &str) -> Result<Arc<dyn PeerHandler>, Refusal> {
        self.lock().get(component).cloned().ok_or_else(|| {
            let message = format!("{component} takes nothing from other nodes here");
            Refusal::unavailable("no_peer_handler", message)
        })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<dyn PeerHandler>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let mut open = self.doors.lock();
        // A component that was replaced may end after its successor has opened its own.
        if open
            .get(&self.component)
            .is_some_and(|door| Arc::ptr_eq(door, &self.door))
        {
            open.remove(&self.component);
        }
    }
}

impl fmt::Debug for PeerHandlers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Doors")
    }
}

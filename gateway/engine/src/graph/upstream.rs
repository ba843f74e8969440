//! Finds the listeners whose data reaches a component. The links are weak, so those of replaced
//! instances disappear with them.

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::ComponentPort;
use crate::batch::Signal;

/// The component to which an output belongs.
#[derive(Debug)]
pub(super) struct OutputOrigin {
    pub(super) port: Arc<ComponentPort>,
    /// Distinguishes it from the component's other outputs.
    pub(super) name: &'static str,
    /// `None` if the component has only one kind of output.
    pub(super) signal: Option<Signal>,
}

/// The direct inputs of one component.
#[derive(Debug, Default)]
pub(super) struct UpstreamLinks {
    outputs: Mutex<Vec<Weak<OutputOrigin>>>,
    listeners: Mutex<Vec<Weak<SocketAddr>>>,
}

impl UpstreamLinks {
    pub(super) fn add_output(&self, origin: &Arc<OutputOrigin>) {
        push_link(&self.outputs, Arc::downgrade(origin));
    }

    pub(super) fn add_listener(&self, address: Weak<SocketAddr>) {
        push_link(&self.listeners, address);
    }
}

pub(super) fn push_link<T: ?Sized>(links: &Mutex<Vec<Weak<T>>>, link: Weak<T>) {
    let mut links = links.lock();
    // Pruning only before the list grows keeps the cost per link constant.
    if links.len() == links.capacity() {
        links.retain(|link| link.strong_count() > 0);
    }
    links.push(link);
}

pub(super) fn live_links<T: ?Sized>(links: &Mutex<Vec<Weak<T>>>) -> Vec<Arc<T>> {
    links.lock().iter().filter_map(Weak::upgrade).collect()
}

/// Follows the outputs for `signal` backwards from `start`.
pub(super) fn find_listeners(
    start: &Arc<ComponentPort>,
    signal: Signal,
) -> Vec<(Arc<str>, SocketAddr)> {
    let mut listeners = Vec::new();
    let mut visited = HashSet::new();
    let mut pending = vec![start.clone()];
    while let Some(port) = pending.pop() {
        for address in live_links(&port.upstream.listeners) {
            listeners.push((port.id().clone(), *address));
        }
        for origin in live_links(&port.upstream.outputs) {
            if origin.signal.is_none_or(|only| only == signal)
                && visited.insert(Arc::as_ptr(&origin.port))
            {
                pending.push(origin.port.clone());
            }
        }
    }
    listeners
}

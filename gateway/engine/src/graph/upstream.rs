//! Finds the sources whose data reaches a component. The links are weak, so those of replaced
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
    /// The number of the component's instance.
    pub(super) instance: u64,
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
    /// Each has one reference per intake of the component itself, plus one.
    waiting_intakes: Arc<()>,
    skipping_intakes: Arc<()>,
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

impl ComponentPort {
    /// Declares that the component is a source, until the result is dropped.
    pub(crate) fn register_source(&self, can_wait: bool) -> Arc<()> {
        if can_wait {
            self.upstream.waiting_intakes.clone()
        } else {
            self.upstream.skipping_intakes.clone()
        }
    }

    /// Whether sources feed the component, and all are known to be unable to wait.
    pub(crate) fn has_only_sources_without_backpressure(self: Arc<Self>) -> bool {
        let mut has_source = false;
        let mut visited = HashSet::new();
        let mut pending = vec![self];
        while let Some(port) = pending.pop() {
            let cannot_wait = Arc::strong_count(&port.upstream.skipping_intakes) > 1;
            let inputs = live_links(&port.upstream.outputs);
            let is_unknown = !cannot_wait && inputs.is_empty() && !port.takes();
            if is_unknown || Arc::strong_count(&port.upstream.waiting_intakes) > 1 {
                return false;
            }
            has_source |= cannot_wait;
            let inputs = inputs.iter().map(|origin| origin.port.clone());
            pending.extend(inputs.filter(|input| visited.insert(Arc::as_ptr(input))));
        }
        has_source
    }
}

//! Finds a component's input by its ID, for queued data that names its destinations.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{ComponentContext, ComponentPort};
use crate::services::Services;

/// The newest port of each component ID.
#[derive(Default)]
struct PortDirectory(Mutex<HashMap<Arc<str>, Weak<ComponentPort>>>);

/// Lists the port of a component that is about to start.
pub(super) fn list_port(services: &Services, port: &Arc<ComponentPort>) {
    let directory = services.shared_state::<PortDirectory>();
    let mut ports = directory.0.lock();
    // Pruning only before the map grows keeps the cost per port constant.
    if ports.len() == ports.capacity() {
        ports.retain(|_, port| port.strong_count() > 0);
    }
    ports.insert(port.id().clone(), Arc::downgrade(port));
}

impl ComponentContext {
    /// The input of the component `id`. It has no consumer if the component has stopped.
    pub fn find_input(&self, id: &str) -> Option<Arc<ComponentPort>> {
        let directory = self.services.shared_state::<PortDirectory>();
        directory.0.lock().get(id)?.upgrade()
    }
}

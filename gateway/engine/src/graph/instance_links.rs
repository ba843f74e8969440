//! The outputs of a component instance, and the revisions that keep it running.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{ComponentPort, ReloadGate, supervise::ComponentTask};

type OutputPorts = [Arc<ComponentPort>];

/// Weak, because a source replaces its outputs while it runs.
type NamedOutput = (&'static str, Weak<OutputPorts>);

/// Collects the outputs that an instance creates while it is built.
#[derive(Debug, Default)]
pub(super) struct OutputRecorder(Mutex<Vec<NamedOutput>>);

impl OutputRecorder {
    pub(super) fn add(&self, name: &'static str, ports: &Arc<OutputPorts>) {
        self.0.lock().push((name, Arc::downgrade(ports)));
    }

    pub(super) fn finish(&self, gate: Arc<ReloadGate>) -> InstanceLinks {
        InstanceLinks {
            outputs: std::mem::take(&mut *self.0.lock()),
            leases: watch::Sender::default(),
            gate,
        }
    }
}

pub(super) struct InstanceLinks {
    outputs: Vec<NamedOutput>,
    /// Has one receiver per lease.
    leases: watch::Sender<()>,
    gate: Arc<ReloadGate>,
}

impl Drop for InstanceLinks {
    fn drop(&mut self) {
        // Reload state can keep the gate, and a generation keeps earlier processors running.
        self.gate.set_generation(None);
    }
}

impl InstanceLinks {
    pub(super) fn gate(&self) -> &ReloadGate {
        &self.gate
    }

    pub(super) fn outputs(&self) -> impl Iterator<Item = (&'static str, Arc<OutputPorts>)> {
        let outputs = self.outputs.iter();
        outputs.filter_map(|(name, ports)| Some((*name, ports.upgrade()?)))
    }

    /// Keeps the instance running after it is replaced or removed, until the result is dropped.
    pub(super) fn lease(&self) -> watch::Receiver<()> {
        self.leases.subscribe()
    }

    /// Returns the instance's task, unless a lease keeps it running.
    pub(super) fn keep_while_leased(&self, task: ComponentTask) -> Option<ComponentTask> {
        if self.leases.is_closed() {
            return Some(task);
        }
        let leases = self.leases.clone();
        crate::task::spawn(async move {
            leases.closed().await;
            task.abort();
        });
        None
    }
}

//! The switch for live debugging. It is off by default, because it exposes the telemetry itself.

use std::sync::Arc;

use tokio::sync::watch;

/// Whether live debugging is enabled. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LiveDebugging {
    allowed: Arc<watch::Sender<bool>>,
}

impl Default for LiveDebugging {
    fn default() -> Self {
        let (allowed, _) = watch::channel(false);
        Self {
            allowed: Arc::new(allowed),
        }
    }
}

impl LiveDebugging {
    /// Enables or disables it. Disabling ends existing sessions.
    pub fn allow(&self, allowed: bool) {
        self.allowed.send_replace(allowed);
    }

    /// Whether it is enabled.
    pub fn is_allowed(&self) -> bool {
        *self.allowed.borrow()
    }

    /// Waits until it is disabled.
    pub async fn forbidden(&self) {
        // A closed channel means that it can never be enabled again.
        let _ = self.allowed.subscribe().wait_for(|allowed| !allowed).await;
    }
}

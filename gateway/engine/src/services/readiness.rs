//! Lets components query whether the process is ready.

use std::{fmt, sync::OnceLock};

use futures::future::BoxFuture;

type Check = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// The readiness check behind `/-/ready`.
#[derive(Default)]
pub struct ReadinessProbe(OnceLock<Check>);

impl ReadinessProbe {
    /// Installs the check. Later calls have no effect.
    pub fn install(&self, check: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(check));
    }

    /// Runs the check. The process is not ready until one is installed.
    pub async fn is_ready(&self) -> bool {
        match self.0.get() {
            Some(check) => check().await,
            None => false,
        }
    }
}

impl fmt::Debug for ReadinessProbe {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ReadinessProbe")
    }
}

//! Stretches the timeouts that detect failed members, so that a test on a busy host sees no false
//! failures.
//!
//! The timeouts depend on each other, so one factor applies to the whole process. For example, a
//! member must notice its own stall before the others consider it dead.

use std::{
    num::NonZeroU8,
    sync::atomic::{AtomicU8, Ordering},
    time::Duration,
};

static SCALE: AtomicU8 = AtomicU8::new(1);

/// Sets the factor. Call it before joining a cluster, with the same value on all members.
pub fn set_timeout_scale(scale: NonZeroU8) {
    SCALE.store(scale.get(), Ordering::Relaxed);
}

/// Multiplies a timeout by the factor.
pub fn scale_timeout(timeout: Duration) -> Duration {
    timeout.saturating_mul(SCALE.load(Ordering::Relaxed).into())
}

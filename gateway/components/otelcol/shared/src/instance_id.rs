//! The value of `collector.instance.id` outside a cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use support::uuid::uuid;

/// Never set in a running gateway.
static IS_FIXED: AtomicBool = AtomicBool::new(false);

/// Makes all later IDs in the process `test`, so that a test file can expect them.
pub fn fix_for_tests() {
    IS_FIXED.store(true, Ordering::Relaxed);
}

/// Returns a new random ID, unless IDs are fixed.
pub fn generate() -> String {
    if IS_FIXED.load(Ordering::Relaxed) {
        "test".to_owned()
    } else {
        uuid()
    }
}

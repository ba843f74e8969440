//! CPU profiles of the gateway itself.

use std::time::Duration;

use engine::graph::ComponentError;

use super::App;

impl App {
    /// Profiles this process for `duration` on the calling thread and returns a pprof profile.
    /// Stops early when `is_wanted` returns false.
    ///
    /// # Errors
    /// If the kernel does not permit profiling. The message names the fix.
    #[cfg(feature = "ebpf")]
    pub fn profile(
        duration: Duration,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Vec<u8>, ComponentError> {
        pyroscope::ebpf::self_profile::profile(duration, is_wanted)
    }

    /// CPU profiling is not compiled in.
    ///
    /// # Errors
    /// Always.
    #[cfg(not(feature = "ebpf"))]
    pub fn profile(_: Duration, _: impl Fn() -> bool) -> Result<Vec<u8>, ComponentError> {
        Err("CPU profiling is not available: this binary was built without the ebpf feature".into())
    }
}

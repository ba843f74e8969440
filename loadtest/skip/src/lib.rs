//! The one way for a test to skip itself when the host lacks a privilege or a tool.

use std::{fmt::Display, io::Write};

/// Reports that the calling test is skipped. The caller returns afterwards.
///
/// # Panics
/// If the environment variable `CI` is set, so that CI cannot pass without running every test.
#[track_caller]
pub fn skip(reason: impl Display) {
    let in_ci = std::env::var_os("CI").is_some();
    assert!(!in_ci, "this test cannot be skipped in CI: {reason}");
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("test");
    // The test harness captures `eprintln!`, but not direct writes.
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {reason}");
}

//! Waits for conditions.

use std::{panic::Location, time::Duration};

use tokio::time::{Instant, sleep};

/// The factor for deadlines on a slow or busy host. It is read at compile time, so that constants
/// can use it.
pub const TIME_SCALE: u32 = match option_env!("CORTEN_TEST_TIME_SCALE") {
    None => 1,
    Some(text) => match u32::from_str_radix(text, 10) {
        Ok(scale @ 1..=10) => scale,
        _ => panic!("CORTEN_TEST_TIME_SCALE must be a whole number from 1 to 10"),
    },
};

/// A generous timeout for any operation.
pub const TIMEOUT: Duration = Duration::from_secs(60).saturating_mul(TIME_SCALE);

/// The polling interval.
const INTERVAL: Duration = Duration::from_millis(25);

/// Polls a condition and returns whether it became true before the timeout. It polls more often at
/// first, when most conditions become true.
pub async fn wait_until(mut condition: impl AsyncFnMut() -> bool) -> bool {
    let start = Instant::now();
    while !condition().await {
        if start.elapsed() > TIMEOUT {
            return false;
        }
        sleep((start.elapsed() / 4).clamp(INTERVAL / 10, INTERVAL * 4)).await;
    }
    true
}

/// Waits until a condition is true.
///
/// # Panics
/// Panics with the caller's location on timeout.
#[track_caller]
pub fn eventually(condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        assert!(
            wait_until(condition).await,
            "not within {TIMEOUT:?}: {caller}"
        )
    }
}

/// Like [`eventually`], but the panic message describes the condition.
pub async fn until(description: &str, condition: impl AsyncFnMut() -> bool) {
    assert!(
        wait_until(condition).await,
        "timed out waiting until {description}"
    );
}

//! Gathers the errors of a collection that still returns metrics, such as `redis_up 0`.

use std::{cell::RefCell, fmt::Display};

tokio::task_local! {
    static FIRST_ERROR: RefCell<Option<String>>;
}

/// Records an error of the current collection.
pub fn record(error: impl Display) {
    // Outside `capture`, the caller only wants the metrics.
    let _ = FIRST_ERROR.try_with(|first| {
        first.borrow_mut().get_or_insert_with(|| error.to_string());
    });
}

/// Runs a collection, and also returns its first error, which usually causes the others.
pub async fn capture<T>(collection: impl Future<Output = T> + Unpin) -> (T, Option<String>) {
    let captured = async { (collection.await, FIRST_ERROR.with(RefCell::take)) };
    FIRST_ERROR.scope(RefCell::default(), captured).await
}

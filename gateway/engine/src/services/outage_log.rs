//! Limits the log output of an outage, which affects the queues of all tenants at once.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::batch::QueueKey;

const WINDOW: Duration = Duration::from_secs(30);

/// The queues of a destination that may log an event in one window. A single tenant has one for each
/// signal.
const QUEUES_PER_WINDOW: usize = 4;

/// A destination and the name of an event.
type EventKey = (String, &'static str);

/// Selects the queues that log an event on behalf of their destination. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct OutageLog(Arc<Mutex<HashMap<EventKey, EventWindow>>>);

#[derive(Debug)]
struct EventWindow {
    started: Instant,
    queues: Vec<QueueKey>,
    has_omitted: bool,
}

impl OutageLog {
    /// Whether the queue with this name should log `event`.
    pub fn admits(&self, event: &'static str, queue: &str) -> bool {
        QueueKey::parse(queue)
            .is_none_or(|(destination, key)| self.admits_key(event, destination, &key))
    }

    /// Like [`OutageLog::admits`], with the parts of the name.
    pub fn admits_key(&self, event: &'static str, destination: &str, key: &QueueKey) -> bool {
        let now = Instant::now();
        let mut windows = self.0.lock();
        windows.retain(|_, window| now - window.started < WINDOW);
        let window = windows
            .entry((destination.to_owned(), event))
            .or_insert(EventWindow {
                started: now,
                queues: Vec::new(),
                has_omitted: false,
            });
        if window.queues.contains(key) {
            return true;
        }
        if window.queues.len() < QUEUES_PER_WINDOW {
            window.queues.push(key.clone());
            return true;
        }

        if !std::mem::replace(&mut window.has_omitted, true) {
            drop(windows);
            tracing::info!(
                component = destination,
                event,
                "more tenants are affected; their messages are omitted for up to {WINDOW:?}"
            );
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_queues_log_for_each_destination_and_event() {
        let log = OutageLog::default();
        for (event, destination) in [
            ("retry", "a"),
            ("retry", "a"),
            ("retry", "b"),
            ("stall", "a"),
        ] {
            let admitted = (0..500)
                .filter(|tenant| log.admits(event, &format!("{destination}/logs/{tenant}")));
            assert!(admitted.eq(0..QUEUES_PER_WINDOW));
        }
        tokio::time::advance(WINDOW).await;
        assert!(log.admits("retry", "a/logs/499"));
    }
}

//! Decides when to close a connection: if it sends nothing, is idle or too old, or if its server
//! stops. It is shut down gracefully first, and closed after a deadline.

use std::time::Duration;

use tokio::time::Instant;

use super::{activity::ConnectionActivity, server::ServerLimits};

/// Time for requests in flight when the server stops.
const DRAIN: Duration = Duration::from_secs(5);

/// How long a stopping server waits for the first request of a new connection, which may already be
/// in transit.
pub(super) const FIRST_REQUEST: Duration = Duration::from_millis(200);

/// How often a stopping server checks for that request.
const FIRST_REQUEST_POLL: Duration = Duration::from_millis(10);

/// How often a connection without keep-alive is checked after its request. HTTP/1 closes by itself,
/// but HTTP/2 needs a GOAWAY.
const AFTER_ONE: Duration = Duration::from_millis(100);

/// A delay that stands for "never".
pub(super) const FAR: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LifetimeAction {
    Stay,
    Leave,
    Close,
}

/// Tracks the deadlines of one connection.
pub(super) struct ConnectionLifetime<'a> {
    limits: &'a ServerLimits,
    activity: &'a ConnectionActivity,
    /// When the connection reaches its maximum age.
    expires_at: Option<Instant>,
    /// When the connection is closed forcibly, once a graceful shutdown has started.
    deadline: Option<Instant>,
    shutdown_requested: bool,
    stopping: bool,
}

impl<'a> ConnectionLifetime<'a> {
    pub(super) fn new(limits: &'a ServerLimits, activity: &'a ConnectionActivity) -> Self {
        // Jitter keeps clients that connected together from reconnecting together.
        let jitter = rand::random_range(0.9..1.1);
        let expires_at = limits.age.map(|age| activity.opened + age.mul_f64(jitter));
        Self {
            limits,
            activity,
            expires_at,
            deadline: None,
            shutdown_requested: false,
            stopping: false,
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping
    }

    pub(super) fn stop(&mut self) {
        self.stopping = true;
        self.deadline = Some(Instant::now() + DRAIN);
    }

    pub(super) fn activity(&self) -> &'a ConnectionActivity {
        self.activity
    }

    /// Treats the connection as if it had reached its maximum age.
    pub(super) fn expire(&mut self) {
        self.expires_at = Some(Instant::now());
    }

    /// When to check again.
    pub(super) fn next(&self) -> Instant {
        let far = Instant::now() + FAR;
        if self.awaits_first(Instant::now()) {
            return Instant::now() + FIRST_REQUEST_POLL;
        }
        if let Some(deadline) = self.deadline {
            return deadline;
        }
        if self.shutdown_requested {
            return far;
        }
        if !self.limits.keep_alive && self.activity.requests() > 0 {
            return Instant::now() + AFTER_ONE;
        }

        let idle_deadline = if self.activity.is_silent() {
            // There is no notification for the first request, which starts the idle timeout.
            let idle = self.limits.idle_timeout.unwrap_or(FAR).min(FAR);
            (self.activity.opened + self.limits.header_timeout).min(Instant::now() + idle)
        } else {
            match self.limits.idle_timeout {
                None => far,
                Some(idle) if self.activity.in_flight() > 0 => Instant::now() + idle,
                Some(idle) => self.activity.last() + idle,
            }
        };
        self.expires_at
            .map_or(idle_deadline, |expires_at| expires_at.min(idle_deadline))
    }

    pub(super) fn verdict(&mut self) -> LifetimeAction {
        let now = Instant::now();
        if let Some(deadline) = self.deadline {
            return match (now >= deadline, self.shutdown_requested) {
                (true, _) => LifetimeAction::Close,
                (false, _) if self.awaits_first(now) => LifetimeAction::Stay,
                (false, true) => LifetimeAction::Stay,
                (false, false) => self.request_shutdown(),
            };
        }

        if self.shutdown_requested {
            return LifetimeAction::Stay;
        }
        if self.activity.is_silent() && now >= self.activity.opened + self.limits.header_timeout {
            return LifetimeAction::Close;
        }

        if !self.limits.keep_alive && self.activity.answered() > 0 {
            self.deadline = Some(now + DRAIN);
            return self.request_shutdown();
        }

        if self
            .expires_at
            .take_if(|expires_at| now >= *expires_at)
            .is_some()
            && !self.activity.expire_http1()
        {
            self.deadline = self.limits.age_grace.map(|grace| now + grace);
            return self.request_shutdown();
        }

        let idle = self
            .limits
            .idle_timeout
            .is_some_and(|idle| now >= self.activity.last() + idle);
        if idle && self.activity.in_flight() == 0 && !self.activity.is_silent() {
            self.deadline = Some(now + DRAIN);
            return self.request_shutdown();
        }
        LifetimeAction::Stay
    }

    /// Whether the server is stopping and the first request may still be in transit.
    fn awaits_first(&self, now: Instant) -> bool {
        let stopped = self.deadline.map(|deadline| deadline - DRAIN);
        let is_within_grace = stopped.is_some_and(|stopped| now < stopped + FIRST_REQUEST);
        self.stopping
            && !self.shutdown_requested
            && self.activity.requests() == 0
            && is_within_grace
    }

    fn request_shutdown(&mut self) -> LifetimeAction {
        self.shutdown_requested = true;
        LifetimeAction::Leave
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns a connection of this age that completed `requests` when it opened.
    fn connection(age: Duration, requests: u32) -> Arc<ConnectionActivity> {
        let mut activity = Arc::new(ConnectionActivity::new());
        for _ in 0..requests {
            drop(activity.begin());
        }
        Arc::get_mut(&mut activity)
            .expect("no request holds it")
            .opened -= age;
        activity
    }

    #[test]
    fn connections_end_at_their_deadlines() {
        let limits = ServerLimits {
            header_timeout: 10 * SECOND,
            idle_timeout: Some(60 * SECOND),
            age: Some(600 * SECOND),
            age_grace: Some(5 * SECOND),
            ..ServerLimits::default()
        };
        for (age, requests, verdict) in [
            (9, 0, LifetimeAction::Stay),
            (10, 0, LifetimeAction::Close),
            (59, 1, LifetimeAction::Stay),
            (61, 1, LifetimeAction::Leave),
            (700, 1, LifetimeAction::Leave),
        ] {
            let activity = connection(age * SECOND, requests);
            let mut watch = ConnectionLifetime::new(&limits, &activity);
            assert_eq!(watch.verdict(), verdict, "{age} s, {requests} requests");
            assert!(watch.next() <= Instant::now() + 61 * SECOND);
        }
        for (age, verdict) in [(11, LifetimeAction::Stay), (61, LifetimeAction::Leave)] {
            let activity = connection(age * SECOND, 0);
            activity.greet();
            let mut watch = ConnectionLifetime::new(&limits, &activity);
            assert_eq!(watch.verdict(), verdict, "{age} s after HTTP/2 began");
            assert!(watch.next() <= Instant::now() + 61 * SECOND);
        }
        let for_ever = ServerLimits {
            idle_timeout: None,
            ..ServerLimits::default()
        };
        let activity = connection(3600 * SECOND, 1);
        assert_eq!(
            ConnectionLifetime::new(&for_ever, &activity).verdict(),
            LifetimeAction::Stay
        );
        let once = ServerLimits {
            keep_alive: false,
            ..ServerLimits::default()
        };
        let activity = connection(SECOND, 1);
        assert_eq!(
            ConnectionLifetime::new(&once, &activity).verdict(),
            LifetimeAction::Leave
        );
    }

    #[test]
    fn requests_in_flight_are_not_interrupted() {
        let limits = ServerLimits {
            age: Some(600 * SECOND),
            ..ServerLimits::default()
        };
        let activity = connection(500 * SECOND, 1);
        let _request = activity.begin();
        assert_eq!(
            ConnectionLifetime::new(&limits, &activity).verdict(),
            LifetimeAction::Stay
        );
        // Without a grace period, an old connection is shut down gracefully and never closed
        // forcibly.
        let activity = connection(700 * SECOND, 1);
        let _request = activity.begin();
        let mut watch = ConnectionLifetime::new(&limits, &activity);
        assert_eq!(watch.verdict(), LifetimeAction::Leave);
        assert_eq!(watch.verdict(), LifetimeAction::Stay);
        // The deadline does apply when the server stops.
        watch.stop();
        assert_eq!(watch.verdict(), LifetimeAction::Stay);
        assert!(watch.next() <= Instant::now() + DRAIN);
        watch.deadline = Some(Instant::now());
        assert_eq!(watch.verdict(), LifetimeAction::Close);
    }

    #[test]
    fn stop_is_graceful_and_waits_for_new_connections() {
        let limits = ServerLimits::default();
        for (requests, verdict) in [(0, LifetimeAction::Stay), (1, LifetimeAction::Leave)] {
            let activity = connection(SECOND, requests);
            let mut watch = ConnectionLifetime::new(&limits, &activity);
            watch.stop();
            assert_eq!((watch.is_stopping(), watch.verdict()), (true, verdict));
            assert_eq!(watch.verdict(), LifetimeAction::Stay);
            watch.deadline = Some(Instant::now() + DRAIN - FIRST_REQUEST);
            let next = if requests == 0 {
                LifetimeAction::Leave
            } else {
                LifetimeAction::Stay
            };
            assert_eq!(watch.verdict(), next);
        }
        let activity = connection(SECOND, 0);
        let mut watch = ConnectionLifetime::new(&limits, &activity);
        watch.stop();
        assert_eq!(watch.verdict(), LifetimeAction::Stay);
        let _request = activity.begin();
        assert_eq!(
            watch.verdict(),
            LifetimeAction::Leave,
            "the first request has arrived"
        );
    }
}

//! Server-side keepalive pings, which distinguish an idle client from a dead one. As in grpc-go,
//! any received bytes count as a response, because the acknowledgement can be queued behind a large
//! request.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep, sleep};

use super::activity::ConnectionActivity;

pub(super) struct KeepalivePinger {
    pings: PingPong,
    activity: Arc<ConnectionActivity>,
    interval: Duration,
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    /// When the outstanding ping was sent.
    ping_sent_at: Option<Instant>,
}

impl KeepalivePinger {
    /// Pings after `interval` without traffic, and waits `timeout` for a response.
    pub(super) fn new(
        pings: PingPong,
        activity: Arc<ConnectionActivity>,
        interval: Duration,
        timeout: Duration,
    ) -> Self {
        Self {
            pings,
            activity,
            interval,
            timeout,
            timer: Box::pin(sleep(interval)),
            ping_sent_at: None,
        }
    }

    /// Completes when the client is considered dead.
    pub(super) fn poll_timeout(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.ping_sent_at.is_some() && self.pings.poll_pong(context).is_ready() {
                self.ping_sent_at = None;
                self.timer.set(sleep(self.interval));
            }

            ready!(self.timer.as_mut().poll(context));
            let last_received = self.activity.last_received();
            if self
                .ping_sent_at
                .take()
                .is_some_and(|ping_sent_at| last_received <= ping_sent_at)
            {
                return Poll::Ready(());
            }

            let mut delay = self.interval.saturating_sub(last_received.elapsed());
            if delay.is_zero() {
                // This fails if an earlier ping is outstanding, which then serves the same purpose.
                let _ = self.pings.send_ping(Ping::opaque());
                self.ping_sent_at = Some(Instant::now());
                delay = self.timeout;
            }
            self.timer.set(sleep(delay));
        }
    }
}

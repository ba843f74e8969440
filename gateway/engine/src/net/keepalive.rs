//! A server's pings, which tell a silent client from one that is gone. As with grpc-go, whatever is heard of it counts
//! as an answer: the real one may stand behind a large request.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep, sleep};

use super::activity::Activity;

pub(super) struct Keepalive {
    pings: PingPong,
    activity: Arc<Activity>,
    interval: Duration,
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    /// When the ping was sent that is not answered yet.
    sent: Option<Instant>,
}

impl Keepalive {
    /// Pings after a silence of `interval`, and waits `timeout` for the answer.
    pub(super) fn new(
        pings: PingPong,
        activity: Arc<Activity>,
        interval: Duration,
        timeout: Duration,
    ) -> Self {
        Self {
            pings,
            activity,
            interval,
            timeout,
            timer: Box::pin(sleep(interval)),
            sent: None,
        }
    }

    /// Ready when the client is gone.
    pub(super) fn poll_gone(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.sent.is_some() && self.pings.poll_pong(context).is_ready() {
                self.sent = None;
                self.timer.set(sleep(self.interval));
            }
            ready!(self.timer.as_mut().poll(context));
            let heard = self.activity.heard();
            if self.sent.take().is_some_and(|sent| heard <= sent) {
                return Poll::Ready(());
            }
            let mut rest = self.interval.saturating_sub(heard.elapsed());
            if rest.is_zero() {
                // It fails while an earlier one is not answered, which then stands for it.
                let _ = self.pings.send_ping(Ping::opaque());
                (self.sent, rest) = (Some(Instant::now()), self.timeout);
            }
            self.timer.set(sleep(rest));
        }
    }
}

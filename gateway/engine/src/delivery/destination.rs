//! What an exporter has to know: how to make one attempt, and what the answer means.

use std::{
    future::Future,
    pin::Pin,
    time::{Duration, SystemTime},
};

use bytes::Bytes;

use super::classify::refusals::{Fault, Known, Rest};
use crate::{
    batch::{Frame, Metadata, Signal, Tenant},
    graph::ComponentContext,
};

/// An attempt under way.
pub type SendFuture<'a> = Pin<Box<dyn Future<Output = Verdict> + Send + 'a>>;

/// A backend.
pub trait Destination: Send + Sync + 'static {
    /// Makes one attempt to deliver the request. Never retries: when, how often and in what pieces
    /// is decided by the sender.
    fn send(&self, request: Request) -> SendFuture<'_>;

    /// Looks whether all is there with which it sends. Before that nothing is sent, and everything waits.
    ///
    /// # Errors
    /// What is missing.
    fn ready(&self) -> Result<(), String> {
        Ok(())
    }

    /// Whether it sends a body in parts, so that they need not be joined: see [`Request::preceding`].
    fn takes_parts(&self) -> bool {
        false
    }

    /// Hears of items of a tenant that will never arrive, with about how many bytes they have.
    fn lost(&self, _tenant: &Tenant, _reason: &str, _items: u64, _bytes: u64) {}
}

/// Whether senders to this destination may stand there: what works is not given up for what does not.
///
/// # Errors
/// What it lacks.
pub fn admit(ctx: &ComponentContext, destination: &impl Destination) -> Result<(), String> {
    match ctx.works() {
        true => destination.ready(),
        false => Ok(()),
    }
}

/// A request, ready for the wire.
#[derive(Clone, Debug)]
pub struct Request {
    /// What is in it.
    pub signal: Signal,
    /// The body in the codec that the destination asked for.
    pub frame: Frame,
    /// Parts of the body that come before the frame's bytes; only for a destination that takes parts.
    pub preceding: Vec<Bytes>,
    /// Log records, data points or spans in it.
    pub items: u64,
    /// Whose data it is.
    pub tenant: Tenant,
    /// The client's headers that the destination asked for.
    pub metadata: Metadata,
    /// When the first of it was accepted.
    pub accepted_at: SystemTime,
    /// Whether the backend may have some of it already: an attempt before was not answered, or ended
    /// with the process. What it then refuses as out of order or as a duplicate is no loss.
    pub again: bool,
    /// How often in a row it came back before.
    pub attempt: u32,
}

impl Request {
    /// Which of OTLP's messages it is.
    ///
    /// # Errors
    /// What becomes of a request for which OTLP has none.
    pub fn otlp(&self) -> Result<protos::Signal, Verdict> {
        self.signal.otlp().ok_or_else(|| {
            let message = format!("OTLP has no message for {}", self.signal);
            Verdict::refused("unsupported", message)
        })
    }
}

/// What a backend's answer means for the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The backend has it.
    Delivered,
    /// The backend has it, but for some items that it refuses for good.
    Partial {
        /// How many it refused.
        rejected: u64,
        /// Its words.
        message: String,
    },
    /// The backend has it, but for some items that nobody wants it to have any more.
    Dropped {
        /// How many these are.
        items: u64,
        /// A name for counting: `too_old`, ...
        reason: &'static str,
        /// Why, in words for the log; empty where it needs none.
        message: String,
    },
    /// Not now: nothing of it was taken.
    Retry {
        /// When the backend wants to hear of it again, if it said so.
        after: Option<Duration>,
        /// Its words.
        message: String,
    },
    /// Not now, as far as some streams are concerned that get more than they may: the backend has the others, and
    /// what else there is for it does not wait.
    Throttled {
        /// When the backend wants to hear of it again, if it said so.
        after: Option<Duration>,
        /// Its words.
        message: String,
    },
    /// Nobody knows whether it was taken: there was no answer, or one that leaves it open. It is sent again.
    Unanswered {
        /// When the backend wants to hear of it again, if it said so.
        after: Option<Duration>,
        /// What happened.
        message: String,
    },
    /// It failed over this, and a client of the protocol may give it up: `INTERNAL`, `UNKNOWN`, 500.
    /// Mostly that is a passing trouble of the backend's own, and sometimes this very data's doing.
    Failed {
        /// When the backend wants to hear of it again, if it said so.
        after: Option<Duration>,
        /// Its words.
        message: String,
    },
    /// Not in one piece.
    TooLarge {
        /// The backend's words.
        message: String,
    },
    /// Never, as far as something in it is concerned.
    Refused(Refused),
    /// The backend will take nothing from us until an operator acts: wrong credentials, wrong path.
    Pause {
        /// The backend's words.
        message: String,
    },
    /// It was not sent, because something that it needs is missing on our side: a file with a password, a
    /// token.
    Unready {
        /// What is missing.
        message: String,
    },
}

/// What a backend says that refuses something for good.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refused {
    /// A name for counting: `invalid`, `unsupported`, ...
    pub reason: &'static str,
    /// The backend's words, as they are shown and kept.
    pub message: String,
    /// All of its words, as far as they were read: they may name what is refused.
    pub said: String,
    /// What became of the rest.
    pub rest: Rest,
    /// What is at fault.
    pub fault: Fault,
    /// How many items it has stored, if it said so.
    pub stored: Option<u64>,
}

impl Refused {
    /// The same with what is known of a refusal in such words.
    #[must_use]
    pub fn known(self, known: Known) -> Self {
        Self {
            reason: known.reason.unwrap_or(self.reason),
            rest: known.rest,
            fault: known.fault,
            ..self
        }
    }
}

impl Verdict {
    /// A refusal of which no more is known.
    pub fn refused(reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self::Refused(Refused {
            reason,
            message,
            ..Refused::default()
        })
    }

    /// Whether the backend has said what it makes of the request.
    pub(super) fn is_answer(&self) -> bool {
        !matches!(
            self,
            Self::Retry { .. }
                | Self::Unanswered { .. }
                | Self::Failed { .. }
                | Self::Pause { .. }
                | Self::Unready { .. }
        )
    }

    /// What to make of an exchange that ended without an answer. Where there was not even a connection,
    /// nothing can have been taken.
    pub fn no_answer(message: impl Into<String>) -> Self {
        let (after, message) = (None, message.into());
        match message.starts_with(NOT_CONNECTED) {
            true => Self::Retry { after, message },
            false => Self::Unanswered { after, message },
        }
    }
}

/// How the sentence begins that says why there is no connection.
const NOT_CONNECTED: &str = "cannot connect to ";

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_was_never_sent_was_never_taken() {
        use crate::net::{client, dial};
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
        let client = client::Client::new(client::Settings {
            dial: dial::Settings::default(),
            idle_per_host: 1,
            idle_timeout: None,
            ping_interval: None,
            ping_timeout: Duration::from_secs(1),
            cookies: false,
        });
        let request = http::Request::post(format!("http://{address}/"));
        let request = request.body(http_body_util::Full::default()).unwrap();
        let fault = client.send(request, Duration::from_secs(5)).await;
        let verdict = Verdict::no_answer(fault.unwrap_err().to_string());
        assert!(matches!(verdict, Verdict::Retry { .. }), "{verdict:?}");
        let verdict = Verdict::no_answer("the answer broke off");
        assert!(matches!(verdict, Verdict::Unanswered { .. }));
    }
}

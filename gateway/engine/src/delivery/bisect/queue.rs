//! What goes beside a lane: requests in which something was refused, and what is of origins that were refused
//! lately. The lane goes on meanwhile.
//!
//! Nothing newer overtakes samples that wait here, where the backend would refuse them then: such series, and only
//! they, wait with them. Where the backend has stored what is good, and it is only to be found out what was
//! refused, they wait for a moment at most.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::stream::FuturesUnordered;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::delivery::consumer::{
    Job, Outgoing, QueueConsumer, Way, order::Order, retry::RetryState,
};

/// Requests that are looked through at once.
const AT_ONCE: usize = 4;

/// Bytes of requests, as stored, that may be held here. Above that the lane waits, too.
const BYTES_MAX: u64 = 64 << 20;

/// How long others may wait in a row until it is found out what of a request was refused that is stored.
const PATIENCE_MAX: Duration = Duration::from_secs(2);

/// The part of the time that they may wait in the long run.
const PATIENCE_PART: u32 = 5;

/// How long what was refused may stay unexplained.
const EXPLAIN_MAX: Duration = Duration::from_secs(30);

/// What is held beside a lane.
pub(crate) struct BisectionQueue {
    waiting: VecDeque<Outgoing>,
    /// What is stored, and others did not wait until it was found out what of it was refused; with when that was.
    /// Later ones may tell.
    unexplained: VecDeque<(Instant, Outgoing)>,
    pub(crate) running: FuturesUnordered<Job>,
    /// How the requests that are looked through are told to end, and whether they are stored.
    signals: Vec<(Signal, bool)>,
    /// Ends all of them.
    end: CancellationToken,
    patience: Patience,
    bytes: u64,
}

/// Tells a search to end before all is found out.
#[derive(Clone, Debug)]
pub(crate) struct Signal {
    pub(crate) end: CancellationToken,
    /// Whether it is settled with what is known by then.
    explains: Arc<AtomicBool>,
}

/// How long others still wait for what is only to be found out.
#[derive(Debug)]
struct Patience {
    left: Duration,
    looked: Instant,
    waits: bool,
}

impl BisectionQueue {
    pub(crate) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            unexplained: VecDeque::new(),
            running: FuturesUnordered::new(),
            signals: Vec::new(),
            end: CancellationToken::new(),
            patience: Patience {
                left: PATIENCE_MAX,
                looked: Instant::now(),
                waits: false,
            },
            bytes: 0,
        }
    }

    /// Holds a request.
    pub(crate) fn hold(&mut self, outgoing: Outgoing) {
        self.bytes += outgoing.gathered.stored_bytes();
        self.waiting.push_back(outgoing);
    }

    /// A request is no longer looked through.
    pub(crate) fn ended(&mut self, outgoing: &Outgoing) {
        self.bytes -= outgoing.gathered.stored_bytes();
        self.signals.retain(|(signal, _)| !signal.is_of(outgoing));
    }

    /// Whether there is room for more.
    pub(crate) fn has_room(&self) -> bool {
        self.bytes < BYTES_MAX
    }

    /// Begins to look through what waits, as far as its order allows it.
    pub(crate) fn start(&mut self, lane: &Arc<QueueConsumer>, order: &Order) {
        while self.running.len() < AT_ONCE {
            let may_go = |outgoing: &Outgoing| outgoing.is_first(order);
            let Some(next) = self.waiting.iter().position(may_go) else {
                return;
            };
            let Some(outgoing) = self.waiting.remove(next) else {
                return;
            };
            self.look_through(lane, outgoing);
        }
    }

    fn look_through(&mut self, lane: &Arc<QueueConsumer>, mut outgoing: Outgoing) {
        let signal = Signal {
            end: self.end.child_token(),
            explains: Arc::default(),
        };
        outgoing.signal = Some(signal.clone());
        self.signals.push((signal, is_stored(&outgoing)));
        self.running.push(lane.job(outgoing, Way::Beside));
    }

    /// Until when others wait, if some do, for what is only to be found out.
    pub(crate) fn patience(&mut self, is_blocked: bool) -> Option<Instant> {
        let goes_on =
            |(signal, is_stored): &(Signal, bool)| *is_stored && !signal.end.is_cancelled();
        let is_stored = self.signals.iter().any(goes_on) || self.waiting.iter().any(is_stored);
        self.patience.look(is_blocked && is_stored)
    }

    /// Holds a request that is stored until others have told what of it was refused.
    pub(crate) fn explain_later(&mut self, outgoing: Outgoing) {
        self.bytes += outgoing.gathered.stored_bytes();
        self.unexplained.push_back((Instant::now(), outgoing));
    }

    /// Settles what is stored with what is known, when no more is to be expected.
    pub(crate) fn explain(&mut self, lane: &Arc<QueueConsumer>, is_idle: bool) {
        let is_idle = is_idle && self.running.is_empty() && self.waiting.is_empty();
        let is_due = |(since, _): &mut (Instant, Outgoing)| {
            is_idle || since.elapsed() >= EXPLAIN_MAX || self.bytes >= BYTES_MAX / 2
        };
        while let Some((_, outgoing)) = self.unexplained.pop_front_if(is_due) {
            self.running.push(lane.job(outgoing, Way::Explained));
        }
    }

    /// Ends the searches in what is stored, because others wait for them.
    pub(crate) fn hurry(&mut self, lane: &Arc<QueueConsumer>) {
        while let Some(next) = self.waiting.iter().position(is_stored)
            && let Some(outgoing) = self.waiting.remove(next)
        {
            self.look_through(lane, outgoing);
        }
        for (signal, _) in self.signals.iter().filter(|(_, is_stored)| *is_stored) {
            signal.explains.store(true, Ordering::Relaxed);
            signal.end.cancel();
        }
    }

    /// Ends everything, and notes how far it had come.
    pub(crate) fn end(&mut self, lane: &Arc<QueueConsumer>, course: &mut RetryState) {
        self.end.cancel();
        for (_, outgoing) in self.unexplained.drain(..) {
            self.running.push(lane.job(outgoing, Way::Explained));
        }
        for outgoing in self.waiting.drain(..) {
            self.bytes -= outgoing.gathered.stored_bytes();
            // What was not even begun is gathered anew.
            if outgoing.progress.last.is_some() {
                let first = outgoing.gathered.first_position();
                course.again.insert(first, outgoing.progress);
            }
        }
    }
}

/// Whether it is only to be found out what of a request was refused.
fn is_stored(outgoing: &Outgoing) -> bool {
    outgoing.gathered.form.has_series() && outgoing.progress.is_stored()
}

impl Signal {
    /// Whether the search ends for good with what is known.
    pub(crate) fn explains(&self) -> bool {
        self.explains.load(Ordering::Relaxed)
    }

    fn is_of(&self, outgoing: &Outgoing) -> bool {
        let own = outgoing.signal.as_ref();
        own.is_some_and(|own| Arc::ptr_eq(&own.explains, &self.explains))
    }
}

impl Patience {
    /// Notes whether somebody waits from now on. Gives until when.
    fn look(&mut self, waits: bool) -> Option<Instant> {
        let now = Instant::now();
        let passed = now - self.looked;
        self.left = match self.waits {
            true => self.left.saturating_sub(passed),
            false => (self.left + passed / PATIENCE_PART).min(PATIENCE_MAX),
        };
        (self.looked, self.waits) = (now, waits);
        waits.then(|| now + self.left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn others_wait_for_a_part_of_the_time_at_most() {
        let mut patience = BisectionQueue::new().patience;
        let began = Instant::now();
        assert_eq!(patience.look(false), None);
        assert_eq!(patience.look(true), Some(began + PATIENCE_MAX));
        tokio::time::sleep(PATIENCE_MAX).await;
        assert_eq!(patience.look(true), Some(Instant::now()), "that was it");
        patience.look(false);
        tokio::time::sleep(Duration::from_secs(5)).await;
        let until = Instant::now() + Duration::from_secs(1);
        assert_eq!(patience.look(true), Some(until));
    }
}

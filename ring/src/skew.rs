//! Measures the clocks of other members from the timestamps of their datagrams.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use tokio::time::Instant;

use crate::MEMBERS_MAX;

/// A member of a large cluster sends to each other member less than once a minute.
const RETENTION: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(crate) struct ClockSkews {
    /// By how many seconds each sender is ahead, and when that was measured.
    senders: HashMap<SocketAddr, (i64, Instant)>,
}

impl ClockSkews {
    pub(crate) fn record(
        &mut self,
        sender: SocketAddr,
        sender_clock: Duration,
        own_clock: Duration,
    ) {
        if self.senders.len() >= MEMBERS_MAX {
            self.senders
                .retain(|_, (_, time)| time.elapsed() < RETENTION);
        }

        let seconds = (sender_clock.as_secs_f64() - own_clock.as_secs_f64()).round() as i64;
        self.senders.remove(&sender);
        if seconds != 0 && self.senders.len() < MEMBERS_MAX {
            self.senders.insert(sender, (seconds, Instant::now()));
        }
    }

    pub(crate) fn recent(&self) -> Vec<(SocketAddr, i64)> {
        let recent = self
            .senders
            .iter()
            .filter(|(_, (_, time))| time.elapsed() < RETENTION);
        recent
            .map(|(sender, (seconds, _))| (*sender, *seconds))
            .collect()
    }
}

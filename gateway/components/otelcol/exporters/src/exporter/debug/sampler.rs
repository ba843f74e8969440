//! Samples debug messages.

use std::time::Duration;

use engine::batch::Signal;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The sampling window.
const WINDOW: Duration = Duration::from_secs(1);

/// Allows the first messages of each second, then every Nth.
#[derive(Debug)]
pub(super) struct LogSampler {
    initial: u64,
    thereafter: u64,
    kinds: Mutex<[SamplingWindow; 2 * Signal::ALL.len()]>,
}

#[derive(Clone, Copy, Debug, Default)]
struct SamplingWindow {
    began: Option<Instant>,
    seen: u64,
}

impl LogSampler {
    pub(super) fn new(initial: u64, thereafter: u64) -> Self {
        Self {
            initial,
            thereafter,
            kinds: Mutex::default(),
        }
    }

    /// Whether to write the next message. Summaries and contents are sampled separately per signal.
    pub(super) fn allows(&self, signal: Signal, is_content: bool) -> bool {
        let row = signal as usize;
        let mut kinds = self.kinds.lock();
        let window = &mut kinds[row * 2 + usize::from(is_content)];
        let now = Instant::now();
        if window
            .began
            .is_none_or(|began| now.duration_since(began) >= WINDOW)
        {
            *window = SamplingWindow {
                began: Some(now),
                seen: 0,
            };
        }
        window.seen += 1;
        let beyond = window.seen.saturating_sub(self.initial);
        // Only 0 is a multiple of 0, so `thereafter = 0` allows nothing further.
        beyond.is_multiple_of(self.thereafter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of nine messages in one second are written.
    fn sampled_messages(initial: u64, thereafter: u64) -> Vec<u64> {
        let sampler = LogSampler::new(initial, thereafter);
        (1..10)
            .filter(|_| sampler.allows(Signal::Logs, false))
            .collect()
    }

    #[test]
    fn allows_initial_then_every_nth() {
        assert_eq!(sampled_messages(2, 1), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
        assert_eq!(sampled_messages(2, 3), [1, 2, 5, 8]);
        assert_eq!(sampled_messages(2, 0), [1, 2]);
        assert_eq!(sampled_messages(0, 0), [0; 0]);
        assert_eq!(sampled_messages(0, 4), [4, 8]);
    }

    #[test]
    fn samples_each_kind_separately() {
        let sampler = LogSampler::new(1, 0);
        for signal in Signal::ALL {
            for is_content in [false, true] {
                assert!(sampler.allows(signal, is_content));
                assert!(!sampler.allows(signal, is_content));
            }
        }
    }
}

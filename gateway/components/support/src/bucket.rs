//! Token bucket rate limiting.

use parking_lot::Mutex;
use tokio::time::Instant;

/// A token bucket.
#[derive(Debug)]
pub struct TokenBucket {
    per_second: f64,
    capacity: f64,
    /// The token count and the time of its last update.
    state: Mutex<(f64, Instant)>,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(per_second: f64, capacity: f64) -> Self {
        Self {
            per_second,
            capacity,
            state: Mutex::new((capacity, Instant::now())),
        }
    }

    /// Takes a token. Returns false if the bucket is empty.
    pub fn take(&self) -> bool {
        let mut state = self.state.lock();
        let (tokens, since) = *state;
        let now = Instant::now();
        let more = (now - since).as_secs_f64() * self.per_second;
        let tokens = (tokens + more).min(self.capacity);
        let takes = tokens >= 1.0;
        *state = (if takes { tokens - 1.0 } else { tokens }, now);
        takes
    }

    /// Whether the bucket has refilled completely.
    pub fn is_full(&self) -> bool {
        let (tokens, since) = *self.state.lock();
        tokens + since.elapsed().as_secs_f64() * self.per_second >= self.capacity
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_and_then_the_rate() {
        let bucket = TokenBucket::new(2.0, 3.0);
        let taken = || (0..10).filter(|_| bucket.take()).count();
        assert_eq!(taken(), 3);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!bucket.is_full());
        assert_eq!(taken(), 2);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(bucket.is_full());
        assert_eq!(taken(), 3);
    }
}

//! Token bucket rate limiting.

use tokio::time::Instant;

/// A token bucket.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    per_second: f64,
    capacity: f64,
    /// Negative after a charge that exceeded the balance.
    tokens: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(per_second: f64, capacity: f64) -> Self {
        Self {
            per_second,
            capacity,
            tokens: capacity,
            refilled_at: Instant::now(),
        }
    }

    /// Adds the tokens accrued until `now`, and returns the balance.
    pub fn refill(&mut self, now: Instant) -> f64 {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.tokens = (self.tokens + elapsed.as_secs_f64() * self.per_second).min(self.capacity);
        self.refilled_at = now;
        self.tokens
    }

    /// Takes a token. Returns false if the bucket is empty.
    pub fn take(&mut self) -> bool {
        self.take_many(1.0, Instant::now())
    }

    /// Takes `tokens` if there are enough, and returns whether it did.
    pub fn take_many(&mut self, tokens: f64, now: Instant) -> bool {
        let is_enough = tokens <= self.refill(now);
        if is_enough {
            self.tokens -= tokens;
        }
        is_enough
    }

    /// Takes `tokens` even if there are too few.
    pub fn charge(&mut self, tokens: f64) {
        self.tokens = self.refill(Instant::now()) - tokens;
    }

    /// Whether the bucket has refilled completely.
    pub fn is_full(&mut self) -> bool {
        self.refill(Instant::now()) >= self.capacity
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_and_then_the_rate() {
        let mut bucket = TokenBucket::new(2.0, 3.0);
        let taken = |bucket: &mut TokenBucket| (0..10).filter(|_| bucket.take()).count();
        assert_eq!(taken(&mut bucket), 3);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!bucket.is_full());
        assert_eq!(taken(&mut bucket), 2);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(bucket.is_full());
        assert_eq!(taken(&mut bucket), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_charge_can_exceed_the_balance() {
        let mut bucket = TokenBucket::new(2.0, 3.0);
        let now = Instant::now();
        assert!(!bucket.take_many(4.0, now));
        bucket.charge(7.0);
        assert_eq!(bucket.refill(now), -4.0);
        assert!(!bucket.take_many(1.0, now + Duration::from_secs(2)));
        assert!(bucket.take_many(2.0, now + Duration::from_secs(3)));
    }
}

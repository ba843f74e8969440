//! The lifetime of a Vault client token.

use std::time::Duration;

use serde_json::Value as Json;
use tokio::time::Instant;

/// Renewal stops when less than this remains, because the token has reached its maximum TTL.
const REMAINING_MIN: Duration = Duration::from_secs(1);

/// When a token expires, and whether that can be postponed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Lease {
    expires: Instant,
    is_renewable: bool,
}

impl Lease {
    /// Reads the response to a login or a renewal. Returns `None` if the token does not expire.
    pub(super) fn from_response(response: &Json) -> Option<Self> {
        let seconds = response["auth"]["lease_duration"].as_u64();
        let duration = Duration::from_secs(seconds.filter(|seconds| *seconds > 0)?);
        Some(Self {
            expires: Instant::now().checked_add(duration)?,
            is_renewable: response["auth"]["renewable"] == true,
        })
    }

    pub(super) fn has_expired(&self) -> bool {
        self.expires <= Instant::now()
    }

    /// Returns the time until the next renewal attempt, or `None` if there is none. Waiting for two
    /// thirds of the remaining time leaves room for several retries.
    pub(super) fn renewal_delay(&self) -> Option<Duration> {
        let remaining = self.expires.saturating_duration_since(Instant::now());
        (self.is_renewable && remaining >= REMAINING_MIN).then(|| remaining / 3 * 2)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse_lease(seconds: u64, renewable: bool) -> Option<Lease> {
        Lease::from_response(&json!({"auth": {"lease_duration": seconds, "renewable": renewable}}))
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_is_attempted_until_the_token_expires() {
        let lease = parse_lease(90, true).unwrap();
        let mut delays = Vec::new();
        while let Some(delay) = lease.renewal_delay() {
            delays.push(delay.as_secs());
            tokio::time::advance(delay).await;
        }
        assert_eq!(delays, [60, 20, 6, 2, 0]);
        assert!(!lease.has_expired());
        tokio::time::advance(REMAINING_MIN).await;
        assert!(lease.has_expired());
    }

    #[tokio::test]
    async fn batch_and_root_tokens_are_not_renewed() {
        assert_eq!(parse_lease(90, false).unwrap().renewal_delay(), None);
        assert_eq!(parse_lease(0, false), None);
    }
}

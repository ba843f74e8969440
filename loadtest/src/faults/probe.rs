//! Probes the gateway as clients and operators do.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::harness::FaultHarness;
use crate::{Error, Signal, client::SendOutcome, fetch};

/// The polling interval while waiting for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Sends one item, and returns the response and its latency.
pub(super) async fn send_probe(
    harness: &FaultHarness,
    turn: usize,
) -> Result<(SendOutcome, Duration), Error> {
    let senders = &harness.scenario.traffic.senders;
    let signal = Signal::ALL[turn % Signal::ALL.len()];
    let start = Instant::now();
    let outcome = harness
        .test_bed
        .send_one(signal, &senders[turn % senders.len()])
        .await?;
    Ok((outcome, start.elapsed()))
}

/// Sends items until one is accepted (`wanted`) or refused. Returns the time until that request was
/// sent, or `None` on timeout.
pub(super) async fn wait_for_acceptance(
    harness: &mut FaultHarness,
    wanted: bool,
    limit: Duration,
) -> Result<Option<Duration>, Error> {
    let start = Instant::now();
    for turn in 0.. {
        harness.test_bed.check_alive()?;
        let elapsed = start.elapsed();
        if elapsed > limit {
            break;
        }
        let (outcome, _) = send_probe(harness, turn).await?;
        if matches!(outcome, SendOutcome::Acked { .. }) == wanted {
            return Ok(Some(elapsed));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Describes the problem if a response is not a retryable error with a delay, as OTLP requires for
/// backpressure.
pub(super) fn check_refusal(outcome: &SendOutcome) -> Option<String> {
    match outcome {
        SendOutcome::Retryable {
            delay: Some(_),
            sent: true,
            ..
        } => None,
        other => Some(format!("{other:?} is not a retryable error with a delay")),
    }
}

/// The status and body of `/-/healthy`.
pub(super) async fn fetch_health(harness: &FaultHarness) -> Result<(u16, String), Error> {
    let admin = harness.test_bed.wiring().admin.to_string();
    fetch::get(&admin, "/-/healthy").await
}

/// The items that the gateway reports as redelivered since it started.
pub(super) async fn fetch_replayed(harness: &FaultHarness) -> Result<u64, Error> {
    let admin = harness.test_bed.wiring().admin.to_string();
    let (_, text) = fetch::get(&admin, "/metrics").await?;
    Ok(sum_counter(&text, "corten_redelivered_items_total"))
}

/// The sum of a counter's samples, over all labels.
fn sum_counter(text: &str, name: &str) -> u64 {
    let samples = text.lines().filter_map(|line| {
        let labels = line.strip_prefix(name)?;
        let is_whole_name = labels.starts_with(['{', ' ']);
        let value = is_whole_name.then(|| labels.rsplit(' ').next())??;
        value.parse::<u64>().ok()
    });
    samples.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_summed_over_its_labels() {
        let text = "# TYPE a counter\na_total{b=\"c d\"} 3\na_total{b=\"e\"} 4\na_total_b 7\n";
        assert_eq!(sum_counter(text, "a_total"), 7);
        assert_eq!(sum_counter(text, "none"), 0);
    }
}

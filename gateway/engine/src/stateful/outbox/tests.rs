//! Tests of the schedule of calls, and of the shards that an outbox returns undelivered.

use tokio::time::advance;

use super::{
    member_queue::{CALL_BYTES, CALL_REQUESTS_MAX, RETRY_INTERVAL},
    *,
};
use crate::{
    batch::{MemoryBudget, Tenant},
    services::Services,
    telemetry::LogHandle,
};

fn shard(sequence: u8, bytes: usize) -> Shard {
    Shard {
        sequence: sequence.into(),
        ring: 1,
        items: 1,
        body: vec![sequence; bytes].into(),
        queued_at: Instant::now(),
        revision: None,
    }
}

fn sequences(shards: Vec<Shard>) -> Vec<u64> {
    shards.into_iter().map(|shard| shard.sequence).collect()
}

fn no_metadata(_: &Shard) -> RequestMetadata {
    RequestMetadata::default()
}

fn team(number: u64) -> RequestMetadata {
    RequestMetadata::new([("x-team".to_owned(), number.to_string())])
}

/// All its calls fail, because there is no cluster.
fn outbox(signal: Signal) -> Outbox {
    let services = Services::new(MemoryBudget::new(1 << 30), LogHandle::unstarted());
    let tenant = Tenant::default();
    Outbox::new(
        &ComponentContext::alone("test.outbox.x", services),
        &QueueKey { signal, tenant },
    )
}

#[test]
fn member_is_called_after_a_second_or_a_mebibyte() {
    let start = Instant::now();
    let mut queue = MemberQueue::new(start);
    queue.push(shard(1, 1));
    assert!(queue.is_due(start, false));
    queue.start_call(start, no_metadata);

    queue.push(shard(2, CALL_BYTES - 1));
    assert!(!queue.is_due(start + CALL_INTERVAL, true));
    assert_eq!(sequences(queue.end_call(start, |_| true)), [1]);
    assert!(!queue.is_due(start + CALL_INTERVAL / 2, false));
    assert!(queue.is_due(start + CALL_INTERVAL, false) && queue.is_due(start, true));

    queue.push(shard(3, 1));
    assert!(queue.is_due(start, false));
    queue.start_call(start, no_metadata);
    assert_eq!(sequences(queue.end_call(start, |_| true)), [2, 3]);
    assert!(!queue.is_unused(start) && queue.is_unused(start + CALL_INTERVAL));
}

#[test]
fn only_failed_requests_are_retried_and_keep_their_order() {
    let start = Instant::now();
    let mut queue = MemberQueue::new(start);
    for sequence in 1..=4 {
        queue.push(shard(sequence, 1));
    }
    let requests = queue.start_call(start, |shard| team(shard.sequence % 2));
    let expected = [(team(1), vec![1, 3]), (team(0), vec![2, 4])];
    assert_eq!(
        requests,
        expected.map(|(team, body)| (team, None, Bytes::from(body)))
    );

    queue.push(shard(5, CALL_BYTES));
    assert_eq!(sequences(queue.end_call(start, |index| index == 1)), [2, 4]);
    assert!(!queue.is_due(start, true) && queue.is_due(start + RETRY_INTERVAL, false));
    assert_eq!(sequences(queue.take_while(|_| true)), [1, 3, 5]);
    assert_eq!(queue.waiting_bytes(), 0);
}

#[test]
fn shards_that_do_not_fit_a_call_follow_it_at_once() {
    let start = Instant::now();
    let mut queue = MemberQueue::new(start);
    for sequence in 0..100 {
        queue.push(shard(sequence, 1));
    }
    let requests = queue.start_call(start, |shard| team(shard.sequence));
    assert_eq!(requests.len(), CALL_REQUESTS_MAX);
    queue.end_call(start, |_| true);
    assert!(queue.is_due(start, false));
}

#[tokio::test(start_paused = true)]
async fn only_metrics_wait_for_a_call_in_flight_when_the_ring_changes() {
    for (signal, during, after) in [
        (Signal::Metrics, vec![], vec![1, 2]),
        (Signal::Traces, vec![2], vec![1]),
    ] {
        let mut outbox = outbox(signal);
        outbox.push("a", shard(1, 1));
        outbox.send(no_metadata);
        outbox.push("a", shard(2, 1));
        assert!(outbox.take_outdated(1).is_empty());
        assert_eq!(sequences(outbox.take_outdated(2)), during);

        assert!(outbox.next_delivered().await.unwrap().is_empty());
        assert_eq!(sequences(outbox.take_outdated(2)), after);
        assert!(outbox.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn outbox_wakes_its_worker_for_a_retry() {
    let mut outbox = outbox(Signal::Traces);
    let start = Instant::now();
    outbox.push("a", shard(1, 1));
    for elapsed in [Duration::ZERO, RETRY_INTERVAL] {
        outbox.send(no_metadata);
        outbox.next_delivered().await.unwrap();
        assert_eq!(start.elapsed(), elapsed);
    }
}

#[tokio::test(start_paused = true)]
async fn all_shards_include_those_in_flight() {
    let mut outbox = outbox(Signal::Traces);
    outbox.push("a", shard(1, 1));
    outbox.send(no_metadata);
    outbox.push("a", shard(2, 1));
    assert_eq!(sequences(outbox.take_all()), [1, 2]);
    assert!(outbox.is_empty());
}

#[tokio::test(start_paused = true)]
async fn shards_expire_by_their_own_age() {
    let mut outbox = outbox(Signal::Traces);
    outbox.push("a", shard(1, 1));
    advance(Duration::from_secs(4)).await;
    outbox.push("a", shard(2, 1));
    for expected in [vec![], vec![1], vec![2]] {
        advance(Duration::from_secs(4)).await;
        let expired = outbox.take_expired(Duration::from_secs(10));
        assert_eq!(sequences(expired), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn full_outbox_returns_only_the_shards_of_the_member_with_the_most() {
    let mut outbox = outbox(Signal::Traces);
    outbox.push("b", shard(1, BYTES_MAX / 4));
    outbox.push("a", shard(2, BYTES_MAX / 2));
    outbox.push("a", shard(3, BYTES_MAX / 4));
    assert!(!outbox.has_capacity() && outbox.take_overflow().is_empty());

    advance(CALL_INTERVAL).await;
    assert_eq!(sequences(outbox.take_overflow()), [2, 3]);
    assert!(outbox.has_capacity() && outbox.take_overflow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn record_is_outstanding_until_its_last_shard_has_left() {
    let mut outbox = outbox(Signal::Traces);
    outbox.push("a", shard(1, 1));
    outbox.send(no_metadata);
    outbox.push("b", shard(1, 1));
    outbox.push("b", shard(2, 1));

    outbox.end_call("a", &[None]);
    assert_eq!((outbox.first_sending(), outbox.forwarded(1)), (Some(1), 1));
    assert_eq!(sequences(outbox.take_outdated(2)), [1, 2]);
    assert!(!outbox.is_sending(1) && !outbox.is_sending(2));
    assert_eq!([1, 1, 2].map(|it| outbox.take_forwarded(it)), [1, 0, 0]);
}

//! One test for each row of the table in `docs/contributing/dispatch.md`.

use super::{BackoffScope::*, *};

const BACKOFF: Duration = Duration::from_secs(160);
const SECOND: Duration = Duration::from_secs(1);

/// A queue whose backend has accepted one request. Its backoff starts at [`BACKOFF`] and doubles.
struct TestQueue {
    policy: FailurePolicy,
    now: Instant,
    failure: RetryableFailure,
    has_progressed: bool,
    accepted: u64,
    in_flight: usize,
    waiting: usize,
    is_extended: bool,
}

impl TestQueue {
    fn new(cause: RetryCause) -> Self {
        let retry = RetryPolicy {
            enabled: true,
            initial: BACKOFF,
            max: 100 * BACKOFF,
            multiplier: 2.0,
            randomization: 0.0,
            max_elapsed: None,
        };
        Self {
            policy: FailurePolicy::new(retry, false),
            now: Instant::now(),
            failure: RetryableFailure {
                cause,
                scope: FailureScope::Items,
                is_rate_limit: cause == RetryCause::Busy,
                ..RetryableFailure::local("no")
            },
            has_progressed: false,
            accepted: 1,
            in_flight: 0,
            waiting: 0,
            is_extended: false,
        }
    }

    fn unavailable() -> Self {
        Self::new(RetryCause::Unavailable)
    }

    fn start(&mut self) -> u64 {
        self.policy.request_started(self.now)
    }

    fn fail_started(&mut self, number: u64, failures: &mut RequestFailures) -> FailureDecision {
        let request = FailedRequest {
            failure: &self.failure,
            number,
            has_progressed: self.has_progressed,
            accepted: self.accepted,
            in_flight: self.in_flight,
            waiting: self.waiting,
            is_extended: self.is_extended,
            is_draining: false,
        };
        self.policy.request_failed(request, failures, self.now)
    }

    fn fail_again(&mut self, failures: &mut RequestFailures) -> FailureDecision {
        let number = self.start();
        self.fail_started(number, failures)
    }

    fn fail(&mut self) -> FailureDecision {
        self.fail_again(&mut RequestFailures::default())
    }

    fn succeed(&mut self) -> Option<Duration> {
        self.start();
        self.accepted += 1;
        self.policy.request_succeeded(self.now)
    }

    fn back_off(&mut self) -> FailureDecision {
        self.policy.queue_failed(&self.failure, false, self.now)
    }

    fn pause(&self) -> Duration {
        let until = self.policy.paused_until(self.now);
        until.map_or(Duration::ZERO, |until| until - self.now)
    }
}

fn consecutive(count: u32, elapsed: Duration) -> ConsecutiveFailures {
    ConsecutiveFailures { count, elapsed }
}

#[test]
fn single_failure_delays_only_its_request() {
    let mut queue = TestQueue::unavailable();
    let mut failures = RequestFailures::default();
    let expected = FailureDecision {
        waits: Request,
        backoff: BACKOFF,
        is_overload: false,
    };
    assert_eq!(queue.fail_again(&mut failures), expected);
    assert_eq!(failures.retry_at(), Some(queue.now + BACKOFF));
    queue.start();
    assert_eq!(queue.pause(), Duration::ZERO);
}

#[test]
fn backoff_of_a_request_grows_until_it_makes_progress() {
    let mut queue = TestQueue::unavailable();
    let mut failures = RequestFailures::default();
    for (has_progressed, factor) in [(false, 1), (false, 2), (false, 4), (true, 1)] {
        queue.has_progressed = has_progressed;
        assert_eq!(queue.fail_again(&mut failures).backoff, factor * BACKOFF);
    }
}

#[test]
fn concurrent_failures_halve_the_limit_once_and_start_one_request_at_a_time() {
    let mut queue = TestQueue::unavailable();
    let numbers = [(); 8].map(|()| queue.start());
    let decisions =
        numbers.map(|number| queue.fail_started(number, &mut RequestFailures::default()));
    assert!(decisions.iter().all(|decision| decision.waits == Request));
    assert_eq!(
        decisions.map(|one| u8::from(one.is_overload)),
        [0, 1, 0, 0, 0, 0, 0, 0]
    );
    assert_eq!(queue.pause(), Duration::ZERO);

    queue.start();
    assert_eq!(queue.pause(), BACKOFF);
    queue.succeed();
    assert_eq!(queue.pause(), Duration::ZERO);
}

#[test]
fn pauses_grow_until_the_queue_backs_off_in_the_fifth_round() {
    let mut queue = TestQueue::unavailable();
    for pause in [0, 10, 20, 40] {
        assert_eq!(queue.fail().waits, Request);
        assert_eq!(queue.pause(), pause * SECOND);
    }
    assert_eq!(queue.fail().waits, Queue);

    let decision = queue.back_off();
    assert_eq!((decision.backoff, decision.is_overload), (BACKOFF, false));
    assert_eq!(queue.pause(), Duration::ZERO);
}

#[test]
fn accepted_part_of_another_request_resets_the_rounds() {
    let mut queue = TestQueue::unavailable();
    for _ in 0..20 {
        queue.accepted += 1;
        let decision = queue.fail();
        assert_eq!((decision.waits, decision.is_overload), (Request, false));
    }
}

#[test]
fn scattered_failures_slow_the_queue_only_while_ten_requests_wait() {
    let mut queue = TestQueue::unavailable();
    for waiting in 0..10 {
        queue.waiting = waiting;
        assert!(!queue.fail().is_overload);
        assert_eq!(queue.pause(), Duration::ZERO);
        queue.succeed();
    }
    queue.waiting = 10;
    assert!(queue.fail().is_overload);
    assert_eq!(queue.pause(), BACKOFF / 10);
}

#[test]
fn extended_window_ignores_failures_until_a_quarter_as_many_wait_as_are_in_flight() {
    let mut queue = TestQueue::unavailable();
    queue.is_extended = true;
    queue.in_flight = 100;
    for waiting in 0..25 {
        queue.waiting = waiting;
        assert!(!queue.fail().is_overload);
        assert_eq!(queue.pause(), Duration::ZERO);
    }
    queue.waiting = 25;
    assert!(queue.fail().is_overload);
}

#[test]
fn rate_limit_without_a_delay_pauses_the_queue_if_another_request_waits() {
    let short = Duration::from_millis(200);
    for (waiting, after, pause) in [
        (0, None, Duration::ZERO),
        (1, None, short),
        (1, Some(SECOND), Duration::ZERO),
    ] {
        let mut queue = TestQueue::new(RetryCause::Busy);
        queue.waiting = waiting;
        queue.failure.after = after;
        queue.fail();
        assert_eq!(queue.pause(), pause);
    }
}

#[test]
fn lone_retry_backs_the_queue_off_unless_something_was_accepted_since() {
    for (in_flight, accepted, waits) in [(0, 0, Queue), (1, 0, Request), (0, 1, Request)] {
        let mut queue = TestQueue::unavailable();
        let mut failures = RequestFailures::default();
        queue.fail_again(&mut failures);
        queue.in_flight = in_flight;
        queue.accepted += accepted;
        assert_eq!(queue.fail_again(&mut failures).waits, waits);
    }
}

#[test]
fn backoff_of_the_queue_continues_that_of_its_request_until_a_success() {
    let mut queue = TestQueue::unavailable();
    let mut failures = RequestFailures::default();
    queue.fail_again(&mut failures);
    for factor in [2, 4, 8] {
        queue.now += SECOND;
        assert_eq!(queue.fail_again(&mut failures).waits, Queue);
        assert_eq!(queue.back_off().backoff, factor * BACKOFF);
    }
    assert_eq!(queue.fail().waits, Queue);

    assert_eq!(queue.succeed(), Some(3 * SECOND));
    assert_eq!(queue.fail().waits, Request);
}

#[test]
fn queue_that_cannot_send_at_all_backs_off_at_once() {
    for (cause, accepted, waits) in [
        (RetryCause::Unready, 1, Queue),
        (RetryCause::Unreachable, 0, Queue),
        (RetryCause::Unreachable, 1, Request),
        (RetryCause::Unavailable, 0, Request),
    ] {
        let mut queue = TestQueue::new(cause);
        queue.accepted = accepted;
        assert_eq!(queue.fail().waits, waits, "{cause:?}");
    }
}

#[test]
fn first_backoff_halves_the_limit_unless_an_operator_has_to_act() {
    for (cause, is_overload) in [
        (RetryCause::Unreachable, true),
        (RetryCause::Unready, false),
    ] {
        let mut queue = TestQueue::new(cause);
        queue.accepted = 0;
        queue.fail();
        assert_eq!(queue.back_off().is_overload, is_overload);
        queue.fail();
        assert!(!queue.back_off().is_overload);
    }
}

#[test]
fn parked_request_waits_alone_only_for_its_first_failure_after_a_success() {
    let parked = |cause| {
        let mut queue = TestQueue::new(cause);
        queue.policy.is_parked = true;
        queue.in_flight = 1;
        queue
    };
    let mut queue = parked(RetryCause::Unavailable);
    let mut failures = RequestFailures::default();
    assert_eq!(queue.fail_again(&mut failures).waits, Request);
    assert_eq!(queue.fail().waits, Queue);
    queue.succeed();
    assert_eq!(queue.fail_again(&mut failures).waits, Queue);

    assert_eq!(parked(RetryCause::Throttled).fail().waits, Queue);
}

#[test]
fn data_is_suspected_after_two_failures_or_four_requested_delays() {
    for (after, expected) in [(None, 2), (Some(SECOND), 4)] {
        let mut queue = TestQueue::unavailable();
        queue.failure.after = after;
        let mut failures = RequestFailures::default();
        let suspected_at = (1..10).find(|_| {
            let earlier = queue.start();
            queue.now += FAILING_MIN;
            queue.fail_again(&mut failures);
            assert_eq!(failures.record_success(earlier), None);
            let later = queue.start();
            queue.succeed();
            failures.record_success(later) == Some(true)
        });
        assert_eq!(suspected_at, Some(expected));
        assert_eq!(failures.retry_at(), after.map(|after| queue.now + after));
    }
}

#[test]
fn brief_or_backend_wide_failures_do_not_implicate_the_data() {
    let mut failure = TestQueue::unavailable().failure;
    assert!(!is_suspicious(&failure, consecutive(9, SECOND)));
    failure.cause = RetryCause::Forbidden;
    assert!(is_suspicious(&failure, consecutive(2, Duration::ZERO)));
    failure.scope = FailureScope::Backend;
    assert!(!is_suspicious(&failure, consecutive(9, BACKOFF)));
}

#[test]
fn operator_who_resumes_delivery_starts_a_new_outage() {
    let mut queue = TestQueue::new(RetryCause::Unready);
    queue.fail();
    queue.back_off();
    queue.now += BACKOFF;
    queue.policy.resumed();
    assert_eq!(
        queue.policy.outage(queue.now),
        consecutive(1, Duration::ZERO)
    );
}

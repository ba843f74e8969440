//! `stage.limit`: drops lines above a rate, or applies backpressure.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use engine::batch::{Refusal, RefusalKind};
use parking_lot::Mutex;
use support::{ArgumentError, bucket::TokenBucket};
use tokio::time::{Instant, sleep};

use super::{
    line::PipelineLine,
    stage::{DropReason, DropsByLabel, PipelinePass, PipelineStage, StageBuilder},
};

/// Lower bound of `max_distinct_labels`. Matches Alloy.
const LABELS_MIN: usize = 10_000;

/// How long a sender waits before it is told to retry. Shorter than typical client timeouts.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);

/// The same for the combined lines of several files, some of which may bypass this component.
pub(super) const COMBINED_WAIT_MAX: Duration = Duration::from_millis(100);

/// Maximum retry delay, because the rate can be arbitrarily low.
const RETRY_MAX: Duration = Duration::from_secs(86_400);

/// Limits the rate of lines by dropping them or applying backpressure.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LimitStage {
    /// Maximum burst size in lines.
    #[attr]
    burst: u64,
    /// Label whose values each get a separate rate limit. Requires `drop`.
    #[attr(default)]
    by_label_name: String,
    /// Whether to drop lines above the rate. If `false`, senders wait instead: each batch passes
    /// whole once the rate allows for all earlier lines.
    #[attr(default = false)]
    drop: bool,
    /// Number of label values to track. The minimum is 10000.
    #[attr(default = 0)]
    max_distinct_labels: u64,
    /// Maximum rate in lines per second.
    #[attr]
    rate: f64,
}

impl LimitStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.rate <= 0.0 || !self.rate.is_finite() {
            return Err(ArgumentError::new("rate", "must be greater than 0"));
        }
        if self.burst == 0 {
            return Err(ArgumentError::new("burst", "must be greater than 0"));
        }
        if !self.by_label_name.is_empty() && !self.drop {
            return Err(ArgumentError::new(
                "drop",
                "must be true when by_label_name is set",
            ));
        }
        Ok(())
    }

    pub(super) fn build(&self, builder: &mut StageBuilder) -> Box<dyn PipelineStage> {
        #[expect(clippy::cast_precision_loss, reason = "a number of lines")]
        let burst = self.burst as f64;
        if !self.drop {
            let limit = Arc::new(BlockingLimit::new(self.rate, burst));
            builder.blocking_limits.push(limit.clone());
            return Box::new(limit);
        }
        let labels = usize::try_from(self.max_distinct_labels).unwrap_or(usize::MAX);
        let label = Some(&self.by_label_name).filter(|name| !name.is_empty());
        Box::new(DroppingLimit {
            lines_per_second: self.rate,
            burst,
            label: label.map(|name| (name.clone(), Arc::new(builder.drops.by_label(name)))),
            labels_max: labels.max(LABELS_MIN),
            buckets: Mutex::default(),
            reason: builder.drops.for_reason("ratelimit_drop_stage"),
        })
    }
}

// === Dropping ===

/// A rate limit that drops lines.
struct DroppingLimit {
    lines_per_second: f64,
    burst: f64,
    /// The label to limit by, and its drop counters.
    label: Option<(String, Arc<DropsByLabel>)>,
    labels_max: usize,
    buckets: Mutex<HashMap<String, TokenBucket>>,
    reason: DropReason,
}

impl DroppingLimit {
    fn allows(&self, value: &str) -> bool {
        let mut buckets = self.buckets.lock();
        if buckets.len() >= self.labels_max && !buckets.contains_key(value) {
            for (value, _) in buckets.drain() {
                if let Some((_, dropped)) = &self.label {
                    dropped.forget(&value);
                }
            }
        }
        let bucket = buckets.entry(value.to_owned());
        let full = || TokenBucket::new(self.lines_per_second, self.burst);
        bucket.or_insert_with(full).take()
    }
}

impl PipelineStage for DroppingLimit {
    fn run(&self, mut lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let before = lines.len();
        let mut values: BTreeMap<String, u64> = BTreeMap::new();
        let mut is_allowed = |line: &PipelineLine| match &self.label {
            None => self.allows(""),
            Some((name, _)) => line.labels.get(name).is_none_or(|value| {
                let allows = self.allows(value);
                if !allows {
                    *values.entry(value.to_owned()).or_default() += 1;
                }
                allows
            }),
        };
        for line in lines.extract_if(.., |line| !is_allowed(line)) {
            pass.record_dropped_tenant(&line);
        }
        pass.dropped(Some(&self.reason), before - lines.len());
        if let Some((_, dropped)) = self.label.as_ref().filter(|_| !values.is_empty()) {
            let dropped = dropped.clone();
            pass.effects.then(move || {
                let values = values.iter();
                values.for_each(|(value, lines)| dropped.count(value, *lines));
            });
        }
        lines
    }
}

// === Backpressure ===

/// A rate limit that delays senders.
#[derive(Debug)]
pub(super) struct BlockingLimit {
    lines_per_second: f64,
    /// A negative balance counts lines that passed ahead of the rate.
    bucket: Mutex<TokenBucket>,
}

impl BlockingLimit {
    fn new(lines_per_second: f64, burst: f64) -> Self {
        Self {
            lines_per_second,
            bucket: Mutex::new(TokenBucket::new(lines_per_second, burst)),
        }
    }

    /// Waits until the rate allows for all lines that have passed.
    ///
    /// # Errors
    /// Fails if the wait would exceed `wait_max`.
    pub(super) async fn open(&self, wait_max: Duration) -> Result<(), Refusal> {
        let deadline = Instant::now() + wait_max;
        loop {
            let missing = 1.0 - self.bucket.lock().refill(Instant::now());
            if missing <= 0.0 {
                return Ok(());
            }
            let wait = Duration::try_from_secs_f64(missing / self.lines_per_second);
            let wait = wait.unwrap_or(RETRY_MAX).min(RETRY_MAX);
            if Instant::now() + wait > deadline {
                return Err(Refusal {
                    kind: RefusalKind::Throttled { retry_after: wait },
                    reason: "rate_limited",
                    cause: None,
                    message: "stage.limit rate exceeded".into(),
                });
            }
            sleep(wait.max(Duration::from_millis(1))).await;
        }
    }

    /// Charges `lines` against the limit.
    pub(super) fn pass(&self, lines: usize) {
        #[expect(clippy::cast_precision_loss, reason = "a number of lines")]
        self.bucket.lock().charge(lines as f64);
    }
}

impl PipelineStage for Arc<BlockingLimit> {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let limit = self.clone();
        let passed = lines.len();
        pass.effects.then(move || limit.pass(passed));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn senders_are_throttled_to_the_rate() {
        let limit = BlockingLimit::new(10.0, 5.0);

        let began = Instant::now();
        let mut passed = 0;
        while began.elapsed() < Duration::from_secs(60) {
            limit.open(WAIT_MAX).await.unwrap();
            limit.pass(20);
            passed += 20;
        }
        assert!((600..=640).contains(&passed), "{passed}");

        limit.open(COMBINED_WAIT_MAX).await.unwrap_err();
        limit.pass(1000);
        let refusal = limit.open(WAIT_MAX).await.unwrap_err();
        let RefusalKind::Throttled { retry_after } = refusal.kind else {
            panic!("{refusal:?}");
        };
        assert!(
            (100..110).contains(&retry_after.as_secs()),
            "{retry_after:?}"
        );
        sleep(retry_after).await;
        limit.open(WAIT_MAX).await.unwrap();

        let limit = BlockingLimit::new(1e-18, 1.0);
        limit.pass(1);
        let refusal = limit.open(WAIT_MAX).await.unwrap_err();
        let retry_after = RETRY_MAX;
        assert_eq!(refusal.kind, RefusalKind::Throttled { retry_after });
    }
}

//! The `adaptive` block, and the keys that it derives from spans.

use std::sync::Arc;

use engine::graph::ComponentError;
use hashbrown::HashMap;
use otelcol_shared::statements::{join_errors, locate_errors, pattern, report_failures};
use ottl::{EvalError, SpanEvaluator, SpanExpressions};
use support::rate_limited_log::RateLimitedLog;
use syntax::decode::Invalid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::super::span_fields::SpanFields;
use crate::processor::threshold::RejectionThreshold;

/// The first value of every key.
const SERVICE_NAME: &str = r#"resource.attributes["service.name"]"#;

const LABEL_SEPARATOR: &str = ", ";

/// Longer values are truncated for display. The hash covers them in full.
const LABEL_BYTES_MAX: usize = 128;

/// The number of labels at which a [`LabelCache`] is emptied.
const CACHED_LABELS_MAX: usize = 512;

/// Keeps all traces of rare keys and samples frequent keys, so that each tenant stays within a
/// budget. This block is specific to Corten.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct AdaptiveBlock {
    /// Spans per second to keep for each tenant, in the whole cluster. The tenant limit
    /// `sampled_spans_per_second` overrides it.
    #[attr]
    spans_per_second: u64,
    /// OpenTelemetry Transformation Language (OTTL) values that together form a trace's key. They
    /// are read from the root span, or else from the earliest span. The default is
    /// `resource.attributes["service.name"]` and `span.name`. The service name is always part of the
    /// key, because the budget is divided among services first.
    #[attr]
    keys: Option<Vec<String>>,
    /// Maximum number of keys for each tenant. One service can take 90% of those that the others
    /// leave. Its further keys are sampled together as one key.
    #[attr(default = 2000)]
    max_keys: u32,
}

impl AdaptiveBlock {
    fn check(&self) -> Result<(), Invalid> {
        if self.spans_per_second == 0 {
            return Err(("spans_per_second", "must be greater than 0").into());
        }
        if self.max_keys == 0 {
            return Err(("max_keys", "must be greater than 0").into());
        }

        let sources = self.key_sources();
        SpanExpressions::new(&sources, pattern)
            .map(drop)
            .map_err(|errors| locate_errors(&errors, &[("keys", &sources)]))
    }

    fn key_sources(&self) -> Vec<String> {
        let defaults = [SERVICE_NAME, "span.name"];
        self.keys
            .clone()
            .unwrap_or_else(|| defaults.map(String::from).into())
    }

    pub(crate) fn build(&self, name: &str) -> Result<AdaptivePolicy, ComponentError> {
        let mut sources = self.key_sources();
        sources.retain(|source| source != SERVICE_NAME);
        sources.insert(0, SERVICE_NAME.to_owned());
        Ok(AdaptivePolicy {
            name: name.to_owned(),
            fingerprint: xxh3_64(format!("{name}\0{}", sources.join("\0")).as_bytes()),
            spans_per_second: self.spans_per_second,
            max_keys: self.max_keys as usize,
            expressions: SpanExpressions::new(&sources, pattern)
                .map_err(|errors| join_errors(&errors))?,
            failures: RateLimitedLog::default(),
        })
    }
}

/// The settings of an adaptive policy, which all tenants share.
#[derive(Debug)]
pub(crate) struct AdaptivePolicy {
    pub(crate) name: String,
    /// Identifies the policy's stored rates. It also seeds key hashes, so that policies share none.
    pub(super) fingerprint: u64,
    pub(super) spans_per_second: u64,
    pub(super) max_keys: usize,
    expressions: SpanExpressions,
    failures: RateLimitedLog,
}

/// A trace's key in one adaptive policy.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SamplingKey {
    pub(super) hash: u64,
    /// The hash of the service name alone.
    pub(super) service: u64,
    /// The values, for the web UI.
    pub(super) label: Arc<str>,
    /// Set just before the decision, unless the trace is outside the policy's budget.
    pub(in crate::processor) threshold: Option<RejectionThreshold>,
}

impl SamplingKey {
    /// The start of the label, up to the value that follows the service name.
    pub(super) fn service_prefix(&self) -> &str {
        self.label
            .split_inclusive(LABEL_SEPARATOR)
            .next()
            .unwrap_or_default()
    }
}

/// The labels of recent keys, which all traces with the same key share.
#[derive(Debug, Default)]
pub(crate) struct LabelCache {
    by_hash: HashMap<u64, Arc<str>>,
    buffer: String,
}

impl LabelCache {
    /// Returns a shared copy of the label in the buffer.
    fn intern_buffer(&mut self, hash: u64) -> Arc<str> {
        if self.by_hash.len() >= CACHED_LABELS_MAX {
            self.by_hash.clear();
        }
        self.by_hash
            .entry(hash)
            .or_insert_with(|| Arc::from(self.buffer.as_str()))
            .clone()
    }
}

impl AdaptivePolicy {
    pub(in super::super) fn evaluate_key<'a>(
        &'a self,
        fields: &SpanFields<'a>,
        evaluator: &mut SpanEvaluator<'a>,
        labels: &mut LabelCache,
    ) -> SamplingKey {
        let mut report = |source: &str, error: &EvalError| {
            report_failures(&self.failures, &self.name, source, error);
        };

        let label = &mut labels.buffer;
        label.clear();

        let mut hash = self.fingerprint;
        let mut service = None;
        let mut separator = "";
        evaluator.visit_strings(
            &self.expressions,
            fields.span,
            fields.name(),
            &mut report,
            |value| {
                hash = xxh3_64_with_seed(value.as_bytes(), hash);
                service.get_or_insert(hash);

                label.push_str(separator);
                separator = LABEL_SEPARATOR;
                let mut length = value.len().min(LABEL_BYTES_MAX.saturating_sub(label.len()));
                while !value.is_char_boundary(length) {
                    length -= 1;
                }
                label.push_str(&value[..length]);
            },
        );
        SamplingKey {
            hash,
            service: service.unwrap_or(hash),
            label: labels.intern_buffer(hash),
            threshold: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_shared_and_their_number_is_bounded() {
        let mut labels = LabelCache::default();
        assert!(Arc::ptr_eq(
            &labels.intern_buffer(0),
            &labels.intern_buffer(0)
        ));

        for hash in 1..2000_u64 {
            labels.buffer = hash.to_string();
            assert_eq!(labels.intern_buffer(hash).parse::<u64>(), Ok(hash));
            assert!(labels.by_hash.len() <= CACHED_LABELS_MAX);
        }
    }
}

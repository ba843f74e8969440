//! Redacts secrets such as keys, tokens and passwords in log lines, using Gitleaks rules.
//!
//! The line, its structured metadata and its label values are scanned. Secrets that match no rule are
//! not redacted, so this does not replace keeping secrets out of logs. To allow false positives,
//! use `gitleaks_config`. The metric `loki_secretfilter_secrets_redacted_by_category_total` shows
//! which rule matched.
//!
//! ```alloy
//! loki.secretfilter "default" {
//!     forward_to  = [loki.write.default.receiver]
//!     redact_with = "<$SECRET_NAME:$SECRET_HASH>"
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod detector;
mod file;
mod occurrences;
mod rules;

use std::{cmp::Reverse, iter, sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use detector::{SecretDetector, SecretFinding};
use engine::{
    batch::{
        Batch, CommitEffects, Consumer, Labels, LokiEntry, LokiPayload, LokiStream, Payload,
        Refusal, offload,
    },
    graph::{
        ComponentContext, ComponentError, ComponentPort, ErrorContext, Processor,
        ProcessorComponent,
    },
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};
use sha1::{Digest, Sha1};
use support::{ArgumentError, component_metrics::counter};
use tokio::time::Instant;

use super::{LogsReceiver, ReceiverExports, fanout};

/// Default percentage of a secret to redact.
const REDACT_PERCENT: u64 = 80;

/// Arguments of `loki.secretfilter`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Whether to drop entries that exceed `processing_timeout`. Otherwise they are forwarded and
    /// may still contain secrets.
    #[attr(default = false)]
    drop_on_timeout: bool,
    /// Path of a Gitleaks configuration file that replaces or extends the built-in rules.
    #[attr(file, default)]
    gitleaks_config: String,
    /// Whether to add the label `secretfilter="timed-out"` to entries that are forwarded after
    /// exceeding `processing_timeout`.
    #[attr(default = false)]
    label_timed_out: bool,
    /// A log label whose value is used as the `origin` label of the redaction metrics.
    #[attr(default)]
    origin_label: String,
    /// Maximum time to scan one entry. `"0s"` means no limit.
    #[attr(default = "0s")]
    processing_timeout: Duration,
    /// Fraction of entries to scan, from 0 to 1. The rest are forwarded unchanged.
    #[attr(default = 1.0)]
    rate: f64,
    /// Percentage of each secret to redact, counted from its end. 100 redacts the whole secret.
    /// Ignored if `redact_with` is set.
    #[attr(default = 80)]
    redact_percent: u64,
    /// Replacement text for secrets. `$SECRET_NAME` expands to the matching rule, and
    /// `$SECRET_HASH` to a hash of the secret.
    #[attr(default)]
    redact_with: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if (0.0..=1.0).contains(&self.rate) {
            Ok(())
        } else {
            Err(ArgumentError::new("rate", "must be between 0 and 1"))
        }
    }
}

/// The `loki.secretfilter` component.
pub type Component = ProcessorComponent<SecretRedactor>;

/// Runs the filter, on a blocking thread for large batches.
pub struct SecretRedactor {
    filter: Arc<SecretFilter>,
}

impl Processor for SecretRedactor {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    const DROP_REASON: &'static str = "processing_timeout";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let rules = match arguments.gitleaks_config.as_str() {
            "" => rules::built_in(),
            path => file::read_rules(path).context("gitleaks_config")?,
        };

        let metric = |name, help| counter(ctx, name, help);
        let filter = SecretFilter {
            detector: SecretDetector::new(rules)?,
            redacted: metric(
                "loki_secretfilter_secrets_redacted",
                "Total number of secrets redacted",
            ),
            by_category: ctx.services().metrics().family(
                "loki_secretfilter_secrets_redacted_by_category",
                "Total number of secrets redacted, by rule and origin",
            ),
            component_id: ctx.id().to_string(),
            bypassed: metric(
                "loki_secretfilter_entries_bypassed",
                "Total number of log entries forwarded without scanning because of the \
                 sampling rate",
            ),
            timed_out: metric(
                "loki_secretfilter_lines_timed_out",
                "Total number of log entries that exceeded processing_timeout",
            ),
            dropped: metric(
                "loki_secretfilter_lines_dropped",
                "Total number of log entries dropped for exceeding processing_timeout",
            ),
            arguments,
        };
        Ok(Self {
            filter: Arc::new(filter),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> ReceiverExports {
        ReceiverExports {
            receiver: LogsReceiver(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let loki = batch.payload.loki()?.clone();
        let lines = loki.streams().iter().flat_map(|stream| &stream.entries);
        let bytes = lines
            .map(|entry| {
                let metadata = entry.metadata.iter().map(|(_, value)| value.len());
                entry.line.len() + metadata.sum::<usize>()
            })
            .sum();
        let filter = self.filter.clone();
        let filtered = offload(bytes, move || filter.apply(&loki)).await;
        let (filtered, counted) = filtered.map_err(|error| {
            Refusal::unavailable("stopping", format!("failed to scan for secrets: {error}"))
        })?;
        effects.merge(counted);
        batch.payload = Payload::Loki(filtered);
        Ok(())
    }
}

/// The detector, its settings and its metrics.
struct SecretFilter {
    arguments: Arguments,
    detector: SecretDetector,
    redacted: Counter,
    by_category: Family<RedactionLabels, Counter>,
    component_id: String,
    bypassed: Counter,
    timed_out: Counter,
    dropped: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RedactionLabels {
    component_id: String,
    rule: String,
    origin: String,
}

impl SecretFilter {
    fn apply(&self, loki: &LokiPayload) -> (LokiPayload, CommitEffects) {
        let mut effects = CommitEffects::default();
        let mut streams = Vec::with_capacity(loki.streams().len());
        for stream in loki.streams() {
            let (labels, findings) = self.labels(&stream.labels);
            let origin = labels.get(&self.arguments.origin_label).unwrap_or_default();
            self.count(findings, origin, &mut effects);
            let mut late = Vec::new();
            let mut entries = Vec::with_capacity(stream.entries.len());
            for entry in &stream.entries {
                let (entry, is_late) = self.line(entry, origin, &mut effects);
                if is_late && self.arguments.drop_on_timeout {
                    effects.add(&self.dropped, 1);
                } else if is_late && self.arguments.label_timed_out {
                    late.push(entry);
                } else {
                    entries.push(entry);
                }
            }

            if !late.is_empty() {
                let mut labels = labels.clone();
                labels.set("secretfilter", "timed-out");
                let entries = late;
                streams.push(LokiStream { labels, entries });
            }
            if !entries.is_empty() {
                streams.push(LokiStream { labels, entries });
            }
        }
        (LokiPayload::new(streams), effects)
    }

    /// Returns the redacted labels and their secrets. Label names are not scanned, because a false
    /// positive would change the identity of a stream.
    fn labels(&self, labels: &Labels) -> (Labels, Vec<SecretFinding>) {
        let mut redacted = labels.clone();
        if self.arguments.rate == 0.0 {
            return (redacted, Vec::new());
        }
        // Internal labels, such as that of the tenant, are not sent as labels.
        let public = || labels.iter().filter(|(name, _)| !name.starts_with("__"));
        let text: String = public().flat_map(|(_, value)| [value, "\n"]).collect();
        let (findings, _) = self.detector.find(&text, None);
        if !findings.is_empty() {
            let mut values: Vec<String> = public().map(|(_, value)| value.to_owned()).collect();
            occurrences::redact_secrets(&mut values, &findings, |finding| self.mark(finding));
            for ((name, _), value) in public().zip(values) {
                redacted.set(name, value);
            }
        }
        (redacted, findings)
    }

    /// Returns the redacted entry and whether the scan timed out.
    fn line(
        &self,
        entry: &LokiEntry,
        origin: &str,
        effects: &mut CommitEffects,
    ) -> (LokiEntry, bool) {
        let arguments = &self.arguments;
        if arguments.rate < 1.0 && rand::random::<f64>() >= arguments.rate {
            effects.add(&self.bypassed, 1);
            return (entry.clone(), false);
        }
        let limit = arguments.processing_timeout;
        let deadline = (!limit.is_zero()).then(|| Instant::now() + limit);
        let (mut findings, mut is_late) = self.detector.find(&entry.line, deadline);
        if !entry.metadata.is_empty() {
            // Generic rules recognise a secret by its name, so the pairs are scanned as logfmt.
            let pairs = entry.metadata.iter();
            let text: String = pairs
                .flat_map(|(name, value)| [name.as_str(), "=\"", value.as_str(), "\"\n"])
                .collect();
            let (more, is_also_late) = self.detector.find(&text, deadline);
            findings.extend(more);
            findings.sort_by_key(|finding| Reverse(finding.secret.len()));
            is_late |= is_also_late;
        }
        effects.add(&self.timed_out, u64::from(is_late));

        let mut entry = entry.clone();
        let values = entry.metadata.iter_mut().map(|(_, value)| value);
        let texts = iter::once(&mut entry.line).chain(values);
        occurrences::redact_secrets(texts, &findings, |finding| self.mark(finding));
        self.count(findings, origin, effects);
        (entry, is_late)
    }

    fn count(&self, findings: Vec<SecretFinding>, origin: &str, effects: &mut CommitEffects) {
        for finding in findings {
            let category = RedactionLabels {
                component_id: self.component_id.clone(),
                rule: finding.rule,
                origin: origin.to_owned(),
            };
            effects.add(&self.redacted, 1);
            effects.add(&self.by_category.get_or_create(&category), 1);
        }
    }

    /// Returns the replacement for a secret.
    fn mark(&self, SecretFinding { rule, secret }: &SecretFinding) -> String {
        if !self.arguments.redact_with.is_empty() {
            let digest = Sha1::digest(secret.as_bytes());
            let digest = HEXLOWER.encode(&digest);
            let with = self.arguments.redact_with.replace("$SECRET_NAME", rule);
            return with.replace("$SECRET_HASH", &digest);
        }
        let percent = match self.arguments.redact_percent {
            percent @ 1..=100 => percent,
            _ => REDACT_PERCENT,
        };
        if percent == 100 {
            return "REDACTED".to_owned();
        }
        let shown = secret.len() * usize::try_from(100 - percent).unwrap_or_default();
        let shown = secret.floor_char_boundary((shown + 50) / 100);
        format!("{}...", &secret[..shown])
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
    use support::testing::decode;

    use super::*;

    /// A fake AWS access key, assembled at run time so that secret scanners ignore this file.
    fn fake_key() -> String {
        format!("AKIA{}", "Z7QWERTY2B3C4D5F")
    }

    fn build_redactor(arguments: &str) -> SecretRedactor {
        let arguments = decode::<Arguments>(&format!("forward_to = []\n{arguments}")).unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("loki.secretfilter.x", services);
        SecretRedactor::new(arguments, &ctx).unwrap()
    }

    fn filter_line(arguments: &str, line: &str) -> Vec<(String, String)> {
        let component = build_redactor(arguments);
        let entry = LokiEntry {
            line: line.to_owned(),
            ..LokiEntry::default()
        };
        let stream = LokiStream {
            labels: [("job", "a")].into_iter().collect(),
            entries: vec![entry],
        };
        let (loki, _) = component.filter.apply(&LokiPayload::new(vec![stream]));
        let streams = loki.streams().iter();
        let lines = streams.flat_map(|stream| {
            let labels = stream.labels.to_string();
            let entries = stream.entries.iter();
            entries.map(move |entry| (labels.clone(), entry.line.clone()))
        });
        lines.collect()
    }

    #[tokio::test]
    async fn redacts_as_configured() {
        let line = format!("user {} logs in", fake_key());
        let only = |arguments: &str| {
            let [(_, line)] = &filter_line(arguments, &line)[..] else {
                panic!("expected exactly one line");
            };
            line.clone()
        };
        assert_eq!(only(""), "user AKIA... logs in");
        assert_eq!(only("redact_percent = 100"), "user REDACTED logs in");
        assert_eq!(only("rate = 0"), line);
        let named = only("redact_with = \"<$SECRET_NAME:$SECRET_HASH>\"");
        assert!(named.starts_with("user <aws-access-token:"), "{named}");
        assert_eq!(named.len(), "user <aws-access-token:> logs in".len() + 40);
    }

    #[tokio::test]
    async fn timed_out_entries_are_labelled_or_dropped() {
        let line = format!("user {}", fake_key());
        let slow =
            |more: &str| filter_line(&format!("processing_timeout = \"1ns\"\n{more}"), &line);
        assert_eq!(slow("")[0].0, "{job=\"a\"}");
        let marked = slow("label_timed_out = true");
        assert_eq!(marked[0].0, "{job=\"a\", secretfilter=\"timed-out\"}");
        assert!(slow("drop_on_timeout = true").is_empty());
    }

    #[tokio::test]
    async fn metadata_and_labels_are_redacted() {
        let stream = |key: &str, password: &str| {
            let metadata = [
                ("pod", "auth-7d9c5b6f4-x2x9k"),
                ("id", key),
                ("api_key", password),
            ];
            let entry = LokiEntry {
                line: "login".to_owned(),
                metadata: metadata
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into(),
                ..LokiEntry::default()
            };
            LokiStream {
                labels: [("job", "a"), ("user", key)].into_iter().collect(),
                entries: vec![entry],
            }
        };

        let component = build_redactor("redact_percent = 100");
        let payload = LokiPayload::new(vec![stream(&fake_key(), "Zq7xW4pL9vB2nM8kT5")]);
        let (filtered, _) = component.filter.apply(&payload);

        let expected = stream("REDACTED", "REDACTED");
        assert_eq!(filtered.streams()[0].labels, expected.labels);
        assert_eq!(filtered.streams()[0].entries, expected.entries);
    }
}

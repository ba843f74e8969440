//! Validates scraped series against the configured limits.

use protos::prometheus::{LabelSet, NAME, coarser, count_buckets, schema_of};
use support::scrape::memory::TargetMemoryError;

use super::protocol::HeaderError;

/// Maximum length of a name or value in an error message.
const SHOWN_BYTES: usize = 50;

/// Validation scheme for metric and label names.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameValidation {
    /// ASCII letters, digits and underscores, and colons in metric names.
    #[keyword("legacy")]
    Legacy,
    /// Any UTF-8 string.
    #[keyword("utf8")]
    Utf8,
}

/// The reason a scrape failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScrapeError {
    /// The error message.
    pub(super) message: String,
    /// The limit that was exceeded, if any.
    pub(super) exceeded: Option<ExceededLimit>,
}

/// The kind of limit that was exceeded, which selects the counter to increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExceededLimit {
    Body,
    Samples,
    Labels,
    Buckets,
}

impl ScrapeError {
    /// Creates the error for an exceeded limit.
    pub(super) fn over(exceeded: ExceededLimit, message: String) -> Self {
        Self {
            message,
            exceeded: Some(exceeded),
        }
    }
}

impl From<TargetMemoryError> for ScrapeError {
    fn from(error: TargetMemoryError) -> Self {
        Self::over(ExceededLimit::Body, error.to_string())
    }
}

impl From<HeaderError> for ScrapeError {
    fn from(error: HeaderError) -> Self {
        error.to_string().into()
    }
}

impl From<String> for ScrapeError {
    fn from(message: String) -> Self {
        Self {
            message,
            exceeded: None,
        }
    }
}

/// Scrape limits. 0 means no limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScrapeLimits {
    pub(super) samples: u64,
    pub(super) labels: u64,
    pub(super) name_bytes: u64,
    pub(super) value_bytes: u64,
    pub(super) validation: NameValidation,
    /// Maximum number of buckets in a native histogram.
    pub(super) buckets: u64,
    /// Maximum native histogram schema. Finer histograms have their resolution reduced.
    pub(super) schema: i32,
}

/// The finest native histogram schema.
pub(super) const SCHEMA_MAX: i32 = 8;

/// The coarsest native histogram schema.
const SCHEMA_MIN: i32 = -4;

/// Returns the finest schema whose buckets grow by at least `factor`, as Prometheus computes it.
pub(super) fn schema_for(factor: f64) -> i32 {
    if factor <= 1.0 {
        return SCHEMA_MAX;
    }
    let schema = (-factor.log2().log2()).floor();
    schema.clamp(f64::from(SCHEMA_MIN), f64::from(SCHEMA_MAX)) as i32
}

impl ScrapeLimits {
    /// Reduces the resolution of a native histogram to fit the limits. Returns `None` if it already
    /// fits.
    ///
    /// # Errors
    /// Fails the scrape if it has too many buckets even at the lowest resolution.
    pub(super) fn fit(&self, histogram: &[u8]) -> Result<Option<Vec<u8>>, ScrapeError> {
        let mut fit = coarser(histogram, self.schema);
        loop {
            let histogram = fit.as_deref().unwrap_or(histogram);
            let buckets = count_buckets(histogram) as u64;
            if self.buckets == 0 || buckets <= self.buckets {
                return Ok(fit);
            }
            let Some(next) = coarser(histogram, schema_of(histogram) - 1) else {
                let limit = self.buckets;
                return Err(ScrapeError::over(
                    ExceededLimit::Buckets,
                    format!(
                        "a histogram has {buckets} buckets and native_histogram_bucket_limit is {limit}"
                    ),
                ));
            };
            fit = Some(next);
        }
    }

    /// Whether both have the same label limits and validation scheme.
    pub(super) fn bound_labels_as(&self, other: &Self) -> bool {
        let of = |limits: &Self| {
            let sizes = [limits.labels, limits.name_bytes, limits.value_bytes];
            (sizes, limits.validation)
        };
        of(self) == of(other)
    }

    /// Checks the labels of a series.
    ///
    /// # Errors
    /// Fails the scrape with the first limit that is exceeded.
    pub(super) fn check(&self, set: &LabelSet) -> Result<(), ScrapeError> {
        self.check_labels(set)
            .map_err(|message| ScrapeError::over(ExceededLimit::Labels, message))
    }

    fn check_labels(&self, set: &LabelSet) -> Result<(), String> {
        let metric = truncate_text(set.get(NAME));
        if metric.is_empty() {
            return Err("a series has no name".to_owned());
        }

        let over = |value: usize, limit: u64| limit > 0 && value as u64 > limit;
        if over(set.len(), self.labels) {
            let limit = self.labels;
            return Err(format!(
                "{metric} has {} labels and label_limit is {limit}",
                set.len()
            ));
        }

        for (name, value) in set.iter() {
            if self.validation == NameValidation::Legacy && !is_legacy(name, value) {
                return Err(format!(
                    "{metric} has a name that needs metric_name_validation_scheme = \"utf8\": {:?}",
                    truncate_text(if name == NAME { value } else { name })
                ));
            }
            if over(name.len(), self.name_bytes) {
                return Err(format!(
                    "{metric} has a label name of {} bytes and label_name_length_limit is {}: {:?}",
                    name.len(),
                    self.name_bytes,
                    truncate_text(name)
                ));
            }
            if over(value.len(), self.value_bytes) {
                return Err(format!(
                    "{metric} has a value of {} bytes and label_value_length_limit is {}: {:?}",
                    value.len(),
                    self.value_bytes,
                    truncate_text(name)
                ));
            }
        }
        Ok(())
    }
}

/// Whether a label name, or the metric name in `__name__`, uses only the legacy character set.
fn is_legacy(name: &str, value: &str) -> bool {
    let of = |text: &str, colon: bool| {
        let is_letter =
            |byte: u8| byte.is_ascii_alphabetic() || byte == b'_' || (colon && byte == b':');
        let mut bytes = text.bytes();
        bytes.next().is_some_and(is_letter)
            && bytes.all(|byte| is_letter(byte) || byte.is_ascii_digit())
    };
    match name {
        NAME => of(value, true),
        name => of(name, false),
    }
}

fn truncate_text(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_exceeded_limit() {
        let none = ScrapeLimits {
            samples: 0,
            labels: 0,
            name_bytes: 0,
            value_bytes: 0,
            validation: NameValidation::Utf8,
            buckets: 0,
            schema: SCHEMA_MAX,
        };
        let set = |name: &str, label: &str| -> LabelSet {
            [(NAME, name), (label, "value")].into_iter().collect()
        };
        let legacy = ScrapeLimits {
            validation: NameValidation::Legacy,
            ..none
        };
        assert_eq!(none.check(&set("a.b", "c d")), Ok(()));
        assert_eq!(legacy.check(&set("a:b", "c_1")), Ok(()));

        let table = [
            (legacy, set("a.b", "c"), "\"a.b\""),
            (legacy, set("a", "c:d"), "\"c:d\""),
            (legacy, set("a", "1c"), "\"1c\""),
            (none, set("", "c"), "no name"),
            (
                ScrapeLimits { labels: 1, ..none },
                set("a", "c"),
                "label_limit is 1",
            ),
            (
                ScrapeLimits {
                    name_bytes: 8,
                    ..none
                },
                set("a", "long_name"),
                "label_name_length_limit is 8",
            ),
            (
                ScrapeLimits {
                    value_bytes: 4,
                    ..none
                },
                set("a", "c"),
                "label_value_length_limit is 4",
            ),
        ];
        for (limits, set, expected) in table {
            let failure = limits.check(&set).unwrap_err();
            assert!(failure.message.contains(expected), "{failure:?}");
            assert_eq!(failure.exceeded, Some(ExceededLimit::Labels));
        }
    }

    /// Expected values are those of Prometheus's `pickSchema`.
    #[test]
    fn bucket_factor_selects_schema() {
        for (factor, expected) in [
            (0.0, 8),
            (1.0, 8),
            (1.00271, 8),
            (1.0055, 6),
            (1.1, 2),
            (2.0, 0),
            (4.0, -1),
            (65536.0, -4),
            (1e9, -4),
        ] {
            assert_eq!(schema_for(factor), expected, "{factor}");
        }
    }
}

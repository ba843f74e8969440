//! The `clustering` block of `prometheus.receive_http`.

use support::ArgumentError;

/// The labels that identify a target, also among the targets of several Kubernetes clusters.
const TARGET_LABELS: [&str; 3] = ["cluster", "instance", "job"];

/// The labels that differ between the series of one histogram or summary.
const HISTOGRAM_LABELS: [&str; 3] = ["__name__", "le", "quantile"];

/// The longest list, in bytes. Every node gossips it.
const SERIES_BY_BYTES_MAX: usize = 512;

/// How series are distributed across the cluster.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct ClusteringBlock {
    /// Whether to forward series to the node that owns them. Has no effect without a cluster.
    #[attr]
    pub(super) enabled: bool,
    /// The labels that make up the routing key, together with the tenant. The default is
    /// `["cluster", "job", "instance"]`, or `[]` with `--cluster.balance-interval=0`. With `[]`, each
    /// series has its own key, so every request reaches every node. If the list has `instance`, the
    /// same applies to series without that label. Do not list the replica label of an HA pair.
    #[attr]
    series_by: Option<Vec<String>>,
}

impl ClusteringBlock {
    /// The settings without the block.
    pub(super) const OMITTED: Self = Self {
        enabled: true,
        series_by: None,
    };

    fn check(&self) -> Result<(), ArgumentError> {
        let labels = self.series_by.as_deref().unwrap_or_default();
        let invalid = |why: String| Err(ArgumentError::new("series_by", why));
        if let Some(label) = labels.iter().find(|it| HISTOGRAM_LABELS.contains(&&***it)) {
            return invalid(format!(
                "must not contain {label:?}, because the series of a histogram or summary must \
                 stay on one node"
            ));
        }
        if labels.iter().any(String::is_empty) {
            return invalid("must not contain an empty label name".to_owned());
        }
        match labels.iter().map(String::len).sum() {
            0..=SERIES_BY_BYTES_MAX => Ok(()),
            bytes => invalid(format!(
                "has {bytes} bytes of label names; the maximum is {SERIES_BY_BYTES_MAX}"
            )),
        }
    }

    /// The labels of the routing key, sorted so that their order in the configuration changes no
    /// owner. Without balancing, a heavy target would never be spread.
    pub(super) fn series_by(&self, is_balancing: bool) -> Vec<String> {
        let mut labels = match &self.series_by {
            Some(labels) => labels.clone(),
            None if is_balancing => TARGET_LABELS.map(str::to_owned).into(),
            None => Vec::new(),
        };
        labels.sort_unstable();
        labels.dedup();
        labels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(series_by: Option<&[&str]>) -> ClusteringBlock {
        ClusteringBlock {
            enabled: true,
            series_by: series_by.map(|it| it.iter().map(|label| (*label).to_owned()).collect()),
        }
    }

    #[test]
    fn default_is_by_target_only_with_balancing() {
        assert_eq!(block(None).series_by(true), TARGET_LABELS);
        assert!(block(None).series_by(false).is_empty());
        assert!(block(Some(&[])).series_by(true).is_empty());
        let listed = block(Some(&["job", "cluster", "job"]));
        assert_eq!(listed.series_by(false), ["cluster", "job"]);
    }

    #[test]
    fn labels_that_would_split_a_histogram_are_refused() {
        for label in ["le", "quantile", "__name__", "", &"x".repeat(600)] {
            block(Some(&["job", label])).check().unwrap_err();
        }
        block(Some(&["job"])).check().unwrap();
    }
}

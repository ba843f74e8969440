//! Mimir's write errors: `pkg/util/globalerror`, `pkg/distributor` and `pkg/ingester`.
//!
//! Mimir skips invalid samples, stores the rest and reports the first error. Its remote write 2.0
//! headers count what it received. Over OTLP, it returns 503 in place of 500 and 529.

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Ancillary, Busy, Deduplicated, Interrupted, Rejected, TooLarge},
        rule,
    },
    rejections::{
        OUT_OF_ORDER,
        RejectionCause::{EmptyMetric, Expired, Item, Origin, Stale},
        ValidItemsOutcome::{RolledBack, Stored},
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        // Older versions misspell "match". Cortex returns the same message.
        rule(
            &[202, 409],
            Deduplicated,
            &[
                "replicas did not match, rejecting sample",
                "replicas did not mach, rejecting sample",
            ],
        ),
        // No request is small enough for a burst of zero, so it is retried until the limit is fixed.
        rule(&[429, 503, 529], TooLarge, &["ingestion burst size limit"])
            .when(|message| !message.contains("limit, set to 0,")),
        rule(
            &[429, 503, 529],
            Busy,
            &[
                "(err-mimir-tenant-max-ingestion-rate)",
                "(err-mimir-tenant-max-request-rate)",
            ],
        ),
        rule(
            &[500, 503],
            Busy,
            &[
                "(err-mimir-distributor-max-ingestion-rate)",
                "(err-mimir-distributor-max-inflight-push-requests)",
                "(err-mimir-distributor-max-inflight-push-requests-bytes)",
            ],
        ),
        // The other ingesters have stored their series.
        rule(
            &[500, 503],
            Interrupted,
            &[
                "(err-mimir-ingester-max-ingestion-rate)",
                "(err-mimir-ingester-max-tenants)",
                "(err-mimir-ingester-max-series)",
                "(err-mimir-ingester-max-inflight-push-requests)",
                "(err-mimir-ingester-max-inflight-push-requests-bytes)",
                "exceeded configured distributor remote timeout",
            ],
        ),
        rule(
            &[400, 413],
            TooLarge,
            &[
                "(err-mimir-distributor-max-write-message-size)",
                "(err-mimir-distributor-max-otlp-request-size)",
                "(err-mimir-distributor-max-write-request-data-item-size)",
            ],
        ),
        rule(
            &[400],
            Rejected("ha_cluster_limit", RolledBack, Origin),
            &["(err-mimir-tenant-too-many-ha-clusters)"],
        ),
        // The status is retryable, but the known series are stored and the new ones fail every time.
        rule(
            &[400, 429, 529],
            Rejected("series_limit", Stored, Origin),
            &["(err-mimir-max-active-series)"],
        ),
        rule(
            &[400],
            Rejected("series_limit", Stored, Origin),
            &[
                "(err-mimir-max-series-per-user)",
                "(err-mimir-max-series-per-metric)",
            ],
        ),
        // With an out-of-order window, a series that has no newer sample accepts the timestamp.
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Stored, Stale),
            &["(err-mimir-sample-timestamp-too-old)"],
        )
        .when(|message| message.contains("more recent timestamp")),
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Stored, Expired),
            &["(err-mimir-sample-timestamp-too-old)"],
        ),
        rule(
            &[400],
            Rejected("too_far_in_past", Stored, Expired),
            &["(err-mimir-too-far-in-past)"],
        ),
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Stored, Stale),
            &[
                "(err-mimir-sample-out-of-order)",
                "(err-mimir-sample-duplicate-timestamp)",
            ],
        ),
        rule(
            &[400],
            Rejected("too_far_in_future", Stored, Item),
            &["(err-mimir-too-far-in-future)"],
        ),
        rule(
            &[400],
            Rejected("invalid", Stored, EmptyMetric),
            &["otlp parse error: empty data points. "],
        )
        .when(has_only_empty_metrics),
        rule(
            &[400],
            Rejected("invalid", Stored, Origin),
            &[
                "(err-mimir-missing-metric-name)",
                "(err-mimir-metric-name-invalid)",
                "(err-mimir-max-label-names-per-series)",
                "(err-mimir-max-label-names-per-info-series)",
                "(err-mimir-label-invalid)",
                "(err-mimir-label-value-invalid)",
                "(err-mimir-label-name-too-long)",
                "(err-mimir-label-value-too-long)",
                "(err-mimir-duplicate-label-names)",
                "(err-mimir-labels-not-sorted)",
                "received a series with a value for label",
                "received a metric whose attribute value length",
                "otlp parse error",
            ],
        ),
        rule(
            &[400],
            Rejected("invalid", Stored, Item),
            &[
                "(err-mimir-max-native-histogram-buckets)",
                "(err-mimir-not-reducible-native-histogram)",
                "(err-mimir-invalid-native-histogram-schema)",
                "(err-mimir-native-histogram-custom-buckets-not-reducible)",
                "(err-mimir-native-histogram-count-mismatch)",
                "(err-mimir-native-histogram-count-not-big-enough)",
                "(err-mimir-native-histogram-negative-bucket-count)",
                "(err-mimir-native-histogram-span-negative-offset)",
                "(err-mimir-native-histogram-spans-buckets-mismatch)",
                "(err-mimir-native-histogram-custom-buckets-mismatch)",
                "(err-mimir-native-histogram-custom-buckets-invalid)",
                "(err-mimir-native-histogram-custom-buckets-infinite)",
            ],
        ),
        rule(
            &[400],
            Ancillary,
            &[
                "(err-mimir-exemplar-labels-missing)",
                "(err-mimir-exemplar-labels-too-long)",
                "(err-mimir-exemplar-timestamp-invalid)",
                "(err-mimir-exemplar-series-missing)",
                "(err-mimir-exemplar-too-far-in-future)",
                "(err-mimir-exemplar-too-far-in-past)",
                "(err-mimir-metadata-missing-metric-name)",
                "(err-mimir-metric-name-too-long)",
                "(err-mimir-unit-too-long)",
                "(err-mimir-max-metadata-per-user)",
                "(err-mimir-max-metadata-per-metric)",
            ],
        ),
    ],
};

/// Whether the translator's list of errors has nothing else, and is not truncated.
fn has_only_empty_metrics(message: &str) -> bool {
    let mut errors = message.split(['\n', ';']);
    errors.all(|error| error.contains("empty data points. ") && error.ends_with(" is dropped"))
}

/// Precedes the ID of an error.
pub(super) const ID_PREFIX: &str = "(err-mimir-";

//! The write errors of Prometheus 2 and 3: `storage/remote` and `model/histogram`.
//!
//! With remote write 1.0 and OTLP, any error rolls the request back. With remote write 2.0, a 400
//! lists every error, and the headers count the samples that were stored. Depending on the version
//! and the protocol, Prometheus returns 500 for an error that recurs on every retry.

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Ancillary, Rejected, TooLarge},
        rule,
    },
    rejections::{
        OUT_OF_ORDER,
        RejectionCause::{
            EmptyMetric, Expired, Item, MetricType, NativeHistogram, Origin, Premature, Stale,
        },
        ValidItemsOutcome::RolledBack,
    },
};

/// A sample is "too old" only for a series that has a newer one.
const STALE_ERRORS: &[&str] = &[
    "out of order sample",
    "duplicate sample for timestamp",
    "too old sample",
];

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: true,
    rules: &[
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, RolledBack, Expired),
            &["out of bounds"],
        )
        .when(has_expired_sample),
        rule(
            &[500],
            Rejected(OUT_OF_ORDER, RolledBack, Expired),
            &["out of bounds"],
        )
        .when(|message| has_expired_sample(message) && has_only_timestamp_errors(message)),
        rule(
            &[400, 500],
            Rejected("too_far_in_future", RolledBack, Premature),
            &["out of bounds: timestamp is too far in the future"],
        ),
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, RolledBack, Stale),
            STALE_ERRORS,
        ),
        rule(
            &[500],
            Rejected(OUT_OF_ORDER, RolledBack, Stale),
            STALE_ERRORS,
        )
        .when(has_only_timestamp_errors),
        rule(
            &[400],
            Rejected("invalid", RolledBack, Origin),
            &[
                "invalid metric name or labels, got",
                "invalid labels for series, labels",
                "parsing labels for series",
            ],
        ),
        rule(
            &[400, 500],
            Rejected("invalid", RolledBack, Item),
            &[
                "histogram's observation count",
                "histogram has a bucket whose observation count is negative",
                "histogram has a span whose offset is negative",
                "histogram spans specify different number of buckets",
                "histogram custom bounds",
                "custom buckets: must",
                "histogram with exponential schema must not have custom bounds",
                "histogram has an invalid schema",
                "histogram has an unknown schema",
                "unsupported exemplar value type",
            ],
        ),
        // The errors of the OTLP translator. Mimir returns them too, if no metric is valid.
        rule(
            &[400, 500],
            Rejected("invalid", RolledBack, MetricType),
            &["invalid temporality and type combination"],
        ),
        rule(
            &[400, 500],
            Rejected("invalid", RolledBack, EmptyMetric),
            &["empty data points. "],
        ),
        rule(
            &[400, 500],
            Rejected("invalid", RolledBack, Origin),
            &[
                "unsupported metric type",
                "cannot convert exponential to native histogram",
                "label name is empty",
                "contains only underscores",
                "normalization for label name",
                "normalization for metric",
                "empty labelset: invalid sample",
                "is not unique: invalid sample",
            ],
        ),
        rule(
            &[400, 500],
            Rejected("unsupported", RolledBack, NativeHistogram),
            &["native histograms are disabled"],
        ),
        rule(
            &[400],
            Ancillary,
            &[
                "out of order exemplar",
                "parsing exemplar for series",
                "timeseries must contain at least one sample or histogram",
            ],
        ),
        rule(&[400], TooLarge, &["decoded block is too large"]),
    ],
};

/// The errors in a message, without the series that they name.
fn split_errors(message: &str) -> impl Iterator<Item = &str> {
    let errors = message.split(['\n', ';']).map(str::trim);
    errors.map(|error| {
        error
            .split_once(" for series ")
            .map_or(error, |(cause, _)| cause)
    })
}

/// Whether any sample is older than the head block. A proxy may have prefixed the error.
fn has_expired_sample(message: &str) -> bool {
    split_errors(message).any(|error| error.rsplit(": ").next() == Some("out of bounds"))
}

/// Whether a message has nothing else, such as another backend's transient error.
fn has_only_timestamp_errors(message: &str) -> bool {
    split_errors(message).all(|error| {
        error == "out of bounds"
            || error.starts_with("overrides not allowed: ")
            || STALE_ERRORS.iter().any(|stale| error.starts_with(stale))
    })
}

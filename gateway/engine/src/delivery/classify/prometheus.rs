//! The write errors of Prometheus 2 and 3: `storage/remote` and `model/histogram`.
//!
//! With remote write 1.0 and OTLP, any error rolls the request back. With remote write 2.0, a 400
//! lists every error, and the headers count the samples that were stored.

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Ancillary, Rejected, TooLarge},
        rule,
    },
    rejections::{
        OUT_OF_ORDER,
        RejectionCause::{Expired, Item, Origin, Stale},
        ValidItemsOutcome::Refused,
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: true,
    rules: &[
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Refused, Expired),
            &["out of bounds", "too old sample"],
        )
        .when(has_age_error),
        rule(
            &[400],
            Rejected("too_far_in_future", Refused, Item),
            &["out of bounds: timestamp is too far in the future"],
        ),
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Refused, Stale),
            &["out of order sample", "duplicate sample for timestamp"],
        ),
        // Version 2, and the OTLP handler of version 3, return 500 for these on every retry.
        rule(
            &[500],
            Rejected(OUT_OF_ORDER, Refused, Expired),
            &["too old sample", "out of bounds"],
        )
        .when(|message| split_errors(message).all(is_age_error)),
        rule(
            &[500],
            Rejected(OUT_OF_ORDER, Refused, Stale),
            &["out of order sample", "duplicate sample for timestamp"],
        )
        .when(|message| split_errors(message).all(is_order_error)),
        rule(
            &[400],
            Rejected("invalid", Refused, Origin),
            &[
                "invalid metric name or labels, got",
                "invalid labels for series, labels",
                "parsing labels for series",
            ],
        ),
        rule(
            &[400],
            Rejected("invalid", Refused, Item),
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
            ],
        ),
        // Prometheus returns the errors of its OTLP translator with 500, which is retried. Mimir
        // returns them with 400 if the request has no valid metric.
        rule(
            &[400],
            Rejected("invalid", Refused, Origin),
            &[
                "invalid temporality and type combination",
                "empty data points. ",
                "unsupported metric type",
                "cannot convert exponential to native histogram",
            ],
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

/// Whether any error is about age. A proxy may have prefixed it.
fn has_age_error(message: &str) -> bool {
    let mut causes = split_errors(message).filter_map(|error| error.rsplit(": ").next());
    causes.any(is_age_error)
}

fn is_age_error(error: &str) -> bool {
    matches!(error, "out of bounds" | "too old sample")
}

fn is_order_error(error: &str) -> bool {
    matches!(
        error,
        "out of order sample" | "duplicate sample for timestamp"
    )
}

//! The write errors of Thanos Receive: `pkg/receive`.
//!
//! Thanos appends what it can, and reports the rest as a conflict.

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Ancillary, Busy, Rejected},
        rule,
    },
    rejections::{
        OUT_OF_ORDER,
        RejectionCause::{Expired, Origin, Stale},
        ValidItemsOutcome::{Stored, Unknown},
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        rule(&[429], Busy, &["tenant is above active series limit"]),
        rule(
            &[409],
            Rejected(OUT_OF_ORDER, Stored, Expired),
            &[" samples: out of bounds"],
        ),
        rule(
            &[409],
            Rejected(OUT_OF_ORDER, Stored, Stale),
            &[
                " samples: too old sample",
                " samples: out of order sample",
                " samples: duplicate sample for timestamp",
            ],
        ),
        rule(
            &[409],
            Rejected("invalid", Stored, Origin),
            &[
                " series: out of order labels",
                " series: label set contains duplicate label names",
                " series: label set contains a label with empty name or value",
            ],
        ),
        rule(
            &[409],
            Ancillary,
            &[
                " exemplars: out of order exemplar",
                " exemplars: duplicate exemplar",
                " exemplars: label length for exemplar",
            ],
        ),
        // Older versions do not report the cause.
        rule(&[409], Rejected(OUT_OF_ORDER, Stored, Stale), &["conflict"])
            .when(|message| message.rsplit(": ").next() == Some("conflict")),
        // Older versions return 500 for these on every retry.
        rule(
            &[500],
            Rejected(OUT_OF_ORDER, Unknown, Expired),
            &[": out of bounds"],
        )
        .when(is_single_storage_error),
        rule(
            &[500],
            Rejected(OUT_OF_ORDER, Unknown, Stale),
            &[": too old sample"],
        )
        .when(is_single_storage_error),
    ],
};

fn is_single_storage_error(message: &str) -> bool {
    message.contains("store locally for endpoint") && !message.contains(';')
}

//! Tempo's write errors: `modules/distributor`.
//!
//! Tempo checks its rate limit and all IDs before it stores anything.

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Busy, Rejected, TooLarge},
        rule,
    },
    rejections::{
        RejectionCause::Item,
        ValidItemsOutcome::{RolledBack, Unknown},
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        // No request is small enough for a burst of zero, so it is retried until the limit is fixed.
        rule(&[429], TooLarge, &["exceeds ingestion limit"])
            .when(|message| !message.contains("burst: 0 bytes")),
        rule(&[429], Busy, &["rate_limited: "]),
        // Up to version 2. It passes within seconds, although OTLP defines its code as permanent.
        rule(&[400, 500], Busy, &["live_traces_exceeded"]),
        // Up to version 2. Its HTTP server returns 500 for this on every retry.
        rule(
            &[400, 500],
            Rejected("refused", Unknown, Item),
            &["trace_too_large"],
        ),
        rule(
            &[400],
            Rejected("invalid", RolledBack, Item),
            &["trace ids must be 128 bit", "span ids must be 64 bit"],
        ),
    ],
};

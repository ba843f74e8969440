//! Cortex's write errors: `pkg/util/validation`, `pkg/distributor` and `pkg/ingester`.
//!
//! Cortex skips invalid samples, stores the rest and reports the first error.

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Ancillary, Busy, Interrupted, Rejected},
        rule,
    },
    rejections::{
        OUT_OF_ORDER,
        RejectionCause::{Expired, Item, Origin, Stale},
        ValidItemsOutcome::{RolledBack, Stored},
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        // The float samples are stored.
        rule(
            &[429],
            Interrupted,
            &["native histogram ingestion rate limit ("],
        ),
        rule(&[429], Busy, &["ingestion rate limit ("]),
        rule(
            &[500, 503],
            Busy,
            &[
                "too many inflight push requests in distributor",
                "too many inflight ingester client requests in distributor",
                "distributor's samples push rate limit reached",
            ],
        ),
        // The other ingesters have stored their series.
        rule(
            &[500, 503],
            Interrupted,
            &[
                "ingester's samples push rate limit reached",
                "ingesters's max tenants limit reached",
                "ingesters's max series limit reached",
                "too many inflight push requests in ingester",
            ],
        ),
        rule(
            &[400],
            Rejected("ha_cluster_limit", RolledBack, Origin),
            &["too many ha replicagroups"],
        ),
        rule(
            &[400],
            Rejected("invalid", RolledBack, Origin),
            &["empty labels found"],
        ),
        rule(
            &[400],
            Rejected("invalid", Stored, Origin),
            &[
                "label name too long for metric",
                "label value too long for metric",
                "labels size bytes exceeded for metric",
                "series has too many labels (actual",
                "sample invalid label: ",
                "sample invalid metric name: ",
                "sample missing metric name",
                "duplicate label name: \"",
                "labels not sorted: \"",
            ],
        ),
        // Early versions return these with 429.
        rule(
            &[400, 429],
            Rejected("series_limit", Stored, Origin),
            &[
                "per-user series limit of",
                "per-user native histogram series limit of",
                "per-metric series limit of",
                "per-labelset series limit of",
            ],
        ),
        rule(
            &[400],
            Ancillary,
            &[
                ", exemplar={",
                "exemplar missing labels",
                "exemplar missing timestamp",
                "exemplar combined labelset exceeds",
                "metadata missing metric name",
                "' value too long: \"",
                "per-user metric metadata limit of",
                "per-metric metadata limit of",
            ],
        ),
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Stored, Expired),
            &["err: out of bounds. timestamp="],
        ),
        rule(
            &[400],
            Rejected(OUT_OF_ORDER, Stored, Stale),
            &[
                "err: too old sample. timestamp=",
                "err: out of order sample. timestamp=",
                "err: duplicate sample for timestamp",
            ],
        ),
        rule(
            &[400],
            Rejected("greater_than_max_sample_age", Stored, Expired),
            &["timestamp too old: "],
        )
        .when(names_metric),
        rule(
            &[400],
            Rejected("too_far_in_future", Stored, Item),
            &["timestamp too new: "],
        )
        .when(names_metric),
        rule(
            &[400],
            Rejected("invalid", Stored, Item),
            &[
                "native histogram bucket count exceeded for metric",
                "native histogram sample size bytes exceeded for metric",
                "invalid native histogram schema",
                "invalid native histogram, validation err",
            ],
        ),
        rule(&[400], Rejected("invalid", Stored, Item), &[". timestamp="])
            .when(|message| message.contains("err: ") && message.contains("histogram")),
    ],
};

fn names_metric(message: &str) -> bool {
    message.contains(" metric: ")
}

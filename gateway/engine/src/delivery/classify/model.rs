//! Looks up a response in the models of the backends.
//!
//! A model lists the errors of one backend's write path, each with the statuses under which the
//! backend returns it. A response that no model lists is classified by its status alone.

use std::time::Duration;

use super::{
    cortex, loki, mimir, prometheus, pyroscope,
    rejections::{
        DEDUPLICATED, KnownRejection, RejectionCause, ValidItemsOutcome, without_label_values,
    },
    tempo, thanos,
};
use crate::{
    batch::Signal,
    delivery::{DeliveryVerdict, Rejection, RetryCause},
};

/// The errors of one backend.
pub(super) struct BackendModel {
    /// Whether the remote write 2.0 headers of a 400 count the samples that were stored.
    pub(super) counts_stored_samples: bool,
    /// The first rule that matches applies.
    pub(super) rules: &'static [ErrorRule],
}

/// Errors that have the same meaning.
pub(super) struct ErrorRule {
    /// The HTTP statuses, or the equivalents of the gRPC codes.
    statuses: &'static [u16],
    pub(super) meaning: ErrorMeaning,
    /// The lower-case text that identifies each error.
    pub(super) phrases: &'static [&'static str],
    /// Must also hold for the lower-case message.
    condition: fn(&str) -> bool,
}

/// For errors whose status an operator can configure.
pub(super) const ANY_STATUS: &[u16] = &[];

/// What an error concerns, what was stored, and whether the request can be resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorMeaning {
    /// Some items are rejected permanently, with this reason in the ledger.
    Rejected(&'static str, ValidItemsOutcome, RejectionCause),
    /// An exemplar or metric metadata is rejected. The valid samples are stored.
    Ancillary,
    /// The tenant or the backend is over a limit. Nothing is stored, and a retry can succeed.
    Busy,
    /// Some streams are over their rate limit. The others are stored.
    Throttled,
    /// New streams, new series or a usage group are over a limit, with this reason in the ledger. The
    /// other data is stored.
    Limited(&'static str),
    /// Part of the request may be stored, and a retry can store the rest.
    Interrupted,
    /// Only a smaller request can succeed.
    TooLarge,
    /// The request is from the standby of an HA pair, and is discarded.
    Deduplicated,
    /// An operator has blocked the tenant, and the request is discarded.
    Blocked,
}

pub(super) const fn rule(
    statuses: &'static [u16],
    meaning: ErrorMeaning,
    phrases: &'static [&'static str],
) -> ErrorRule {
    ErrorRule {
        statuses,
        meaning,
        phrases,
        condition: |_| true,
    }
}

impl ErrorRule {
    pub(super) const fn when(self, condition: fn(&str) -> bool) -> Self {
        Self { condition, ..self }
    }

    fn matches(&self, status: Option<u16>, message: &str) -> bool {
        let has_status = |status| self.statuses == ANY_STATUS || self.statuses.contains(&status);
        let is_rejection = matches!(
            self.meaning,
            ErrorMeaning::Rejected(..) | ErrorMeaning::Ancillary
        );
        status.map_or(is_rejection, has_status) && self.appears_in(message)
    }

    fn appears_in(&self, message: &str) -> bool {
        self.phrases.iter().any(|phrase| message.contains(phrase)) && (self.condition)(message)
    }
}

/// Finds the backend that returns this error, and its meaning. Without a status, only
/// rejections are considered.
pub(super) fn find_error(
    signal: Signal,
    status: Option<u16>,
    message: &str,
) -> Option<(&'static BackendModel, ErrorMeaning)> {
    let message = normalize(message);
    models_for(signal, &message).iter().find_map(|&model| {
        let rule = model
            .rules
            .iter()
            .find(|rule| rule.matches(status, &message))?;
        Some((model, rule.meaning))
    })
}

/// The meanings of all errors in a [normalized](normalize) message, whatever its status.
pub(super) fn find_all_errors(signal: Signal, message: &str) -> Vec<ErrorMeaning> {
    let rules = models_for(signal, message)
        .iter()
        .flat_map(|model| model.rules);
    let found = rules.filter(|rule| rule.appears_in(message));
    found.map(|rule| rule.meaning).collect()
}

/// The form of a message in which phrases are searched.
pub(super) fn normalize(message: &str) -> String {
    without_label_values(message.trim()).to_ascii_lowercase()
}

fn models_for(signal: Signal, message: &str) -> &'static [&'static BackendModel] {
    // Prometheus is last, because the others wrap the errors of its storage.
    static METRICS: [&BackendModel; 4] = [
        &mimir::MODEL,
        &cortex::MODEL,
        &thanos::MODEL,
        &prometheus::MODEL,
    ];
    static LOGS: [&BackendModel; 1] = [&loki::MODEL];
    static TRACES: [&BackendModel; 1] = [&tempo::MODEL];
    static PROFILES: [&BackendModel; 1] = [&pyroscope::MODEL];

    match signal {
        Signal::Metrics if message.contains(mimir::ID_PREFIX) => &METRICS[..1],
        Signal::Metrics => &METRICS,
        Signal::Logs => &LOGS,
        Signal::Traces => &TRACES,
        Signal::Profiles => &PROFILES,
    }
}

impl ErrorMeaning {
    /// What is known about the rejected items. Nothing is, if the error is not a rejection.
    pub(super) fn to_rejection(self) -> KnownRejection {
        let (reason, valid_items, cause) = match self {
            Self::Rejected(reason, valid_items, cause) => (reason, valid_items, cause),
            Self::Ancillary => ("invalid", ValidItemsOutcome::Stored, RejectionCause::Item),
            _ => return KnownRejection::default(),
        };
        KnownRejection {
            reason: Some(reason),
            valid_items,
            cause,
        }
    }

    /// The verdict for a response. `message` is for the log, and `error` is the backend's whole text.
    pub(super) fn to_verdict(
        self,
        after: Option<Duration>,
        message: String,
        error: &str,
    ) -> DeliveryVerdict {
        let drop_all = |reason, message| DeliveryVerdict::Dropped {
            items: u64::MAX,
            reason,
            message,
        };
        let partial = |cause, message| {
            DeliveryVerdict::retry(cause, after, loki::keep_named_stream(message, error))
        };
        match self {
            Self::Rejected(..) | Self::Ancillary => {
                let rejection = Rejection {
                    message,
                    full_message: error.to_owned(),
                    ..Rejection::default()
                };
                DeliveryVerdict::Rejected(rejection.known(self.to_rejection()))
            }
            Self::Busy => DeliveryVerdict::retry(RetryCause::Busy, after, message),
            Self::Throttled => partial(RetryCause::Throttled, message),
            Self::Limited(reason) => partial(RetryCause::Limited(reason), message),
            Self::Interrupted => DeliveryVerdict::retry(RetryCause::Unanswered, after, message),
            Self::TooLarge => DeliveryVerdict::TooLarge { after, message },
            Self::Deduplicated => drop_all(DEDUPLICATED, String::new()),
            Self::Blocked => drop_all("blocked_ingestion", message),
        }
    }
}

#[cfg(test)]
mod tests;

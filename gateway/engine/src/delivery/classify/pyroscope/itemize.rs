//! Finds the profiles of an OTLP request that Pyroscope did not store. It would add a repeated
//! profile to the stored one.
//!
//! Pyroscope makes a series of each profile and each `service.name` of its samples, attempts them
//! all, and lists the indexes of those that failed. Older versions attempt one profile at a time,
//! stop at the first failure, and report it with index 0. They never return 429.

use http::StatusCode;
use protos::{Fields, Value, profiles, resources};
use tonic::Code;

use super::{FAILURE, server_error};
use crate::{
    batch::OtlpFrame,
    delivery::{
        DeliveryVerdict, ItemOutcomes, RejectedItems, Rejection, RetryCause,
        classify::rejections::ValidItemsOutcome,
    },
};

/// Refines the verdict for an OTLP/HTTP response to this profiles request.
pub fn itemize_http(
    verdict: DeliveryVerdict,
    status: StatusCode,
    body: &[u8],
    request: &OtlpFrame,
) -> DeliveryVerdict {
    let is_429 = status == StatusCode::TOO_MANY_REQUESTS;
    itemize(verdict, &String::from_utf8_lossy(body), is_429, request)
}

/// Refines the verdict for a gRPC error in response to this profiles request.
pub fn itemize_grpc(
    verdict: DeliveryVerdict,
    status: &tonic::Status,
    request: &OtlpFrame,
) -> DeliveryVerdict {
    let is_429 = status.code() == Code::ResourceExhausted;
    itemize(verdict, status.message(), is_429, request)
}

fn itemize(
    verdict: DeliveryVerdict,
    error: &str,
    is_429: bool,
    request: &OtlpFrame,
) -> DeliveryVerdict {
    if !error.contains(FAILURE) {
        return verdict;
    }
    let Ok(body) = request
        .codec
        .decompress(&request.bytes, request.plain_length)
    else {
        return verdict;
    };
    let count = profiles::count(&body);
    let has_series_per_profile = has_series_per_profile(&body);
    if count == 1 && has_series_per_profile {
        return verdict;
    }

    let failures = parse_failures(error).filter(|failures| {
        let has_attempted_all = is_429 || failures.iter().any(|(index, _)| *index > 0);
        has_attempted_all
            && has_series_per_profile
            && failures.iter().all(|(index, _)| *index < count)
    });
    match failures {
        Some(failures) => collect_outcomes(&failures, &verdict, count),
        None => without_resending(verdict),
    }
}

/// The index and the error of each failed series, if the list is complete.
fn parse_failures(error: &str) -> Option<Vec<(u64, &str)>> {
    let starts: Vec<usize> = error.match_indices(FAILURE).map(|(at, _)| at).collect();
    let announced: usize = match error[..*starts.first()?].strip_suffix(" errors: ") {
        Some(prefix) => prefix.rsplit(' ').next()?.parse().ok()?,
        None => 1,
    };
    if announced != starts.len() {
        return None;
    }

    let ends = starts.iter().copied().skip(1).chain([error.len()]);
    let failures = starts.iter().zip(ends).map(|(&start, end)| {
        let failure = error[start..end].trim_end().trim_end_matches(';');
        let index = failure.strip_prefix(FAILURE)?.split_whitespace().next()?;
        Some((index.parse().ok()?, failure))
    });
    failures.collect()
}

/// Whether each profile becomes exactly one series: it has samples, and none names a service.
fn has_series_per_profile(body: &[u8]) -> bool {
    const DICTIONARY: u32 = 2;
    const STRINGS: u32 = 5;
    const ATTRIBUTES: u32 = 6;
    const KEY: u32 = 1;

    let table =
        |number| nested(body, DICTIONARY).flat_map(move |dictionary| nested(dictionary, number));
    let service_keys: Vec<u64> = (0..)
        .zip(table(STRINGS))
        .filter_map(|(index, text)| (text == b"service.name").then_some(index))
        .collect();
    let names_service = table(ATTRIBUTES).flat_map(Fields::new).any(|field| {
        field.number == KEY
            && matches!(field.value, Value::Varint(key) if service_keys.binary_search(&key).is_ok())
    });

    let mut all = resources(body).flat_map(profiles::of_resource);
    !names_service && all.all(|profile| profiles::count_samples(profile) > 0)
}

fn nested(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let fields = Fields::new(message).filter(move |field| field.number == number);
    fields.filter_map(|field| field.value.bytes())
}

/// Classifies each failure on its own. `whole` is the verdict for the response, with its delay.
fn collect_outcomes(
    failures: &[(u64, &str)],
    whole: &DeliveryVerdict,
    count: u64,
) -> DeliveryVerdict {
    let after = match whole {
        DeliveryVerdict::Retry { after, .. } => *after,
        _ => None,
    };
    let mut outcomes = ItemOutcomes {
        rejected: Vec::new(),
        remaining: Vec::new(),
        verdict: DeliveryVerdict::Delivered,
    };

    for &(index, failure) in failures {
        match server_error(after, failure) {
            DeliveryVerdict::Rejected(Rejection {
                reason, message, ..
            }) => {
                let mut groups = outcomes.rejected.iter_mut();
                match groups.find(|group| group.reason == reason) {
                    Some(group) => group.indexes.push(index),
                    None => outcomes.rejected.push(RejectedItems {
                        indexes: vec![index],
                        reason,
                        message: Some(message),
                    }),
                }
            }
            verdict => {
                // A cause without a patience wins, so that no profile expires for another's error.
                let has_patience = |cause: RetryCause| cause.patience().is_some();
                if outcomes.verdict.retry_cause().is_none_or(has_patience) {
                    outcomes.verdict = verdict;
                }
                outcomes.remaining.push(index);
            }
        }
    }

    outcomes.remaining.sort_unstable();
    if outcomes.remaining.len() as u64 == count {
        return outcomes.verdict;
    }
    DeliveryVerdict::Itemized(Box::new(outcomes))
}

/// The verdict if the failed profiles are unknown. A limit on series or on a usage group admits the
/// other profiles at every attempt, so the request is kept as partly stored. Any other failure may
/// admit none, and is retried.
fn without_resending(verdict: DeliveryVerdict) -> DeliveryVerdict {
    let Some(RetryCause::Limited(reason)) = verdict.retry_cause() else {
        return verdict;
    };
    DeliveryVerdict::Rejected(Rejection {
        reason,
        message: verdict.message().to_owned(),
        valid_items: ValidItemsOutcome::Stored,
        ..Rejection::default()
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;

    use super::*;
    use crate::{
        batch::{Codec, Signal},
        delivery::classify,
    };

    const RATE: &str = "resource_exhausted: push rate limit (4.0 MiB) exceeded while adding 9 KiB";
    const INVALID: &str = "invalid_argument: profile has label value too long: 'b'";

    /// A resource with a scope, a profile and a sample.
    const PROFILE: &[u8] = b"\x0a\x06\x12\x04\x12\x02\x12\x00";
    const WITHOUT_SAMPLES: &[u8] = b"\x0a\x04\x12\x02\x12\x00";

    /// A dictionary with the strings "" and "service.name", and an attribute with the latter as key.
    const SERVICE_ATTRIBUTE: &[u8] = b"\x12\x14\x2a\x00\x2a\x0cservice.name\x32\x02\x08\x01";

    /// The verdict for a request that has `prefix` and three profiles.
    fn judge(
        prefix: &[u8],
        status: u16,
        announced: usize,
        failures: &[(u64, &str)],
    ) -> DeliveryVerdict {
        let list: Vec<String> = failures
            .iter()
            .map(|(index, error)| format!("{FAILURE} {index} and id x failed: {error}"))
            .collect();
        let count = match announced {
            1 => String::new(),
            _ => format!("{announced} errors: "),
        };
        let body = format!(
            "failed to make a GRPC request: {count}{}\n",
            list.join("; ")
        );
        let plain = [prefix, PROFILE, PROFILE, PROFILE].concat();
        let request = OtlpFrame {
            codec: Codec::Identity,
            plain_length: plain.len() as u64,
            bytes: plain.into(),
        };

        let status = StatusCode::from_u16(status).unwrap();
        let verdict = classify::http(Signal::Profiles, status, &HeaderMap::new(), body.as_bytes());
        itemize_http(verdict, status, body.as_bytes(), &request)
    }

    #[test]
    fn only_listed_profiles_are_retried_or_rejected() {
        let DeliveryVerdict::Itemized(outcomes) = judge(b"", 400, 2, &[(2, RATE), (0, INVALID)])
        else {
            panic!("expected an outcome for each profile");
        };
        let [rejected] = &outcomes.rejected[..] else {
            panic!("{outcomes:?}");
        };
        assert_eq!(rejected.reason, "label_value_too_long");
        assert_eq!(rejected.indexes, [0]);
        assert_eq!(outcomes.remaining, [2]);
        assert_eq!(outcomes.verdict.retry_cause(), Some(RetryCause::Busy));
    }

    #[test]
    fn rate_limited_request_is_retried_whole_if_the_indexes_are_uncertain() {
        for verdict in [
            judge(b"", 500, 1, &[(0, RATE)]),
            judge(b"", 429, 2, &[(1, RATE)]),
            judge(b"", 429, 1, &[(3, RATE)]),
            judge(WITHOUT_SAMPLES, 429, 1, &[(1, RATE)]),
            judge(SERVICE_ATTRIBUTE, 429, 1, &[(1, RATE)]),
        ] {
            assert_eq!(verdict.retry_cause(), Some(RetryCause::Busy));
        }
    }

    #[test]
    fn rejected_request_is_kept_as_partly_stored_if_the_indexes_are_uncertain() {
        let DeliveryVerdict::Rejected(rejection) = judge(b"", 400, 1, &[(0, INVALID)]) else {
            panic!("expected a rejection");
        };
        assert_eq!(rejection.valid_items, ValidItemsOutcome::Stored);
    }

    #[test]
    fn request_is_retried_if_nothing_was_stored() {
        let outage = judge(b"", 500, 1, &[(0, "empty ring")]);
        assert_eq!(outage.retry_cause(), Some(RetryCause::Failed));
        let limited = judge(b"", 429, 3, &[(1, RATE), (0, RATE), (2, RATE)]);
        assert_eq!(limited.retry_cause(), Some(RetryCause::Busy));
    }
}

//! Faults that can be injected into a backend.

use std::{
    fmt,
    num::NonZeroU32,
    str::FromStr,
    time::{Duration, SystemTime},
};

use crate::{Error, client::OtlpProtocol, rpc::code, units};

/// A backend's behaviour.
#[derive(Clone, Debug, PartialEq)]
pub enum BackendFault {
    /// Accepts everything.
    Healthy,
    /// Its listener is closed and its connections are reset.
    Down,
    /// Resets each new connection immediately.
    RefuseConnections,
    /// Reads requests and never responds.
    Hang,
    /// Responds after a delay.
    Slow(Duration),
    /// Returns an error status and stores nothing.
    Refuse(ErrorStatus),
    /// Rejects a tenant's metrics above this many samples per second with a retry delay, as Mimir
    /// does.
    RateLimit(NonZeroU32),
    /// Resets the connection without storing the request.
    Reset,
    /// Stores the request, then resets the connection instead of responding.
    LoseResponse,
    /// Stores the request, then resets the connection in the middle of the response.
    ResetMidResponse,
    /// Rejects the last items of each request with a partial success.
    PartialSuccess {
        /// How many items of each request are rejected.
        rejected: u64,
    },
}

/// An error status for both protocols.
#[derive(Clone, Debug, PartialEq)]
pub struct ErrorStatus {
    /// The HTTP status.
    pub http: u16,
    /// The gRPC status.
    pub grpc: i32,
    /// The retry delay, if any.
    pub hint: RetryHint,
}

/// The retry delay in an error response.
#[derive(Clone, Debug, PartialEq)]
pub enum RetryHint {
    /// No delay.
    None,
    /// A delay in seconds, sent as `Retry-After` or RetryInfo. It may be negative or excessive.
    /// HTTP rounds it up to whole seconds.
    Seconds(f64),
    /// `Retry-After` as a date that far from now; over gRPC, RetryInfo with the same delay.
    Date(Duration),
    /// `Retry-After` with this text; over gRPC, no RetryInfo.
    Text(String),
}

impl ErrorStatus {
    /// 429 and `RESOURCE_EXHAUSTED`.
    pub const fn throttled(hint: RetryHint) -> Self {
        Self {
            http: 429,
            grpc: code::RESOURCE_EXHAUSTED,
            hint,
        }
    }

    /// 503 and `UNAVAILABLE`.
    pub const fn unavailable(hint: RetryHint) -> Self {
        Self {
            http: 503,
            grpc: code::UNAVAILABLE,
            hint,
        }
    }

    /// An HTTP status with its gRPC equivalent.
    pub const fn of_http(http: u16, hint: RetryHint) -> Self {
        let grpc = match http {
            400 => code::INVALID_ARGUMENT,
            401 => code::UNAUTHENTICATED,
            404 => code::NOT_FOUND,
            413 | 429 => code::RESOURCE_EXHAUSTED,
            500 => code::INTERNAL,
            501 => code::UNIMPLEMENTED,
            502..=504 => code::UNAVAILABLE,
            _ => code::UNKNOWN,
        };
        Self { http, grpc, hint }
    }

    /// Whether the status rejects the items permanently. Authentication and routing errors (401,
    /// 403, 404) are not about the items, so these must still be delivered.
    pub(super) fn excuses(&self, protocol: OtlpProtocol) -> bool {
        match protocol {
            OtlpProtocol::Http => !matches!(self.http, 401 | 403 | 404 | 429 | 502..=504),
            OtlpProtocol::Grpc => match self.grpc {
                code::RESOURCE_EXHAUSTED => self.retry_seconds().is_none(),
                code::CANCELLED
                | code::DEADLINE_EXCEEDED
                | code::ABORTED
                | code::OUT_OF_RANGE
                | code::UNAVAILABLE
                | code::DATA_LOSS
                | code::NOT_FOUND
                | code::PERMISSION_DENIED
                | code::UNAUTHENTICATED => false,
                _ => true,
            },
        }
    }

    /// The delay for RetryInfo.
    pub(super) fn retry_seconds(&self) -> Option<f64> {
        match self.hint {
            RetryHint::None | RetryHint::Text(_) => None,
            RetryHint::Seconds(seconds) => Some(seconds),
            RetryHint::Date(delay) => Some(delay.as_secs_f64()),
        }
    }

    /// The value of `Retry-After`.
    pub(super) fn retry_after(&self) -> Option<String> {
        match &self.hint {
            RetryHint::None => None,
            RetryHint::Seconds(seconds) => Some(format!("{:.0}", seconds.ceil())),
            RetryHint::Date(delay) => Some(httpdate::fmt_http_date(SystemTime::now() + *delay)),
            RetryHint::Text(text) => Some(text.clone()),
        }
    }
}

impl fmt::Display for BackendFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Healthy => out.write_str("is healthy"),
            Self::Down => out.write_str("is down, its port closed"),
            Self::RefuseConnections => out.write_str("resets every new connection"),
            Self::Hang => out.write_str("does not respond"),
            Self::Slow(delay) => write!(out, "responds after {delay:?}"),
            Self::Refuse(refusal) => write!(
                out,
                "rejects everything (http {}, grpc {})",
                refusal.http, refusal.grpc
            ),
            Self::RateLimit(rate) => {
                write!(out, "is up, and limits each tenant to {rate} samples/s")
            }
            Self::Reset => out.write_str("resets connections instead of responding"),
            Self::LoseResponse => out.write_str("accepts requests and loses the responses"),
            Self::ResetMidResponse => out.write_str("accepts requests and truncates the responses"),
            Self::PartialSuccess { rejected } => {
                write!(out, "rejects {rejected} items of each request")
            }
        }
    }
}

impl FromStr for BackendFault {
    type Err = Error;

    /// Parses `down`, `slow:200ms`, `partial:3`, or a status with an optional delay: `503`,
    /// `429:2s`.
    fn from_str(text: &str) -> Result<Self, Error> {
        let (name, argument) = match text.split_once(':') {
            Some((name, argument)) => (name, Some(argument)),
            None => (text, None),
        };
        let unknown = || {
            Error::new(format!(
                "unknown fault {text:?}, expected healthy, down, refuse-connections, hang, \
                 slow:<time>, reset, lose-response, reset-mid-response, partial:<items>, \
                 rate-limit:<samples per second> or an \
                 HTTP status from 400 to 599 with an optional delay as in 429:2s"
            ))
        };
        match (name, argument) {
            ("healthy", None) => Ok(Self::Healthy),
            ("down", None) => Ok(Self::Down),
            ("refuse-connections", None) => Ok(Self::RefuseConnections),
            ("hang", None) => Ok(Self::Hang),
            ("slow", Some(delay)) => Ok(Self::Slow(units::duration(delay)?)),
            ("rate-limit", Some(rate)) => rate.parse().map(Self::RateLimit).map_err(|_| unknown()),
            ("reset", None) => Ok(Self::Reset),
            ("lose-response", None) => Ok(Self::LoseResponse),
            ("reset-mid-response", None) => Ok(Self::ResetMidResponse),
            ("partial", Some(items)) => {
                let rejected = items.parse().map_err(|_| unknown())?;
                Ok(Self::PartialSuccess { rejected })
            }
            (status, delay) => {
                let status = status.parse().map_err(|_| unknown())?;
                if !(400..600).contains(&status) {
                    return Err(unknown());
                }
                let hint = match delay {
                    Some(delay) => RetryHint::Seconds(units::duration(delay)?.as_secs_f64()),
                    None => RetryHint::None,
                };
                Ok(Self::Refuse(ErrorStatus::of_http(status, hint)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_faults() {
        let cases = [
            ("down", Some(BackendFault::Down)),
            (
                "slow:200ms",
                Some(BackendFault::Slow(Duration::from_millis(200))),
            ),
            (
                "partial:3",
                Some(BackendFault::PartialSuccess { rejected: 3 }),
            ),
            (
                "503",
                Some(BackendFault::Refuse(ErrorStatus::unavailable(
                    RetryHint::None,
                ))),
            ),
            (
                "429:2s",
                Some(BackendFault::Refuse(ErrorStatus::throttled(
                    RetryHint::Seconds(2.0),
                ))),
            ),
            ("slow", None),
            ("200", None),
            ("down:1s", None),
            ("sideways", None),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse().ok(), expected, "{text}");
        }
    }

    #[test]
    fn only_permanent_data_errors_excuse_items() {
        let cases = [
            (ErrorStatus::of_http(400, RetryHint::None), true, true),
            (ErrorStatus::of_http(413, RetryHint::None), true, true),
            (ErrorStatus::of_http(401, RetryHint::None), false, false),
            (ErrorStatus::of_http(404, RetryHint::None), false, false),
            (ErrorStatus::of_http(500, RetryHint::None), true, true),
            (ErrorStatus::unavailable(RetryHint::None), false, false),
            (
                ErrorStatus::throttled(RetryHint::Seconds(1.0)),
                false,
                false,
            ),
            (ErrorStatus::throttled(RetryHint::None), false, true),
        ];
        for (refusal, http, grpc) in cases {
            assert_eq!(refusal.excuses(OtlpProtocol::Http), http, "{refusal:?}");
            assert_eq!(refusal.excuses(OtlpProtocol::Grpc), grpc, "{refusal:?}");
        }
    }
}

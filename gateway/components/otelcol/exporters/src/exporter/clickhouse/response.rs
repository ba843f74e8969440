//! Classifies ClickHouse's errors by their code, because most have the status 500.

use engine::{
    delivery::{DeliveryVerdict, RetryCause},
    net::client::BackendResponse,
};

use crate::{
    http_client::{check_request_status, describe_response},
    outcomes::busy,
};

pub(super) const ACCESS_DENIED: u32 = 497;

const TOO_MANY_PARTS: u32 = 252;

pub(super) fn parse_error_code(response: &BackendResponse) -> Option<u32> {
    let body = String::from_utf8_lossy(&response.body);
    let (_, rest) = body.split_once("Code: ")?;
    rest.split(['.', ',']).next()?.parse().ok()
}

/// Whether the rows span more days than one insert may. None of them is stored.
pub(super) fn has_too_many_partitions(response: &BackendResponse) -> bool {
    parse_error_code(response) == Some(TOO_MANY_PARTS)
        && String::from_utf8_lossy(&response.body).contains("Too many partitions for single INSERT")
}

/// No error is a rejection: every row fits the standard columns, so the table is at fault.
pub(super) fn check_response(response: &BackendResponse) -> Result<(), DeliveryVerdict> {
    let Some(code) = parse_error_code(response) else {
        return check_request_status(response);
    };
    let message = describe_response(response);

    Err(match code {
        // A quota, too many queries, the memory limit, a read-only replica or a full disk.
        201 | 202 | 241 | 242 | 243 | TOO_MANY_PARTS => busy(message),
        // A timeout, an insert with an unknown status, or a failure of Keeper.
        159 | 209 | 319 | 999 => DeliveryVerdict::unanswered(message),
        // A missing table, a read-only user, a setting that the user may not change, or a privilege.
        60 | 164 | 452 | ACCESS_DENIED => DeliveryVerdict::denied(message),
        // A value that does not fit a column's type, a view or a constraint.
        6 | 26 | 27 | 41 | 53 | 72 | 117 | 321 | 395 | 469 => {
            DeliveryVerdict::retry(RetryCause::Failed, None, message)
        }
        // With progress headers, the status precedes the error.
        _ if response.status.is_success() => DeliveryVerdict::unanswered(message),
        _ => return check_request_status(response),
    })
}

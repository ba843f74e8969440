//! Classifies the errors of an upload by their code.

use engine::{delivery::DeliveryVerdict, net::client::BackendResponse};
use otelcol_shared::s3::ErrorResponse;

use crate::{
    http_client::{check_request_status, describe_response},
    outcomes::{busy, deferred},
};

/// `is_routed` is whether the data selects the bucket or the key, so that other uploads can succeed.
pub(crate) fn check_upload(
    response: &BackendResponse,
    is_routed: bool,
) -> Result<(), DeliveryVerdict> {
    let Err(by_status) = check_request_status(response) else {
        return Ok(());
    };
    let error: ErrorResponse = quick_xml::de::from_reader(&response.body[..]).unwrap_or_default();
    let message = describe_response(response);

    Err(match error.code.as_str() {
        "BadDigest"
        | "ConditionalRequestConflict"
        | "IncompleteBody"
        | "KMS.ThrottlingException"
        | "OperationAborted"
        | "RequestTimeout"
        | "SlowDown"
        | "ThrottlingException" => busy(message),
        "EntityTooLarge" => DeliveryVerdict::too_large(message),
        "AccessDenied"
        | "AllAccessDisabled"
        | "AuthorizationHeaderMalformed"
        | "InvalidBucketName"
        | "InvalidURI"
        | "KeyTooLongError"
        | "NoSuchBucket"
        | "PermanentRedirect"
        | "TemporaryRedirect"
        | "XMinioInvalidObjectName"
            if is_routed =>
        {
            deferred(message)
        }
        _ => by_status,
    })
}

//! Schema-driven conversion between OTLP/JSON and protobuf bytes, without intermediate structs.
//!
//! It follows "JSON Protobuf Encoding" in the OTLP specification, which differs from standard
//! protobuf JSON in two ways: IDs are hexadecimal, and enums are written as numbers. Field names
//! are read in lowerCamelCase or snake_case and written in lowerCamelCase. 64-bit integers are read
//! as numbers or strings and written as strings. Unknown fields are skipped, and `null` means
//! absent.
//!
//! Like the OpenTelemetry Collector's receiver, the reader also accepts enum names, duplicate keys,
//! lone surrogates and invalid UTF-8.

mod error;
mod parser;
mod read;
mod response;
mod scalar;
mod write;

pub use error::{JsonError, Problem};
pub(crate) use parser::JsonParser;

use crate::lenient::decode_utf8;
use crate::schema::MessageName;
use crate::{Budget, Signal, Translated, WireError, check};

/// Converts a JSON request to protobuf.
///
/// Unless a message is duplicated, the output is canonical: fields in number order, no defaults,
/// minimal varints. It passes [`check`] under the same budget, except for the decoded size, which
/// only `check` estimates.
///
/// # Errors
/// Fails if the input is not a valid JSON request for `signal`, or exceeds `budget`.
pub fn to_protobuf(signal: Signal, json: &[u8], budget: &Budget) -> Result<Vec<u8>, JsonError> {
    let json = decode_utf8(json);
    read::message(MessageName::request(signal), json.as_bytes(), budget)
}

/// Like [`to_protobuf`], but skips and counts log records, spans and data points with an invalid value.
///
/// # Errors
/// Fails if the input is invalid outside of these items, has only invalid items, or exceeds `budget`.
pub fn translate(signal: Signal, json: &[u8], budget: &Budget) -> Result<Translated, JsonError> {
    let json = decode_utf8(json);
    let (body, skipped) = read::valid_items(MessageName::request(signal), json.as_bytes(), budget)?;
    match skipped.first_error {
        Some(error) if crate::count_items(signal, &body) == 0 => Err(error),
        error => Ok(Translated {
            body,
            dropped: skipped.count,
            reason: error.map(Into::into),
        }),
    }
}

/// Converts an encoded request to JSON, omitting unknown fields.
///
/// # Errors
/// Fails if the body is malformed.
pub fn from_protobuf(signal: Signal, body: &[u8]) -> Result<String, WireError> {
    check(signal, body, &Budget::UNLIMITED)?;
    Ok(write::message(MessageName::request(signal), body))
}

/// Converts a JSON `ExportProfilesServiceRequest` to protobuf.
///
/// # Errors
/// Fails if the input is invalid or exceeds `budget`.
pub fn profiles_to_protobuf(json: &[u8], budget: &Budget) -> Result<Vec<u8>, JsonError> {
    let json = decode_utf8(json);
    read::message(MessageName::ProfilesRequest, json.as_bytes(), budget)
}

/// Converts an encoded `ExportProfilesServiceRequest` to JSON, omitting unknown fields.
///
/// # Errors
/// Fails if the body is malformed.
pub fn profiles_from_protobuf(body: &[u8]) -> Result<String, WireError> {
    crate::check::check_message(MessageName::ProfilesRequest, body, &Budget::UNLIMITED)?;
    Ok(write::message(MessageName::ProfilesRequest, body))
}

#[cfg(test)]
mod tests;

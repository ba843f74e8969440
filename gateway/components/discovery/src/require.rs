//! Argument checks that many discovery components share.

use std::time::Duration;

use support::{ArgumentError, blocks::http_client::HttpClientArguments};

pub(super) fn positive(name: &'static str, value: Duration) -> Result<(), ArgumentError> {
    if value.is_zero() {
        return Err(ArgumentError::new(name, "must be greater than 0"));
    }
    Ok(())
}

pub(super) fn not_empty(name: &'static str, value: &str) -> Result<(), ArgumentError> {
    if value.is_empty() {
        return Err(ArgumentError::new(name, "must not be empty"));
    }
    Ok(())
}

pub(super) fn http_url(name: &'static str, value: &str) -> Result<(), ArgumentError> {
    let parsed = HttpClientArguments::default().at(value);
    parsed
        .map(drop)
        .map_err(|error| ArgumentError::new(name, error))
}

/// Requires exactly one of `secret_key` and `secret_key_file`.
pub(super) fn one_secret_key(inline: &str, file: &str) -> Result<(), ArgumentError> {
    if inline.is_empty() == file.is_empty() {
        return Err(ArgumentError::new(
            "secret_key",
            "or secret_key_file must be set, but not both",
        ));
    }
    Ok(())
}

/// Rejects HTTP credentials, which would replace the provider's `Authorization` header.
pub(super) fn no_http_credentials(
    client: &HttpClientArguments,
    instead: &str,
) -> Result<(), ArgumentError> {
    client.credentials().next().map_or(Ok(()), |name| {
        Err(ArgumentError::new(
            name,
            format!("cannot be used with {instead}; remove it"),
        ))
    })
}

//! Argument checks that many discovery components share.

use std::time::Duration;

use common::{ArgumentError, blocks::http_client::HttpClientArguments};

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

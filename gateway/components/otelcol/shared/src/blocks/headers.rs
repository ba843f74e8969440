//! The `headers` argument of clients.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue};
use syntax::value::OptionalSecret;

/// Headers that the protocol sets. A configured value would contradict the actual request.
const RESERVED: [&str; 8] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A configured header cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("headers: {part} of {name:?} is not valid in an HTTP header")]
    Invalid { part: &'static str, name: String },
    #[error("headers: {0:?} is set by the protocol itself; remove it")]
    Reserved(String),
}

/// Validates the configured headers. Values are marked sensitive, since many are credentials.
///
/// # Errors
/// Fails with a message that names the header but never its value.
pub fn header_map(headers: &BTreeMap<String, OptionalSecret>) -> Result<HeaderMap, HeaderError> {
    let mut map = HeaderMap::with_capacity(headers.len());
    for (name, value) in headers {
        let fault = |part| HeaderError::Invalid {
            part,
            name: name.to_owned(),
        };
        let key: HeaderName = name.parse().map_err(|_| fault("the name"))?;
        if RESERVED.contains(&key.as_str()) || key.as_str().starts_with("grpc-") {
            return Err(HeaderError::Reserved(name.to_owned()));
        }
        let mut value = HeaderValue::from_str(value.expose()).map_err(|_| fault("the value"))?;
        value.set_sensitive(true);
        map.insert(key, value);
    }
    Ok(map)
}

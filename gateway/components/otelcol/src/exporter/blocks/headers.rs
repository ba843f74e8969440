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

/// Validates the configured headers. Values are marked sensitive, since many are credentials.
///
/// # Errors
/// Fails with a message that names the header but never its value.
pub fn header_map(headers: &BTreeMap<String, OptionalSecret>) -> Result<HeaderMap, String> {
    let mut map = HeaderMap::with_capacity(headers.len());
    for (name, value) in headers {
        let fault =
            |what: &str| format!("headers: {what} of {name:?} is not valid in an HTTP header");
        let key: HeaderName = name.parse().map_err(|_| fault("the name"))?;
        if RESERVED.contains(&key.as_str()) || key.as_str().starts_with("grpc-") {
            return Err(format!(
                "headers: {name:?} is set by the protocol itself; remove it"
            ));
        }
        let mut value = HeaderValue::from_str(value.expose()).map_err(|_| fault("the value"))?;
        value.set_sensitive(true);
        map.insert(key, value);
    }
    Ok(map)
}

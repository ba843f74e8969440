//! The headers by which an OTLP exporter detects that its receiver is another Corten.

use http::{HeaderMap, HeaderName, HeaderValue, header::USER_AGENT};

/// The request header whose value is the same for all attempts of a request. On both sides it also
/// travels in the request's metadata, and so reaches the cluster node that stores the data.
pub const REQUEST_ID: &str = "corten-request-id";

/// [`REQUEST_ID`] as a header name.
pub static REQUEST_ID_HEADER: HeaderName = HeaderName::from_static(REQUEST_ID);

/// The response header that lists the receiver's features, separated by commas.
static FEATURES_HEADER: HeaderName = HeaderName::from_static("corten-features");

/// The features of a Corten receiver. All of them deduplicate by [`REQUEST_ID`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceiverFeatures {
    /// Whether it accepts zstd, including [columnar](crate::batch::columns) bodies.
    pub zstd: bool,
}

impl ReceiverFeatures {
    /// Reads the features from a response. Returns `None` for other receivers.
    pub fn parse(response: &HeaderMap) -> Option<Self> {
        let list = response.get(&FEATURES_HEADER)?.to_str().ok()?;
        let has = |feature: &str| list.split(',').any(|name| name.trim() == feature);
        has("dedup").then(|| Self {
            zstd: has("zstd-columns"),
        })
    }

    /// Adds the features to the response, if the request came from a Corten.
    pub fn advertise(self, request: &HeaderMap, response: &mut HeaderMap) {
        let agent = request.get(USER_AGENT);
        if agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Corten/"))
            || request.contains_key(&REQUEST_ID_HEADER)
        {
            let list = if self.zstd {
                "dedup,zstd-columns"
            } else {
                "dedup"
            };
            response.insert(&FEATURES_HEADER, HeaderValue::from_static(list));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_advertised_only_to_corten() {
        for (agent, is_corten) in [(crate::net::client::USER_AGENT, true), ("Alloy/1", false)] {
            for zstd in [false, true] {
                let mut request = HeaderMap::new();
                let mut response = HeaderMap::new();
                request.insert(USER_AGENT, HeaderValue::from_static(agent));
                let features = ReceiverFeatures { zstd };
                features.advertise(&request, &mut response);
                assert_eq!(
                    ReceiverFeatures::parse(&response),
                    is_corten.then_some(features)
                );
            }
        }
    }
}

//! Follows the redirect from a standby server to the active one.
//!
//! Unlike other HTTP clients, Vault's repeats the method, body and token for every kind of redirect.

use bytes::Bytes;
use engine::graph::ComponentError;
use http::{Response, header::LOCATION};
use url::Url;

/// Returns the URL that a response redirects to, if any.
pub(super) fn find_location(
    current: &Url,
    response: &Response<Bytes>,
) -> Result<Option<Url>, ComponentError> {
    let location = response.headers().get(LOCATION);
    let Some(location) = location.filter(|_| response.status().is_redirection()) else {
        return Ok(None);
    };

    let next = current
        .join(&String::from_utf8_lossy(location.as_bytes()))
        .map_err(|error| format!("Vault redirected to an invalid URL: {error}"))?;
    if current.scheme() == "https" && next.scheme() != "https" {
        return Err("refusing a redirect from HTTPS to HTTP, which would expose the credentials; correct Vault's api_addr".into());
    }
    Ok(Some(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_may_change_the_host_but_not_drop_tls() {
        let standby = Url::parse("https://standby/v1/a").unwrap();
        let follow = |location: &str| {
            let response = Response::builder().status(307).header(LOCATION, location);
            find_location(&standby, &response.body(Bytes::new()).unwrap())
        };

        assert_eq!(
            follow("https://active/v1/a").unwrap().unwrap().host_str(),
            Some("active")
        );
        assert!(follow("http://active/v1/a").is_err());
    }
}

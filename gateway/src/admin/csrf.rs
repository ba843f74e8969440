//! Protects the admin server from cross-site request forgery (CSRF) and DNS rebinding. Any page in
//! an operator's browser can send requests to loopback.
//!
//! Browsers do not always identify the origin: image requests have no `Origin`, and
//! `Sec-Fetch-Site` is only sent to loopback and HTTPS servers. On other addresses, state changes
//! therefore require POST, for which every browser sends `Origin`.

use std::net::{IpAddr, SocketAddr};

use axum::{
    extract::Request,
    http::{
        HeaderName, StatusCode,
        header::{HOST, ORIGIN},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};

/// The header in which a browser reports how the requesting page relates to this server.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Whether a GET may reload the configuration, as in Alloy. This is only safe on loopback, where
/// browsers mark cross-site GET requests.
pub(super) fn may_reload_by_get(listen: SocketAddr) -> bool {
    listen.ip().is_loopback()
}

/// Refuses cross-site requests. On loopback it also refuses other host names, which indicate DNS
/// rebinding.
pub(super) async fn check(listen: SocketAddr, request: Request, next: Next) -> Response {
    match refusal_reason(listen, &request) {
        None => next.run(request).await,
        Some(reason) => (StatusCode::FORBIDDEN, format!("refused: {reason}\n")).into_response(),
    }
}

fn refusal_reason(listen: SocketAddr, request: &Request) -> Option<&'static str> {
    let text = |name| {
        request
            .headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let host = text(HOST).or_else(|| {
        request
            .uri()
            .authority()
            .map(|authority| authority.as_str())
    });
    // Pages cannot set this header. It takes precedence because a reverse proxy rewrites Host, so
    // that Origin and Host differ.
    let site = text(SEC_FETCH_SITE);
    match (text(ORIGIN), host) {
        _ if site.is_some_and(|site| matches!(site, "cross-site" | "same-site")) => {
            Some("cross-site request (Sec-Fetch-Site)")
        }
        (Some(origin), host) if site != Some("same-origin") && !same_origin(origin, host) => {
            Some("cross-origin request")
        }
        (_, Some(host)) if listen.ip().is_loopback() && !is_loopback_name(host) => {
            Some("the Host header is not a loopback address or localhost")
        }
        _ => None,
    }
}

fn same_origin(origin: &str, host: Option<&str>) -> bool {
    let authority = origin.split_once("://").map(|(_, authority)| authority);
    authority.is_some() && authority == host
}

fn is_loopback_name(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>();
    name == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_loopback_host_names() {
        for host in [
            "localhost",
            "localhost:12345",
            "127.0.0.1:1",
            "127.9.9.9",
            "[::1]:12345",
        ] {
            assert!(is_loopback_name(host), "{host}");
        }
        for host in [
            "evil.example:12345",
            "10.0.0.1",
            "localhost.evil.example",
            "",
        ] {
            assert!(!is_loopback_name(host), "{host}");
        }
    }

    #[test]
    fn cross_site_requests_are_refused() {
        let loopback = "127.0.0.1:12345";
        let open = "0.0.0.0:12345";
        for (listen, name, value, refused) in [
            (loopback, "sec-fetch-site", "cross-site", true),
            (loopback, "sec-fetch-site", "same-site", true),
            (loopback, "sec-fetch-site", "same-origin", false),
            (loopback, "sec-fetch-site", "none", false),
            (loopback, "origin", "http://evil.example", true),
            (loopback, "origin", "http://127.0.0.1:12345", false),
            (open, "sec-fetch-site", "cross-site", true),
            (open, "origin", "http://evil.example", true),
            (open, "user-agent", "curl", false),
        ] {
            let request = Request::builder()
                .header(HOST, loopback)
                .header(name, value)
                .body(axum::body::Body::empty())
                .unwrap();
            let found = refusal_reason(listen.parse().unwrap(), &request);
            assert_eq!(
                found.is_some(),
                refused,
                "{listen} {name} {value}: {found:?}"
            );
        }
    }

    #[test]
    fn same_origin_requests_through_a_proxy_are_allowed() {
        for (host, site, refused) in [
            ("127.0.0.1:12345", Some("same-origin"), false),
            ("127.0.0.1:12345", Some("cross-site"), true),
            ("127.0.0.1:12345", None, true),
            // DNS rebinding.
            ("corten.example", Some("same-origin"), true),
        ] {
            let mut request = Request::builder()
                .header(HOST, host)
                .header(ORIGIN, "https://corten.example");
            if let Some(site) = site {
                request = request.header(SEC_FETCH_SITE, site);
            }
            let request = request.body(axum::body::Body::empty()).unwrap();
            let found = refusal_reason("127.0.0.1:12345".parse().unwrap(), &request);
            assert_eq!(found.is_some(), refused, "{host} {site:?}: {found:?}");
        }
    }

    #[test]
    fn get_reloads_only_on_loopback() {
        for (listen, may) in [
            ("127.0.0.1:1", true),
            ("[::1]:1", true),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("10.0.0.1:1", false),
        ] {
            assert_eq!(may_reload_by_get(listen.parse().unwrap()), may, "{listen}");
        }
    }

    #[test]
    fn origin_must_match_host() {
        assert!(same_origin(
            "http://127.0.0.1:12345",
            Some("127.0.0.1:12345")
        ));
        assert!(!same_origin("http://evil.example", Some("127.0.0.1:12345")));
        assert!(!same_origin("null", Some("127.0.0.1:12345")));
    }
}

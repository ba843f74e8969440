//! Protects the admin server from cross-site request forgery (CSRF) and DNS rebinding. Any page in
//! an operator's browser can send requests to loopback.
//!
//! Browsers do not always identify the origin: image requests have no `Origin`, and
//! `Sec-Fetch-Site` is only sent to loopback and HTTPS servers. On other addresses, state changes
//! therefore require POST, for which every browser sends `Origin`.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use axum::{
    extract::Request,
    http::{
        HeaderName, Method, StatusCode,
        header::{HOST, ORIGIN},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};

/// The header in which a browser reports how the requesting page relates to this server.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The paths at which a GET can reload, probe a target, take a profile or stream data.
const NOT_PAGES: [&str; 4] = ["/-/", "/api/", "/debug/", "/watch/"];

/// Whether a GET may reload the configuration, as in Alloy. This is only safe on loopback, where
/// browsers mark cross-site GET requests.
pub(super) fn may_reload_by_get(listen: SocketAddr) -> bool {
    listen.ip().is_loopback()
}

/// Refuses cross-site requests, except links to the pages under `prefix`. On loopback it also refuses
/// other host names, which indicate DNS rebinding.
pub(super) async fn check(
    listen: SocketAddr,
    prefix: Arc<str>,
    request: Request,
    next: Next,
) -> Response {
    match refusal_reason(listen, &prefix, &request) {
        None => next.run(request).await,
        Some(reason) => (StatusCode::FORBIDDEN, format!("refused: {reason}\n")).into_response(),
    }
}

fn refusal_reason(listen: SocketAddr, prefix: &str, request: &Request) -> Option<&'static str> {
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
    let is_foreign = matches!(site, Some("cross-site" | "same-site"));
    match (text(ORIGIN), host) {
        _ if is_foreign && !opens_page(prefix, request) => {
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

/// Whether the request opens a page in a tab. That changes nothing, and the other site cannot read
/// the response.
fn opens_page(prefix: &str, request: &Request) -> bool {
    let headers = request.headers();
    let path = request.uri().path();
    let unprefixed = path.strip_prefix(prefix).unwrap_or(path);
    request.method() == Method::GET
        && headers
            .get("sec-fetch-mode")
            .is_some_and(|mode| mode == "navigate")
        && headers
            .get("sec-fetch-dest")
            .is_none_or(|place| place == "document")
        && !NOT_PAGES
            .iter()
            .any(|start| path.starts_with(start) || unprefixed.starts_with(start))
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
            let found = refusal_reason(listen.parse().unwrap(), "", &request);
            assert_eq!(
                found.is_some(),
                refused,
                "{listen} {name} {value}: {found:?}"
            );
        }
    }

    #[test]
    fn links_from_other_sites_open_only_pages() {
        let local = "127.0.0.1:12345";
        for (method, path, host, mode, place, refused) in [
            ("GET", "/ui/queues", local, "navigate", "document", false),
            ("GET", "/", local, "navigate", "document", false),
            ("GET", "/ui/queues", local, "navigate", "iframe", true),
            ("GET", "/ui/queues", local, "no-cors", "image", true),
            (
                "GET",
                "/ui/queues",
                "other.example",
                "navigate",
                "document",
                true,
            ),
            (
                "POST",
                "/ui/queues/pause",
                local,
                "navigate",
                "document",
                true,
            ),
            ("GET", "/-/reload", local, "navigate", "document", true),
            (
                "GET",
                "/debug/pprof/profile",
                local,
                "navigate",
                "document",
                true,
            ),
            (
                "GET",
                "/ui/api/v0/web/debug/a",
                local,
                "navigate",
                "document",
                true,
            ),
        ] {
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header(HOST, host)
                .header(SEC_FETCH_SITE, "cross-site")
                .header("sec-fetch-mode", mode)
                .header("sec-fetch-dest", place)
                .body(axum::body::Body::empty())
                .unwrap();
            let found = refusal_reason(local.parse().unwrap(), "/ui", &request);
            assert_eq!(found.is_some(), refused, "{method} {path} {place}");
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
            let found = refusal_reason("127.0.0.1:12345".parse().unwrap(), "", &request);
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

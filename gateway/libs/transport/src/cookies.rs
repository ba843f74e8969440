//! A bounded cookie jar. Load balancers use cookies for session affinity, and many probed sites
//! require them across redirects.

use cookie_store::{Cookie, CookieDomain, CookieStore};
use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use url::Url;

/// Maximum number of cookies. A load balancer sets one or two, and further ones are ignored.
const COOKIES_MAX: usize = 50;

/// Maximum size of a cookie in bytes, as in browsers.
const COOKIE_BYTES_MAX: usize = 4096;

/// Cookies from earlier responses.
#[derive(Debug, Default)]
pub struct CookieJar(Mutex<CookieStore>);

impl CookieJar {
    /// Stores the cookies that a response for `url` sets, and removes those that it expires.
    pub fn keep(&self, url: &Url, headers: &HeaderMap) {
        let mut store = self.0.lock();
        let lines = headers.get_all(header::SET_COOKIE).iter();
        for cookie in lines.filter_map(|line| parse(url, line)) {
            let domain = String::from(&cookie.domain);
            let has_room = store.iter_unexpired().count() < COOKIES_MAX
                || store.contains(&domain, &cookie.path, cookie.name());
            if has_room && store.insert(cookie, url).is_ok() {
                // The store never removes expired cookies by itself.
                let live = store.iter_unexpired().cloned().map(Ok::<_, ()>);
                let live = CookieStore::from_cookies(live, false);
                *store = live.unwrap_or_default();
            }
        }
    }

    /// Returns the `Cookie` header for a request to `url`, if any cookie applies.
    pub fn header(&self, url: &Url) -> Option<HeaderValue> {
        let store = self.0.lock();
        let pairs: Vec<String> = store
            .get_request_values(url)
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let mut value = HeaderValue::from_str(&pairs.join("; ")).ok()?;
        value.set_sensitive(true);
        (!value.is_empty()).then_some(value)
    }
}

/// Parses a `Set-Cookie` header, unless it is too large or applies to a whole top-level domain.
fn parse(url: &Url, line: &HeaderValue) -> Option<Cookie<'static>> {
    if line.len() > COOKIE_BYTES_MAX {
        return None;
    }
    let cookie = Cookie::parse(line.to_str().ok()?, url).ok()?;
    let is_top_level = matches!(&cookie.domain, CookieDomain::Suffix(domain)
        if !domain.contains('.') && url.host_str() != Some(domain));
    (!is_top_level).then(|| cookie.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(lines: &[&str], uri: &str) -> Option<String> {
        let jar = CookieJar::default();
        for line in lines {
            let mut headers = HeaderMap::new();
            headers.insert(header::SET_COOKIE, line.parse().unwrap());
            jar.keep(
                &"https://backend.example/v1/logs".parse().unwrap(),
                &headers,
            );
        }
        jar.header(&uri.parse().unwrap())
            .map(|value| value.to_str().unwrap().to_owned())
    }

    #[test]
    fn cookies_are_sent_only_to_their_origin() {
        let to = "https://backend.example/v1/logs";
        for (line, uri, sent) in [
            ("lb=a; HttpOnly", to, Some("lb=a")),
            ("lb=a; Path=/", "https://backend.example/", Some("lb=a")),
            ("lb=a", "https://backend.example/v1", Some("lb=a")),
            ("lb=a", "https://backend.example/v10", None),
            ("lb=a", "https://other/v1/logs", None),
            ("lb=a; Domain=other", "https://other/v1/logs", None),
            ("lb=a; Secure", "http://backend.example/v1/logs", None),
            ("lb=a; Domain=example", to, None),
            (
                "lb=a; Domain=backend.example",
                "https://a.backend.example/v1",
                Some("lb=a"),
            ),
            ("lb=a; Secure", to, Some("lb=a")),
            ("lb=a; Max-Age=0", to, None),
            (
                "lb=a; Max-Age=-5; Expires=Tue, 01 Jan 2999 00:00:00 GMT",
                to,
                None,
            ),
            ("lb=a; Expires=Thu, 01 Jan 1970 00:00:00 GMT", to, None),
            ("lb=a; Max-Age=9223372036854775807", to, Some("lb=a")),
            ("=a", to, None),
            ("no pair", to, None),
        ] {
            assert_eq!(after(&[line], uri).as_deref(), sent, "{line} for {uri}");
        }
        assert_eq!(after(&["lb=a", "lb=b", "x=1"], to).unwrap(), "lb=b; x=1");
        assert_eq!(after(&["lb=a", "lb=a; Max-Age=0"], to), None);
    }

    #[test]
    fn jar_size_is_limited() {
        let lines: Vec<_> = (0..2 * COOKIES_MAX)
            .map(|number| format!("c{number}=x"))
            .collect();
        let lines: Vec<_> = lines.iter().map(String::as_str).collect();
        let sent = after(&lines, "https://backend.example/v1/logs").unwrap();
        assert_eq!(sent.split("; ").count(), COOKIES_MAX);
        assert_eq!(
            after(
                &["c=1", &format!("d={}", "x".repeat(5000))],
                "https://backend.example/v1"
            ),
            Some("c=1".into())
        );
    }
}

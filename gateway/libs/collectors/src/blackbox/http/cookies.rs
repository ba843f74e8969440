//! A cookie jar for one probe. Many sites require their cookies across redirects.

use http::{HeaderMap, HeaderValue, header};
use url::Url;

/// Maximum number of cookies per probe.
const COOKIES_MAX: usize = 50;

#[derive(Debug, Default)]
pub(super) struct CookieJar(Vec<Cookie>);

#[derive(Debug)]
struct Cookie {
    name: String,
    value: String,
    /// The `Domain` attribute, or else the host that set the cookie.
    domain: String,
    /// Whether the cookie also applies to subdomains.
    is_shared: bool,
    path: String,
    is_secure: bool,
}

impl CookieJar {
    /// Stores the cookies of a response from `url`.
    pub(super) fn keep(&mut self, url: &Url, headers: &HeaderMap) {
        let lines = headers.get_all(header::SET_COOKIE).iter();
        for cookie in lines.filter_map(|line| parse(url, line.to_str().ok()?)) {
            self.0.retain(|old| {
                (&old.name, &old.domain, &old.path) != (&cookie.name, &cookie.domain, &cookie.path)
            });
            if self.0.len() < COOKIES_MAX {
                self.0.push(cookie);
            }
        }
    }

    /// Builds the `Cookie` header for a request to `url`.
    pub(super) fn header(&self, url: &Url) -> Option<HeaderValue> {
        let host = url.host_str().unwrap_or_default();
        let fitting = self.0.iter().filter(|cookie| {
            (host == cookie.domain || (cookie.is_shared && is_below(host, &cookie.domain)))
                && is_within(url.path(), &cookie.path)
                && (!cookie.is_secure || url.scheme() == "https")
        });
        let pairs: Vec<String> = fitting
            .map(|cookie| format!("{}={}", cookie.name, cookie.value))
            .collect();
        if pairs.is_empty() {
            None
        } else {
            HeaderValue::from_str(&pairs.join("; ")).ok()
        }
    }
}

fn is_below(host: &str, domain: &str) -> bool {
    let rest = host.strip_suffix(domain);
    rest.is_some_and(|rest| rest.ends_with('.'))
}

fn is_within(path: &str, folder: &str) -> bool {
    let rest = path.strip_prefix(folder);
    rest.is_some_and(|rest| folder.ends_with('/') || rest.is_empty() || rest.starts_with('/'))
}

fn parse(url: &Url, line: &str) -> Option<Cookie> {
    let mut parts = line.split(';').map(str::trim);
    let (name, value) = parts.next()?.split_once('=')?;
    let host = url.host_str()?;
    let folder = url.path().rsplit_once('/').map_or("", |(folder, _)| folder);
    let mut cookie = Cookie {
        name: name.trim().to_owned(),
        value: value.trim().to_owned(),
        domain: host.to_owned(),
        is_shared: false,
        path: if folder.is_empty() { "/" } else { folder }.to_owned(),
        is_secure: false,
    };
    for part in parts {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        match &*key.to_ascii_lowercase() {
            "domain" if !value.is_empty() => {
                let domain = value.trim_start_matches('.').to_ascii_lowercase();
                // Reject cookies for other domains and for top-level domains.
                let is_own = host == domain || (domain.contains('.') && is_below(host, &domain));
                if !is_own {
                    return None;
                }
                (cookie.domain, cookie.is_shared) = (domain, true);
            }
            "path" if value.starts_with('/') => cookie.path = value.to_owned(),
            "secure" => cookie.is_secure = true,
            _ => {}
        }
    }
    Some(cookie)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_respect_domain_path_and_secure() {
        let table = [
            ("a=1", "https://x.example/login/next", "a=1"),
            ("a=1", "https://x.example/other", ""),
            ("a=1; Path=/", "https://x.example/other", "a=1"),
            ("a=1; Path=/", "https://y.example/", ""),
            (
                "a=1; Path=/; Domain=x.example",
                "https://y.x.example/",
                "a=1",
            ),
            ("a=1; Path=/; Domain=example", "https://x.example/", ""),
            ("a=1; Path=/; Secure", "http://x.example/", ""),
        ];
        for (line, url, expected) in table {
            let mut headers = HeaderMap::new();
            headers.append(header::SET_COOKIE, HeaderValue::from_static(line));
            let mut jar = CookieJar::default();
            jar.keep(&"https://x.example/login/".parse().unwrap(), &headers);
            let found = jar.header(&url.parse().unwrap());
            let found = found.map_or(String::new(), |found| found.to_str().unwrap().to_owned());
            assert_eq!(found, expected, "{line} {url}");
        }
    }
}

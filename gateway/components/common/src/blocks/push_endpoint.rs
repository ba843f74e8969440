//! What the `endpoint` blocks of `loki.write` and `pyroscope.write` have in common: a backend that
//! requests are pushed to.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::Tenant,
    boxed,
    delivery::{Endpoint, Endpoints, Retry, Verdict},
    net::tenant::TENANT_HEADER,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri};
use md5::{Digest, Md5};

use super::{
    http_client::{HttpClient, HttpClientArguments},
    user,
};

/// A backend, and how it is spoken to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct PushEndpoint {
    /// Where requests go: of a Loki the whole URL, as in `http://loki:3100/loki/api/v1/push`, of a
    /// Pyroscope its address, as in `http://pyroscope:4040`.
    #[attr]
    pub url: String,
    #[squash]
    pub client: HttpClientArguments,
    /// Headers of each request.
    #[attr(default)]
    pub headers: BTreeMap<String, String>,
    /// The longest pause between two attempts.
    #[attr(default = "5m")]
    pub max_backoff_period: Duration,
    /// Attempts after which data is dropped, and kept no longer; 0 is never. In Alloy the default is 10,
    /// which loses what the backend does not take for some minutes.
    #[attr(default = 0)]
    pub max_backoff_retries: u32,
    /// The pause after the first failure; each is twice as long as the one before.
    #[attr(default = "500ms")]
    pub min_backoff_period: Duration,
    /// A name by which its queue is known. Endpoints without a name are known by their URL.
    #[attr(default)]
    pub name: String,
    /// How long one attempt may take.
    #[attr(default = "10s")]
    pub remote_timeout: Duration,
    /// Whether what the backend answers with 429 is sent again; otherwise it is dropped and counted.
    #[attr(default = true)]
    pub retry_on_http_429: bool,
}

/// Bytes of an answer that are read: a sentence about what is wrong.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// By how much each pause is longer than the one before, as in Alloy.
const BACKOFF_GROWTH: f64 = 2.0;

/// By how much of itself a pause may be shorter or longer, so that nodes do not retry in step.
const BACKOFF_SPREAD: f64 = 0.2;

impl PushEndpoint {
    fn check(&self) -> Result<(), (&'static str, String)> {
        self.header_map().map_err(|message| ("headers", message))?;
        for (argument, time) in [
            ("min_backoff_period", self.min_backoff_period),
            ("max_backoff_period", self.max_backoff_period),
            ("remote_timeout", self.remote_timeout),
        ] {
            if time.is_zero() {
                return Err((argument, "must be above zero".to_owned()));
            }
        }
        Ok(())
    }

    /// A variable that is not set must not keep everything else from working.
    fn warnings(&self) -> Option<(&'static str, String)> {
        let why = self.url().err()?;
        Some(("url", format!("{why}; without it what comes waits")))
    }

    /// Where requests go, without the user that the argument may name.
    ///
    /// # Errors
    /// If it is no URL of a server.
    pub fn url(&self) -> Result<Uri, String> {
        let text = self.shown_url();
        let wrong = || format!("is {text:?}, expected http:// or https:// and a host");
        let url: Uri = text.parse().map_err(|_| wrong())?;
        let is_http = matches!(url.scheme_str(), Some("http" | "https"));
        match is_http && url.host().is_some() {
            true => Ok(url),
            false => Err(wrong()),
        }
    }

    /// The host and port in the URL, by which metrics are told apart.
    pub fn host(&self) -> String {
        let url = self.url().unwrap_or_default();
        let host = url.authority().map_or("", |authority| authority.as_str());
        host.to_owned()
    }

    /// The URL as it may be shown: without a name and a password.
    pub fn shown_url(&self) -> String {
        user::split(&self.url).0
    }

    /// How requests are sent: also in whose name.
    fn client(&self) -> HttpClientArguments {
        let mut client = self.client.clone();
        if !client.has_credentials() {
            client.basic_auth = user::split(&self.url).1;
        }
        client
    }

    /// What tells it from the other endpoints: its URL, and who writes there, but no password.
    fn place(&self) -> String {
        match user::split(&self.url) {
            (url, Some(account)) => format!("{}@{url}", account.username),
            (url, None) => url,
        }
    }

    /// The headers of each request.
    ///
    /// # Errors
    /// If one of them is none.
    pub fn header_map(&self) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| format!("has {name:?}, which is no name of a header"))?;
            let value = HeaderValue::from_str(value)
                .map_err(|_| format!("has {name:?}, whose value cannot stand in a header"))?;
            headers.insert(header, value);
        }
        Ok(headers)
    }

    /// What happens after an attempt that failed.
    pub fn retry(&self) -> Retry {
        Retry {
            enabled: true,
            initial: self.min_backoff_period,
            max: self.max_backoff_period.max(self.min_backoff_period),
            multiplier: BACKOFF_GROWTH,
            randomization: BACKOFF_SPREAD,
            max_elapsed: self.patience(),
        }
    }

    /// After how long a request is given up: the pauses between as many attempts as are allowed.
    fn patience(&self) -> Option<Duration> {
        if self.max_backoff_retries == 0 {
            return None;
        }
        let longest = self.max_backoff_period.max(self.min_backoff_period);
        let mut pause = self.min_backoff_period;
        let mut all = Duration::ZERO;
        for _ in 0..self.max_backoff_retries {
            all = all.saturating_add(pause);
            pause = pause.saturating_mul(2).min(longest);
        }
        Some(all)
    }
}

/// Sends requests to an endpoint.
pub struct Pusher {
    client: HttpClient,
    url: Result<Uri, String>,
    headers: HeaderMap,
    timeout: Duration,
}

impl Pusher {
    /// A client that has opened nothing yet.
    ///
    /// # Errors
    /// A sentence that names the argument at fault.
    pub fn new(endpoint: &PushEndpoint) -> Result<Self, String> {
        Ok(Self {
            client: HttpClient::new(&endpoint.client())?,
            url: endpoint.url().map_err(|why| format!("url {why}")),
            headers: endpoint.header_map()?,
            timeout: endpoint.remote_timeout,
        })
    }

    /// The endpoint's URL.
    ///
    /// # Errors
    /// If it has none to which requests can be sent.
    pub fn url(&self) -> Result<&Uri, String> {
        self.url.as_ref().map_err(String::clone)
    }

    /// Makes one attempt to send a body to a URL of the endpoint, in the name of a tenant.
    ///
    /// # Errors
    /// What to make of it that nothing answers.
    #[boxed]
    pub async fn post(
        &self,
        url: Uri,
        (content, attempt): (HeaderMap, u32),
        tenant: &Tenant,
        body: Bytes,
    ) -> Result<Response<Bytes>, Verdict> {
        let mut private = self.headers.clone();
        // A tenant consists of characters that may stand in a header.
        if !tenant.as_str().is_empty()
            && let Ok(value) = HeaderValue::from_str(tenant.as_str())
        {
            private.insert(TENANT_HEADER, value);
        }
        retry_attempt(attempt, &mut private);
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = url;
        *request.headers_mut() = content;
        let (timeout, bytes_max) = (self.timeout, ANSWER_BYTES_MAX);
        let answer = self.client.deliver(request, &private, timeout, bytes_max);
        match answer.await {
            Ok(answer) => Ok(answer),
            Err(message) => Err(no_answer(&self.client, message).await),
        }
    }
}

/// What to make of a request that got no answer: without credentials it was not even sent.
#[boxed]
pub async fn no_answer(client: &HttpClient, message: String) -> Verdict {
    match client.check_credentials().await {
        Ok(()) => Verdict::no_answer(message),
        Err(message) => Verdict::Unready { message },
    }
}

/// Says how often a request came back before: Mimir asks for longer pauses the more often that was.
pub fn retry_attempt(attempt: u32, headers: &mut HeaderMap) {
    if attempt > 0 {
        headers.insert(RETRY_ATTEMPT, attempt.into());
    }
}

const RETRY_ATTEMPT: HeaderName = HeaderName::from_static("retry-attempt");

/// The endpoints as those of a component that has a queue for each of them, and whose data they get that says nothing
/// of it.
///
/// # Errors
/// If two of them are the same.
pub fn endpoints<'e>(
    component: &Arc<str>,
    endpoints: impl Iterator<Item = (&'e PushEndpoint, &'e str)>,
) -> Result<Arc<Endpoints>, String> {
    let endpoints: Vec<_> = endpoints.collect();
    let places = endpoints
        .iter()
        .map(|(endpoint, tenant)| match endpoint.name.as_str() {
            "" => {
                let account = endpoint.client().basic_auth;
                let account = account.map(|account| account.username);
                let rest = format!("{tenant} {account:?} {:?}", endpoint.headers);
                (short_hash(&endpoint.place()), rest)
            }
            name => (name.to_owned(), String::new()),
        });
    let keys = keys(&places.collect::<Vec<_>>());
    let twice = (1..keys.len()).find(|at| keys[..*at].contains(&keys[*at]));
    if let Some(host) = twice.map(|at| endpoints[at].0.host()) {
        return Err(format!("at {host} is there twice, give each a name"));
    }
    let known = keys.into_iter().zip(&endpoints);
    let known = known.map(|(key, (endpoint, tenant))| Endpoint {
        key,
        is_named: !endpoint.name.is_empty(),
        target: {
            let account = endpoint.client().basic_auth.map(|account| account.username);
            format!(
                "{} {tenant} {account:?} {:?}",
                endpoint.url, endpoint.headers
            )
        },
    });
    Endpoints::new(component, known.collect())
}

/// What endpoints are known by: their places. Where several have one, as the tenants of a backend have, the rest of
/// what tells them apart counts too.
pub fn keys(endpoints: &[(String, String)]) -> Vec<String> {
    let key = |(place, rest): &(String, String)| {
        let there = endpoints.iter().filter(|(other, _)| other == place);
        match there.count() {
            1 => place.clone(),
            _ => format!("{place}~{}", short_hash(rest)),
        }
    };
    endpoints.iter().map(key).collect()
}

fn short_hash(text: &str) -> String {
    let digest = Md5::digest(text.as_bytes());
    digest[..3]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(text: &str) -> Result<PushEndpoint, String> {
        crate::testing::decode(text)
    }

    #[test]
    fn the_defaults_are_those_of_alloy_but_for_giving_up() {
        let endpoint = endpoint(r#"url = "http://user@loki:3100/loki/api/v1/push""#).unwrap();
        let retry = endpoint.retry();
        assert_eq!(retry.initial, Duration::from_millis(500));
        assert_eq!(retry.max, Duration::from_secs(300));
        assert_eq!(retry.max_elapsed, None);
        assert_eq!(endpoint.host(), "loki:3100");
    }

    #[test]
    fn a_user_in_the_url_is_sent_and_not_shown() {
        let endpoint = endpoint(r#"url = "http://me:key@loki:3100/push""#).unwrap();
        assert_eq!(endpoint.url().unwrap(), "http://loki:3100/push");
        assert_eq!(endpoint.shown_url(), "http://loki:3100/push");
        assert_eq!(endpoint.place(), "me@http://loki:3100/push");
        let account = endpoint.client().basic_auth.unwrap();
        assert_eq!(account.username, "me");
        assert_eq!(account.password.unwrap().expose(), "key");
    }

    #[test]
    fn retries_are_counted_by_their_pauses() {
        let text = "url = \"http://a\"\nmax_backoff_retries = 4\nmax_backoff_period = \"2s\"";
        let patience = endpoint(text).unwrap().retry().max_elapsed;
        let pauses = Duration::from_millis(500 + 1000 + 2000 + 2000);
        assert_eq!(patience, Some(pauses));
    }

    #[test]
    fn endpoints_are_told_apart() {
        let of = |texts: &[&str]| {
            let all: Vec<_> = texts.iter().map(|text| endpoint(text).unwrap()).collect();
            endpoints(&"a.b.c".into(), all.iter().map(|one| (one, ""))).map(drop)
        };
        let (one, named) = (r#"url = "http://a""#, "url = \"http://a\"\nname = \"b/d\"");
        assert_eq!(of(&[one, named, r#"url = "http://c""#]), Ok(()));
        let tenant = "url = \"http://a\"\nheaders = {\"X-Scope-OrgID\" = \"b\"}";
        assert_eq!(of(&[one, tenant]), Ok(()));
        for twice in [[one, one], [named, named]] {
            let error = of(&twice).unwrap_err();
            assert!(error.contains("at a is there twice"), "{error}");
        }
    }

    #[test]
    fn an_endpoint_without_a_url_is_no_error() {
        for url in ["", "loki:3100/push", "<URL>"] {
            let text = format!("url = {url:?}");
            let said = crate::testing::warnings::<PushEndpoint>(&text);
            assert!(said[0].contains("what comes waits"), "{said:?}");
            let pusher = Pusher::new(&endpoint(&text).unwrap()).unwrap();
            assert!(pusher.url().unwrap_err().contains("expected http://"));
        }
    }

    #[test]
    fn what_cannot_be_used_is_refused_by_name() {
        for (text, argument) in [
            ("url = \"http://a\"\nheaders = {\"a b\" = \"c\"}", "headers"),
            (
                "url = \"http://a\"\nremote_timeout = \"0s\"",
                "remote_timeout",
            ),
        ] {
            let error = endpoint(text).unwrap_err();
            assert!(error.contains(argument), "{text}: {error}");
        }
    }
}

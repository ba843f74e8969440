//! Polls a file in S3 or S3-compatible storage and exposes its content to other components.
//!
//! If `client` has no key, credentials come from the environment, a profile or the instance. Until
//! the first successful fetch, the content is empty and the component reports the error.
//!
//! ```alloy
//! remote.s3 "token" {
//!     path      = "s3://settings/token.txt"
//!     is_secret = true
//!
//!     client {
//!         region = "eu-central-1"
//!     }
//! }
//! ```

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cloud::sigv4::{self, Sigv4Error, Sigv4Signer};
use engine::graph::{self, ComponentContext, ComponentError};
use http::{StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use support::{
    ArgumentError,
    blocks::{
        http_client::{HttpClient, HttpClientArguments, TlsConfig, url},
        polled_url::poll_timer,
    },
};
use syntax::{OptionalSecret, Secret};
use tokio_util::sync::CancellationToken;

use super::CachedValue;

/// Maximum file size. Secrets, target lists and configurations are much smaller, and every change
/// is evaluated in memory.
const CONTENT_BYTES_MAX: usize = 8 << 20;

/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Lower limit of the poll interval, as in Alloy.
const POLL_MIN: Duration = Duration::from_secs(30);

/// Default region for S3-compatible services that have no regions.
const USUAL_REGION: &str = "us-east-1";

/// Characters to percent-encode in a URL path.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// The file to read and how to poll it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The file's location, as `s3://bucket/folder/file`.
    #[attr]
    path: String,
    /// Marks the content as a secret, which is never displayed and can only be used where secrets
    /// are accepted.
    #[attr(default = false)]
    is_secret: bool,
    /// How often to poll the file. Must be greater than 30 seconds.
    #[attr(default = "10m")]
    poll_frequency: Duration,
    /// S3 client settings.
    #[block]
    client: Option<ClientBlock>,
}

/// S3 client settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ClientBlock {
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks. To
    /// disable TLS entirely, use an `http://` endpoint.
    #[attr(default = false)]
    disable_ssl: bool,
    /// A custom endpoint to use instead of AWS, as `https://host:port`. Defaults to
    /// `AWS_ENDPOINT_URL_S3` or `AWS_ENDPOINT_URL`.
    #[attr(default)]
    endpoint: String,
    /// The access key ID.
    #[attr(default)]
    key: String,
    /// Region of the bucket.
    #[attr(default)]
    region: String,
    /// The secret access key.
    #[attr]
    secret: Option<Secret>,
    /// The region used to sign requests, if it differs from the bucket's.
    #[attr(default)]
    signing_region: String,
    /// Puts the bucket in the URL path instead of the host name, as most S3-compatible services
    /// require.
    #[attr(default = false)]
    use_path_style: bool,
}

impl ClientBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        let secret = self.secret.as_ref().map_or("", Secret::expose);
        if self.key.is_empty() != secret.is_empty() {
            return Err(ArgumentError::new(
                "key",
                "and secret must both be set, or neither",
            ));
        }
        match self.endpoint.as_str() {
            "" => Ok(()),
            endpoint => url(endpoint)
                .map(drop)
                .map_err(|why| ArgumentError::new("endpoint", why)),
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.poll_frequency <= POLL_MIN {
            return Err(ArgumentError::new("poll_frequency", "must be above 30s"));
        }
        self.bucket_and_key()
            .map(drop)
            .map_err(|why| ArgumentError::new("path", why))
    }

    /// Splits the path into bucket and object key.
    fn bucket_and_key(&self) -> Result<(&str, &str), String> {
        let parts = self.path.strip_prefix("s3://");
        let parts = parts.and_then(|parts| parts.split_once('/'));
        let parts = parts.filter(|(bucket, file)| !bucket.is_empty() && !file.is_empty());
        parts.ok_or_else(|| format!("{:?} is not of the form s3://bucket/file", self.path))
    }

    fn signer(&self) -> Result<Sigv4Signer, Sigv4Error> {
        let Some(client) = &self.client else {
            return Sigv4Signer::for_service("", "s3", None);
        };
        let region = match (&*client.signing_region, &*client.region) {
            ("", region) => region,
            (region, _) => region,
        };
        let key = client.secret.as_ref().map(|secret| (&*client.key, secret));
        let key = key.filter(|(name, _)| !name.is_empty());
        let signer = Sigv4Signer::for_service(region, "s3", key);
        match signer {
            // Most S3-compatible services have no regions.
            Err(_) if region.is_empty() && !client.endpoint.is_empty() => {
                Sigv4Signer::for_service(USUAL_REGION, "s3", key)
            }
            signer => signer,
        }
    }

    /// The URL of the object.
    fn url(
        &self,
        region: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Uri, ComponentError> {
        let (bucket, file) = self.bucket_and_key()?;
        let file = utf8_percent_encode(file, PATH);
        let client = self.client.as_ref();
        let own = client.map_or("", |client| &client.region);
        let region = if own.is_empty() { region } else { own };

        let endpoint = client.map_or("", |client| &client.endpoint);
        let endpoint = match endpoint {
            "" => sigv4::endpoint(("S3", "s3"), region, variable),
            endpoint => endpoint.to_owned(),
        };
        let endpoint = endpoint.trim_end_matches('/');

        // An IP address has no subdomains.
        let is_ip = url(endpoint)?
            .host()
            .is_some_and(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok());
        let in_path = is_ip || client.is_some_and(|client| client.use_path_style);
        let address = match endpoint.split_once("://") {
            // A wildcard certificate covers only one label, so bucket names with a dot need path
            // style.
            Some((scheme, host)) if !in_path && !bucket.contains('.') => {
                format!("{scheme}://{bucket}.{host}/{file}")
            }
            _ => format!("{endpoint}/{bucket}/{file}"),
        };
        Ok(url(&address)?)
    }
}

/// The exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The file's content.
    #[attr]
    content: OptionalSecret,
}

/// Polls the file.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    url: Uri,
    signer: Sigv4Signer,
    client: HttpClient,
    content: CachedValue<String>,
    /// Whether the initial fetch succeeded.
    is_fetched: AtomicBool,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let signer = arguments.signer()?;
        let is_any = arguments.client.as_ref();
        let tls_config = TlsConfig {
            insecure_skip_verify: is_any.is_some_and(|client| client.disable_ssl),
            ..TlsConfig::default()
        };
        let client = HttpClient::new(&HttpClientArguments {
            proxy_from_environment: true,
            follow_redirects: false,
            tls_config: Some(tls_config),
            ..HttpClientArguments::default()
        });
        Ok(Self {
            url: arguments.url(signer.region(), |name| std::env::var(name).ok())?,
            signer,
            client: client?,
            arguments,
            content: CachedValue::new(ctx),
            is_fetched: AtomicBool::new(false),
        })
    }

    fn exports(&self) -> Exports {
        let content = self.content.get();
        Exports {
            content: if self.arguments.is_secret {
                OptionalSecret::secret(content)
            } else {
                OptionalSecret::plain(content)
            },
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let mut polls = poll_timer(self.arguments.poll_frequency);
        if !self.is_fetched.load(Ordering::Relaxed) {
            polls.reset_immediately();
        }
        let exports = || self.exports();
        let follow = self
            .content
            .follow(polls, &stop, || self.fetch_object(), exports);
        follow.await;
        Ok(())
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        // Startup does not fail if the storage is unavailable.
        if let Ok(content) = self.fetch_object().await {
            self.content.set(content);
            self.is_fetched.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Component {
    async fn fetch_object(&self) -> Result<String, ComponentError> {
        let headers = self.signer.sign_get(&self.url).await?;
        let request = self
            .client
            .get_whole(&self.url, &headers, TIMEOUT, CONTENT_BYTES_MAX);
        let response = request.await?;
        let path = &self.arguments.path;
        let status = response.status();
        if status != StatusCode::OK {
            let body = String::from_utf8_lossy(response.body());
            return Err(format!(
                "{path}: {} returned {status}{}",
                self.url,
                error_details(&body)
            )
            .into());
        }
        let text = String::from_utf8(response.into_body().to_vec());
        Ok(text.map_err(|_| format!("{path} is not valid UTF-8"))?)
    }
}

/// Extracts the code and message from an S3 error response.
fn error_details(body: &str) -> String {
    let part = |name: &str| {
        let (_, rest) = body.split_once(&format!("<{name}>"))?;
        rest.split_once("</").map(|(text, _)| text)
    };
    match (part("Code"), part("Message")) {
        (Some(code), Some(message)) => format!(": {code}, {message}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    fn object_url(text: &str) -> Result<String, String> {
        let arguments = decode::<Arguments>(text)?;
        arguments
            .url("eu-west-1", |_| None)
            .map(|url| url.to_string())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn builds_object_urls() {
        for (text, expected) in [
            (
                "path = \"s3://settings/a b/c.txt\"",
                "https://settings.s3.eu-west-1.amazonaws.com/a%20b/c.txt",
            ),
            (
                "path = \"s3://my.settings/c\"",
                "https://s3.eu-west-1.amazonaws.com/my.settings/c",
            ),
            (
                "path = \"s3://a/b\"\nclient {\nendpoint = \"http://127.0.0.1:9000/\"\nuse_path_style = true\n}",
                "http://127.0.0.1:9000/a/b",
            ),
            (
                "path = \"s3://a/b\"\nclient {\nregion = \"us-east-2\"\n}",
                "https://a.s3.us-east-2.amazonaws.com/b",
            ),
        ] {
            assert_eq!(object_url(text).unwrap(), expected, "{text}");
        }

        for (bad, part) in [
            ("path = \"/a/b\"", "s3://bucket/file"),
            ("path = \"s3://a\"", "s3://bucket/file"),
            ("path = \"s3://a/b\"\npoll_frequency = \"30s\"", "above 30s"),
            ("path = \"s3://a/b\"\nclient {\nkey = \"a\"\n}", "neither"),
        ] {
            let error = object_url(bad).unwrap_err();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }

    #[test]
    fn endpoint_depends_on_the_partition_and_the_environment() {
        let arguments = decode::<Arguments>("path = \"s3://a/b\"").unwrap();
        for (name, value, expected) in [
            ("", "", "https://a.s3.cn-north-1.amazonaws.com.cn/b"),
            ("AWS_ENDPOINT_URL", "https://store/", "https://a.store/b"),
            (
                "AWS_ENDPOINT_URL_S3",
                "http://[::1]:9",
                "http://[::1]:9/a/b",
            ),
        ] {
            let variable = |wanted: &str| (wanted == name).then(|| value.to_owned());
            assert_eq!(arguments.url("cn-north-1", variable).unwrap(), expected);
        }
    }

    #[test]
    fn errors_include_the_s3_code_and_message() {
        let body = "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>";
        assert_eq!(error_details(body), ": AccessDenied, Access Denied");
        assert_eq!(error_details("<html>"), "");
    }
}

//! The detectors' access to environment variables, files and cloud metadata services.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use cloud::ec2_metadata::{Ec2MetadataClient, Ec2MetadataSettings};
use engine::graph::{ComponentError, ErrorContext};
use http::{Method, Request, Uri};
use serde_json::Value as Json;
use support::blocks::http_client::{HttpClient, HttpClientArguments};
use syntax::stdlib::{Environment, System};

/// Maximum response size. Instance metadata is a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The host environment that detectors inspect.
#[derive(Clone)]
pub struct HostEnvironment {
    pub environment: Arc<dyn Environment>,
    /// The root of the file system.
    pub root: PathBuf,
    pub client: HttpClient,
    /// Timeout for each request.
    pub limit: Duration,
    /// The `host:port` of a mock server that replaces all services in tests.
    pub mock_address: Option<String>,
}

impl HostEnvironment {
    /// Creates the real host environment.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be created.
    pub fn new(limit: Duration) -> Result<Self, ComponentError> {
        Ok(Self {
            environment: Arc::new(System),
            root: PathBuf::from("/"),
            client: HttpClient::new(&HttpClientArguments::default())?,
            limit,
            mock_address: None,
        })
    }

    /// Returns an environment variable unless it is unset or empty.
    pub fn variable(&self, name: &str) -> Option<String> {
        let value = self.environment.variable(name);
        value.filter(|value| !value.is_empty())
    }

    /// Reads a file by its absolute path.
    pub fn file(&self, path: &str) -> io::Result<String> {
        std::fs::read_to_string(self.root.join(path.trim_start_matches('/')))
    }

    /// Sends a request and returns the trimmed response body.
    ///
    /// # Errors
    /// Fails if the request fails or the status is not a success.
    pub async fn fetch(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
    ) -> Result<String, ComponentError> {
        let mut request = Request::builder()
            .method(method)
            .uri(self.request_uri(url)?);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Bytes::new())?;
        let response = self
            .client
            .send_whole(request, self.limit, RESPONSE_BYTES_MAX);
        let response = response.await?;
        if !response.status().is_success() {
            return Err(format!("{url} returned {}", response.status()).into());
        }
        let text = String::from_utf8_lossy(response.body());
        Ok(text.trim().to_owned())
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// See [`HostEnvironment::fetch`].
    pub async fn get(&self, url: &str, headers: &[(&str, &str)]) -> Result<String, ComponentError> {
        self.fetch(Method::GET, url, headers).await
    }

    /// Sends a GET request and parses the response as JSON.
    ///
    /// # Errors
    /// See [`HostEnvironment::fetch`]. Also fails on invalid JSON.
    pub async fn json(&self, url: &str, headers: &[(&str, &str)]) -> Result<Json, ComponentError> {
        let text = self.get(url, headers).await?;
        serde_json::from_str(&text).with_context(|| format!("invalid JSON from {url}"))
    }

    /// Starts a session with the EC2 instance metadata service.
    ///
    /// # Errors
    /// Fails if the service is disabled, or its URL is invalid.
    pub async fn open_ec2_metadata(
        &self,
        mut settings: Ec2MetadataSettings,
    ) -> Result<Ec2MetadataClient, ComponentError> {
        settings.endpoint = self.request_uri(&settings.endpoint)?.to_string();
        Ok(Ec2MetadataClient::open(self.client.clone(), settings, self.limit).await?)
    }

    fn request_uri(&self, url: &str) -> Result<Uri, String> {
        let invalid = |error: String| format!("{url:?} is not a valid URL: {error}");
        let uri: Uri = url.parse().map_err(|error| invalid(format!("{error}")))?;
        let Some(mock_address) = &self.mock_address else {
            return Ok(uri);
        };
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let elsewhere = format!("http://{mock_address}{path}").parse();
        elsewhere.map_err(|error: http::uri::InvalidUri| invalid(error.to_string()))
    }
}

/// `/etc/os-release`.
pub struct OsRelease(String);

impl OsRelease {
    pub fn read(host_env: &HostEnvironment) -> Self {
        let file = host_env.file("/etc/os-release");
        Self(
            file.or_else(|_| host_env.file("/usr/lib/os-release"))
                .unwrap_or_default(),
        )
    }

    pub fn value(&self, name: &str) -> Option<String> {
        let mut pairs = self.0.lines().filter_map(|line| line.split_once('='));
        let (_, value) = pairs.find(|(found, _)| found.trim() == name)?;
        Some(value.trim().trim_matches(['"', '\'']).to_owned())
    }

    /// The OS version, including the point release on Debian.
    pub fn version(&self, host_env: &HostEnvironment) -> Option<String> {
        let is_debian = self.value("ID").as_deref() == Some("debian");
        let point = host_env
            .file("/etc/debian_version")
            .ok()
            .filter(|_| is_debian);
        point
            .map(|version| version.trim().to_owned())
            .or_else(|| self.value("VERSION_ID"))
    }

    pub fn description(&self) -> Option<String> {
        let version = self.value("VERSION").or_else(|| self.value("VERSION_ID"));
        match (self.value("NAME"), version) {
            (Some(name), Some(version)) => Some(format!("{name} {version}")),
            _ => self.value("PRETTY_NAME"),
        }
    }
}

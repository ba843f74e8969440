//! AWS credentials, and the clients that fetch temporary ones.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use engine::net::client::{BackendResponse, PooledClient};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::Full;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use syntax::Secret;
use tokio::{process::Command, time::timeout};

use super::{
    endpoint,
    signature::CredentialScope,
    source::{self, AssumedRole, ContainerToken, CredentialSource, Variable},
};
use crate::blocks::http_client::HttpClientArguments;

/// Timeout for the instance metadata service and container credential endpoints, which are local.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for STS requests.
const ROLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for a `credential_process`.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);

/// The IMDSv2 session token headers.
const MACHINE_TOKEN: HeaderName = HeaderName::from_static("x-aws-ec2-metadata-token");
const MACHINE_TOKEN_TTL: HeaderName =
    HeaderName::from_static("x-aws-ec2-metadata-token-ttl-seconds");

/// AWS credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AwsCredentials {
    pub(super) access_key: String,
    pub(super) secret_key: Secret,
    pub(super) session_token: Option<Secret>,
    /// The expiry time. `None` for static credentials.
    pub(super) until: Option<SystemTime>,
}

impl AwsCredentials {
    /// Creates static credentials.
    pub(super) fn lasting(access_key: &str, secret_key: Secret) -> Self {
        Self {
            access_key: access_key.to_owned(),
            secret_key,
            session_token: None,
            until: None,
        }
    }

    /// Parses the JSON format of instance metadata, container endpoints and `credential_process`.
    fn of_json(text: &[u8]) -> Result<Self, String> {
        let fields: serde_json::Value = serde_json::from_slice(text)
            .map_err(|_| "the credentials response is not valid JSON".to_owned())?;
        let text = |name: &str| fields[name].as_str().filter(|text| !text.is_empty());
        let token = text("Token").or(text("SessionToken"));
        Self::of_parts(
            text("AccessKeyId"),
            text("SecretAccessKey"),
            token,
            text("Expiration"),
        )
        .ok_or_else(|| match text("Message").or(text("Code")) {
            Some(message) => message.to_owned(),
            None => "the response contains no credentials".to_owned(),
        })
    }

    /// Parses an STS response.
    fn of_xml(text: &str) -> Option<Self> {
        let part = |name: &str| between(text, name);
        Self::of_parts(
            part("AccessKeyId"),
            part("SecretAccessKey"),
            part("SessionToken"),
            part("Expiration"),
        )
    }

    fn of_parts(
        access_key: Option<&str>,
        secret_key: Option<&str>,
        token: Option<&str>,
        until: Option<&str>,
    ) -> Option<Self> {
        let until = until.and_then(|until| until.parse::<jiff::Timestamp>().ok());
        Some(Self {
            session_token: token.map(Secret::new),
            until: until.map(SystemTime::from),
            ..Self::lasting(access_key?, Secret::new(secret_key?))
        })
    }
}

/// Returns the text of the first XML element called `name`.
fn between<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    let (found, _) = rest.split_once(&format!("</{name}>"))?;
    Some(found.trim())
}

/// Fetches credentials.
pub(super) struct CredentialFetcher {
    /// The STS endpoint.
    roles: String,
    region: String,
    client: Result<PooledClient, String>,
    /// The client for local credential endpoints, which bypasses proxies.
    local: Result<PooledClient, String>,
    /// The instance metadata endpoint, unless it is disabled.
    machine: Result<Option<Uri>, String>,
}

impl CredentialFetcher {
    /// Creates a fetcher for a region.
    pub(super) fn new(region: &str, is_fips: bool, variable: Variable<'_>) -> Self {
        let host = if is_fips { "sts-fips" } else { "sts" };
        // The default STS region.
        let region = if region.is_empty() {
            "us-east-1"
        } else {
            region
        };
        let client = |proxy_from_environment| {
            let arguments = HttpClientArguments {
                proxy_from_environment,
                ..HttpClientArguments::default()
            };
            arguments.plain_client().map_err(|error| error.to_string())
        };
        Self {
            roles: endpoint(("STS", host), region, variable),
            region: region.to_owned(),
            client: client(true),
            local: client(false),
            machine: source::machine(variable),
        }
    }

    /// Fetches credentials from `source`.
    ///
    /// # Errors
    /// Fails if the source provides none.
    pub(super) async fn fetch(&self, source: &CredentialSource) -> Result<AwsCredentials, String> {
        match source {
            CredentialSource::Known(keys) => Ok(keys.clone()),
            CredentialSource::Program(command) => run(command).await,
            CredentialSource::Pod(url, proof) => self.pod(url, proof.as_ref()).await,
            CredentialSource::Machine(url) => self.machine(url).await,
            CredentialSource::Identity { role, token_file } => {
                let token = read(token_file).await?;
                let action = [
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("WebIdentityToken", token.expose()),
                ];
                self.role(role, &action, None).await
            }
            CredentialSource::Assumed { role, with } => {
                let keys = Box::pin(self.fetch(with)).await?;
                self.role(role, &[("Action", "AssumeRole")], Some(&keys))
                    .await
            }
        }
    }

    /// Assumes a role, signing the request if `keys` are given.
    async fn role(
        &self,
        role: &AssumedRole,
        action: &[(&str, &str)],
        keys: Option<&AwsCredentials>,
    ) -> Result<AwsCredentials, String> {
        let mut fields = vec![
            ("Version", "2011-06-15"),
            ("RoleArn", &*role.arn),
            ("RoleSessionName", &*role.session),
        ];
        fields.extend(action);
        if !role.external_id.is_empty() {
            fields.push(("ExternalId", &*role.external_id));
        }
        let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let fields = fields.iter();
        let fields = fields.map(|(name, value)| format!("{name}={}", encode(value)));
        let body = fields.collect::<Vec<_>>().join("&");
        let url: Uri = format!("{}/", self.roles.trim_end_matches('/'))
            .parse()
            .map_err(|_| format!("{} is not a valid URL", self.roles))?;
        let mut headers = match keys {
            None => HeaderMap::new(),
            Some(keys) => {
                let scope = CredentialScope {
                    region: self.region.clone(),
                    service: "sts".to_owned(),
                };
                scope.sign(keys, ("POST", &url, body.as_bytes()), SystemTime::now())?
            }
        };
        let form = HeaderValue::from_static("application/x-www-form-urlencoded; charset=utf-8");
        headers.insert(header::CONTENT_TYPE, form);
        let request = (Method::POST, &url, headers, Bytes::from(body));
        let answer = send(&self.client, request, ROLE_TIMEOUT).await?;
        let text = String::from_utf8_lossy(&answer.body);
        let keys = AwsCredentials::of_xml(&text).filter(|_| answer.status.is_success());
        keys.ok_or_else(|| {
            let why = between(&text, "Message").map(|why| format!(": {why}"));
            let why = why.unwrap_or_default();
            format!(
                "{url} returned {} when assuming {}{why}",
                answer.status, role.arn
            )
        })
    }

    async fn pod(
        &self,
        url: &Uri,
        proof: Option<&ContainerToken>,
    ) -> Result<AwsCredentials, String> {
        let mut headers = HeaderMap::new();
        let proof = match proof {
            None => None,
            Some(ContainerToken::Text(text)) => Some(text.clone()),
            Some(ContainerToken::File(path)) => Some(read(path).await?),
        };
        if let Some(proof) = proof {
            let value = HeaderValue::from_str(proof.expose());
            let mut value = value.map_err(|_| {
                "the container authorization token is not a valid HTTP header value".to_owned()
            })?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        let answer = self.local(Method::GET, url, headers).await?;
        keys_in(url, &answer)
    }

    async fn machine(&self, base: &Uri) -> Result<AwsCredentials, String> {
        let token = self.machine_token(base).await?;
        let roles = "/latest/meta-data/iam/security-credentials/";
        let url = below(base, roles)?;
        let answer = self.local(Method::GET, &url, token.clone()).await?;
        let names = String::from_utf8_lossy(&answer.body);
        let role = names.lines().next().map(str::trim).unwrap_or_default();
        if answer.status != StatusCode::OK || role.is_empty() {
            return Err(
                "the EC2 instance has no IAM role; attach one, or set access_key and secret_key"
                    .to_owned(),
            );
        }
        let url = below(base, &format!("{roles}{role}"))?;
        let answer = self.local(Method::GET, &url, token).await?;
        keys_in(&url, &answer)
    }

    /// Returns the EC2 instance's region.
    ///
    /// # Errors
    /// Fails outside EC2, or if instance metadata is disabled.
    pub(super) async fn region(&self) -> Result<String, String> {
        let machine = self.machine.clone()?;
        let base = machine.ok_or("AWS_EC2_METADATA_DISABLED is set")?;
        let url = below(&base, "/latest/dynamic/instance-identity/document")?;
        let token = self.machine_token(&base).await?;
        let answer = self.local(Method::GET, &url, token).await?;
        let document = serde_json::from_slice::<serde_json::Value>(&answer.body);
        let region = document
            .ok()
            .and_then(|document| Some(document["region"].as_str()?.to_owned()));
        region
            .filter(|region| !region.is_empty())
            .ok_or_else(|| format!("{url} returned {} without a region", answer.status))
    }

    /// Returns the IMDSv2 token header. It is empty if only IMDSv1 is available.
    async fn machine_token(&self, base: &Uri) -> Result<HeaderMap, String> {
        let ttl = HeaderMap::from_iter([(MACHINE_TOKEN_TTL, HeaderValue::from_static("21600"))]);
        let url = below(base, "/latest/api/token")?;
        let token = self.local(Method::PUT, &url, ttl).await?;
        let value = HeaderValue::from_bytes(&token.body).ok();
        let value = value.filter(|_| token.status == StatusCode::OK);
        Ok(value
            .map(|value| (MACHINE_TOKEN, value))
            .into_iter()
            .collect())
    }

    async fn local(
        &self,
        method: Method,
        url: &Uri,
        headers: HeaderMap,
    ) -> Result<BackendResponse, String> {
        send(
            &self.local,
            (method, url, headers, Bytes::new()),
            LOCAL_TIMEOUT,
        )
        .await
    }
}

fn below(base: &Uri, path: &str) -> Result<Uri, String> {
    let base = base.to_string();
    let url = format!("{}{path}", base.trim_end_matches('/')).parse();
    url.map_err(|_| format!("{base} is not a valid URL"))
}

fn keys_in(url: &Uri, answer: &BackendResponse) -> Result<AwsCredentials, String> {
    match answer.status {
        StatusCode::OK => {
            AwsCredentials::of_json(&answer.body).map_err(|why| format!("{url}: {why}"))
        }
        status => Err(format!("{url} returned {status}")),
    }
}

async fn send(
    client: &Result<PooledClient, String>,
    (method, url, headers, body): (Method, &Uri, HeaderMap, Bytes),
    limit: Duration,
) -> Result<BackendResponse, String> {
    let client = client.as_ref().map_err(Clone::clone)?;
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = url.clone();
    *request.headers_mut() = headers;
    let answer = client.send(request, limit).await;
    answer.map_err(|error| error.to_string())
}

async fn read(path: &Path) -> Result<Secret, String> {
    let text = tokio::fs::read_to_string(path).await;
    let text = text.map_err(|error| format!("failed to read {}: {error}", path.display()))?;
    Ok(Secret::new(text.trim()))
}

/// Runs a profile's `credential_process`.
async fn run(command: &str) -> Result<AwsCredentials, String> {
    let failed = |why: String| format!("credential_process: {why}");
    let mut program = Command::new("sh");
    program
        .args(["-c", command])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = timeout(PROGRAM_TIMEOUT, program.output()).await;
    let output = output.map_err(|_| failed(format!("timed out after {PROGRAM_TIMEOUT:?}")))?;
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(format!("failed with {}", output.status)));
    }
    AwsCredentials::of_json(&output.stdout).map_err(failed)
}

//! Authenticates remote write requests with the tokens or signatures of cloud providers.

use std::time::SystemTime;

use cloud::{azure, credential_cache::CredentialCache, google, sigv4::Sigv4Signer};
use engine::{
    delivery::{AddressScope, BackendAddress},
    graph::ComponentError,
};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use syntax::Secret;

use super::arguments::EndpointBlock;

/// The Google Cloud project that is billed for a request.
const QUOTA_PROJECT: HeaderName = HeaderName::from_static("x-goog-user-project");

/// The OAuth scope of Google Cloud tokens.
const GOOGLE_SCOPE: &str = "https://www.googleapis.com/auth/monitoring.write";

/// Authenticates with a Microsoft Entra token, for Azure Monitor. Exactly one of the blocks must be
/// set.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct AzureAd {
    /// The Azure cloud.
    #[attr(default = AzureCloud::Public)]
    cloud: AzureCloud,
    /// The scope of the token. Defaults to that of Azure Monitor in the cloud.
    #[attr(default)]
    scope: String,
    /// Authenticates with the host's managed identity.
    #[block]
    managed_identity: Option<ManagedIdentity>,
    /// Authenticates as an application with a client secret.
    #[block]
    oauth: Option<OAuth>,
    /// Authenticates with the environment variables `AZURE_CLIENT_ID`, `AZURE_TENANT_ID`, and
    /// `AZURE_CLIENT_SECRET` or `AZURE_FEDERATED_TOKEN_FILE`, and otherwise with the managed
    /// identity.
    #[block]
    sdk: Option<SdkBlock>,
    /// Authenticates with the pod's workload identity.
    #[block]
    workload_identity: Option<WorkloadIdentity>,
}

/// An Azure cloud.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AzureCloud {
    /// The public cloud.
    #[keyword("AzurePublic")]
    Public,
    /// Azure Government.
    #[keyword("AzureGovernment")]
    Government,
    /// Azure China.
    #[keyword("AzureChina")]
    China,
}

/// Authenticates with the host's managed identity.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct ManagedIdentity {
    /// The client ID of a user-assigned identity. Defaults to the system-assigned identity.
    #[attr(default)]
    client_id: String,
}

/// Authenticates as an application with a client secret.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct OAuth {
    /// The application's client ID.
    #[attr]
    client_id: String,
    /// The application's client secret.
    #[attr]
    client_secret: Secret,
    /// The application's Entra tenant.
    #[attr]
    tenant_id: String,
}

/// Authenticates with credentials from environment variables.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SdkBlock {
    /// The Entra tenant, if `AZURE_TENANT_ID` is not set.
    #[attr(default)]
    tenant_id: String,
}

/// Authenticates with the pod's workload identity.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct WorkloadIdentity {
    /// The client ID of the application or managed identity.
    #[attr]
    client_id: String,
    /// Its Entra tenant.
    #[attr]
    tenant_id: String,
    /// Path of the pod's token file. Defaults to `AZURE_FEDERATED_TOKEN_FILE`.
    #[attr(default)]
    token_file_path: String,
}

/// Authenticates with a Google Cloud token.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct GoogleIam {
    /// Path of a service account key file. By default, the credentials come from
    /// `GOOGLE_APPLICATION_CREDENTIALS`, from `gcloud auth application-default login`, or from the
    /// host's metadata server.
    #[attr(file, default)]
    credentials_file: String,
}

impl AzureAd {
    fn check(&self) -> Result<(), String> {
        let given = [
            self.managed_identity.is_some(),
            self.oauth.is_some(),
            self.sdk.is_some(),
            self.workload_identity.is_some(),
        ];
        match given.into_iter().filter(|is_given| *is_given).count() {
            1 => Ok(()),
            _ => Err(
                "exactly one of managed_identity, oauth, sdk and workload_identity must be set"
                    .to_owned(),
            ),
        }
    }

    fn identity(&self) -> azure::AzureIdentity {
        if let Some(machine) = &self.managed_identity {
            let client = machine.client_id.clone();
            return azure::AzureIdentity::Machine { client };
        }
        if let Some(application) = &self.oauth {
            return azure::AzureIdentity::Application {
                tenant: application.tenant_id.clone(),
                client: application.client_id.clone(),
                secret: application.client_secret.clone(),
            };
        }
        if let Some(pod) = &self.workload_identity {
            return azure::AzureIdentity::Pod {
                tenant: pod.tenant_id.clone(),
                client: pod.client_id.clone(),
                file: pod.token_file_path.clone(),
            };
        }
        let tenant = self.sdk.as_ref().map(|sdk| sdk.tenant_id.clone());
        let tenant = tenant.unwrap_or_default();
        azure::AzureIdentity::Environment { tenant }
    }

    fn token_source(&self) -> Result<azure::AzureTokenSource, ComponentError> {
        // Azure Monitor's resource name ends in a slash.
        let (authority, monitor) = match self.cloud {
            AzureCloud::Public => (azure::AUTHORITY, "https://monitor.azure.com//.default"),
            AzureCloud::Government => (
                "https://login.microsoftonline.us",
                "https://monitor.azure.us//.default",
            ),
            AzureCloud::China => (
                "https://login.chinacloudapi.cn",
                "https://monitor.azure.cn//.default",
            ),
        };
        let scope = match &*self.scope {
            "" => monitor,
            scope => scope,
        };
        Ok(azure::AzureTokenSource::new(
            self.identity(),
            authority,
            &[scope.to_owned()],
        )?)
    }
}

/// Adds the role or application of an endpoint to its address. Access keys are rotated like passwords.
pub(super) fn add_cloud_account(endpoint: &EndpointBlock, address: &mut BackendAddress) {
    if let Some(sigv4) = &endpoint.sigv4 {
        address.set(AddressScope::User, "role_arn", &sigv4.role_arn);
        address.set(AddressScope::User, "profile", &sigv4.profile);
    }
    let (tenant, client) = match endpoint.azuread.as_ref().map(AzureAd::identity) {
        Some(azure::AzureIdentity::Machine { client }) => (String::new(), client),
        Some(
            azure::AzureIdentity::Application { tenant, client, .. }
            | azure::AzureIdentity::Pod { tenant, client, .. },
        ) => (tenant, client),
        Some(azure::AzureIdentity::Environment { tenant }) => (tenant, String::new()),
        None => return,
    };
    address.set(AddressScope::User, "tenant_id of azuread", tenant);
    address.set(AddressScope::User, "client_id of azuread", client);
}

/// The cloud credentials of an endpoint.
pub(super) enum CloudIdentity {
    Aws(Sigv4Signer),
    Azure(azure::AzureTokenSource, CredentialCache<HeaderMap>),
    Google(google::TokenSource, CredentialCache<HeaderMap>),
}

impl CloudIdentity {
    /// The endpoint's cloud credentials, if it has any.
    ///
    /// # Errors
    /// Fails if they are incomplete.
    pub(super) fn from_endpoint(endpoint: &EndpointBlock) -> Result<Option<Self>, ComponentError> {
        if let Some(sigv4) = &endpoint.sigv4 {
            return Ok(Some(Self::Aws(Sigv4Signer::new(sigv4)?)));
        }
        if let Some(azuread) = &endpoint.azuread {
            let token_source = azuread
                .token_source()
                .map_err(|why| format!("azuread: {why}"))?;
            return Ok(Some(Self::Azure(token_source, CredentialCache::default())));
        }
        let Some(GoogleIam { credentials_file }) = &endpoint.google_iam else {
            return Ok(None);
        };
        let token_source = google::TokenSource::new(|name| match name {
            "GOOGLE_APPLICATION_CREDENTIALS" if !credentials_file.is_empty() => {
                Some(credentials_file.clone())
            }
            name => std::env::var(name).ok(),
        });
        let token_source = token_source.map_err(|why| format!("google_iam: {why}"))?;
        Ok(Some(Self::Google(token_source, CredentialCache::default())))
    }

    /// The authentication headers for a request that is sent now.
    ///
    /// # Errors
    /// Fails if no credentials can be obtained.
    pub(super) async fn headers(
        &self,
        url: &Uri,
        configured: &HeaderMap,
        body: &[u8],
    ) -> Result<HeaderMap, ComponentError> {
        let now = SystemTime::now();
        match self {
            Self::Aws(signer) => Ok(signer.sign(url, configured, body, now).await?),
            Self::Azure(source, cache) => cache.get(now, fetch_azure_headers(source)).await,
            Self::Google(source, cache) => cache.get(now, fetch_google_headers(source)).await,
        }
    }
}

async fn fetch_azure_headers(
    source: &azure::AzureTokenSource,
) -> Result<(HeaderMap, Option<SystemTime>), ComponentError> {
    let token = source.token().await?;
    Ok((bearer_headers(&token.text)?, Some(token.until)))
}

async fn fetch_google_headers(
    source: &google::TokenSource,
) -> Result<(HeaderMap, Option<SystemTime>), ComponentError> {
    let credentials = source.find().await?;
    let wanted = google::TokenKind::Access(vec![GOOGLE_SCOPE.to_owned()]);
    let token = source.token(&credentials, &wanted).await?;
    let mut headers = bearer_headers(token.text.expose())?;
    if let Some(project) = credentials.quota_project()
        && let Ok(project) = HeaderValue::from_str(&project)
    {
        headers.insert(QUOTA_PROJECT, project);
    }
    Ok((headers, Some(token.until)))
}

fn bearer_headers(token: &str) -> Result<HeaderMap, String> {
    let value = HeaderValue::from_str(&format!("Bearer {token}"));
    let mut value = value.map_err(|_| "the token is not a valid HTTP header value".to_owned())?;
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(header::AUTHORIZATION, value)]))
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use axum::Router;

    use super::*;

    #[tokio::test]
    async fn signature_covers_configured_amazon_headers() {
        let block = support::testing::decode(
            r#"access_key = "key"
            secret_key = "secret"
            region = "us-east-1""#,
        );
        let signer = Sigv4Signer::anywhere(&block.unwrap(), |_| None).unwrap();
        let mut configured = HeaderMap::new();
        configured.insert("x-amz-source-account", HeaderValue::from_static("1"));
        configured.insert("x-team", HeaderValue::from_static("a"));
        let url = Uri::from_static("http://mimir/push");
        let identity = CloudIdentity::Aws(signer);
        let headers = identity.headers(&url, &configured, b"").await.unwrap();
        let authorization = headers[header::AUTHORIZATION].to_str().unwrap();
        let expected = "SignedHeaders=host;x-amz-date;x-amz-source-account,";
        assert!(authorization.contains(expected), "{authorization}");
    }

    #[tokio::test]
    async fn token_is_cached_while_it_is_valid() {
        let requests = Arc::new(AtomicUsize::new(0));
        let handler = move || {
            // The first token expires at once.
            let (number, left) = match requests.fetch_add(1, Ordering::Relaxed) {
                0 => (1, 0),
                before => (before + 1, 3600),
            };
            async move { format!(r#"{{"access_token": "t{number}", "expires_in": {left}}}"#) }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = axum::serve(listener, Router::new().fallback(handler));
        tokio::spawn(async move { server.await });
        let token_source =
            google::TokenSource::new(|name| (name == "GCE_METADATA_HOST").then(|| address.clone()));
        let identity = CloudIdentity::Google(token_source.unwrap(), CredentialCache::default());
        let url = Uri::from_static("http://mimir/push");
        for expected in ["Bearer t1", "Bearer t2", "Bearer t2"] {
            let headers = identity
                .headers(&url, &HeaderMap::new(), b"")
                .await
                .unwrap();
            assert_eq!(headers[header::AUTHORIZATION], expected);
        }
    }
}

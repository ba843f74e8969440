//! Selects one of `aws-config`'s credential providers.
//!
//! Its default chain has another order than the Go SDK that Alloy uses, where a `profile` argument
//! precedes the environment, and a web identity token precedes the default profile.

use std::time::Duration;

use aws_config::{
    BehaviorVersion, Region,
    ecs::EcsCredentialsProvider,
    profile::ProfileFileCredentialsProvider,
    provider_config::ProviderConfig,
    sts::AssumeRoleProvider,
    web_identity_token::{StaticConfiguration, WebIdentityTokenCredentialsProvider},
};
use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, SharedCredentialsProvider},
};
use aws_runtime::env_config::file::EnvConfigFiles;
use aws_smithy_runtime_api::client::http::SharedHttpClient;
use tokio::time::timeout;

use super::{
    Sigv4,
    connector::{local_client, remote_client},
    container::{ContainerProvider, TokenEndpoint},
    endpoint_override,
    error::AwsError,
    instance::InstanceProvider,
    profile::{SharedFiles, escape_name, provides_credentials},
};
use crate::ec2_metadata::Ec2MetadataSettings;

/// Timeout for a whole fetch. The SDK has none for a `credential_process`.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The region of STS if none is configured.
const DEFAULT_STS_REGION: &str = "us-east-1";

/// Values of `credential_source` in a profile.
const CONTAINER: &str = "EcsContainer";
const INSTANCE: &str = "Ec2InstanceMetadata";

/// Looks up a non-empty environment variable.
pub(super) type Variable<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The credentials before `role_arn` is assumed.
enum BaseSource {
    Static(Credentials),
    WebIdentity(StaticConfiguration),
    Profile(String, EnvConfigFiles),
    Container,
    Instance,
}

/// The credential settings of one signer. Creating it sends no requests.
pub(super) struct CredentialSource {
    base: BaseSource,
    /// Empty if no region is configured.
    pub(super) region: String,
    role_arn: String,
    external_id: String,
    session_name: String,
    use_fips: bool,
    pub(super) instance: InstanceProvider,
    token_endpoint: Option<TokenEndpoint>,
}

impl CredentialSource {
    pub(super) fn new(block: &Sigv4, variable: Variable<'_>) -> Result<Self, AwsError> {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let session_name = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "corten".to_owned());

        // Invalid files are an error only if the credentials can come from them.
        let files = SharedFiles::read(variable);
        let requested = given(&block.profile).or_else(|| variable("AWS_PROFILE"));
        let name = requested.as_deref().unwrap_or("default");
        let profile = files
            .as_ref()
            .ok()
            .and_then(|files| files.profiles.get_profile(&escape_name(name)));
        if requested.is_some() && files.is_ok() && profile.is_none() {
            return Err(AwsError::MissingProfile(name.to_owned()));
        }
        let region = given(&block.region)
            .or_else(|| variable("AWS_REGION"))
            .or_else(|| variable("AWS_DEFAULT_REGION"))
            .or_else(|| given(profile?.get("region")?));
        // A profile has the same settings, such as `ec2_metadata_service_endpoint`.
        let metadata = Ec2MetadataSettings::from_variables(|name| {
            let key = name.trim_start_matches("AWS_").to_lowercase();
            variable(name).or_else(|| given(profile?.get(&key)?))
        });
        let in_container = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").is_some()
            || variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some();

        let base = if let Some(secret) = block.own_secret() {
            let key = &block.access_key;
            BaseSource::Static(Credentials::new(
                key,
                secret.expose(),
                None,
                None,
                "arguments",
            ))
        } else if block.profile.is_empty()
            && let Some(source) = environment_source(variable, &session_name)?
        {
            source
        } else if files.is_err() || profile.is_some_and(provides_credentials) {
            let host_source = if in_container { CONTAINER } else { INSTANCE };
            BaseSource::Profile(escape_name(name), files?.with_explicit_sources(host_source))
        } else if in_container {
            BaseSource::Container
        } else if metadata.is_disabled {
            return Err(AwsError::NoSource);
        } else {
            BaseSource::Instance
        };
        Ok(Self {
            base,
            region: region.unwrap_or_default(),
            role_arn: block.role_arn.clone(),
            external_id: block.external_id.clone(),
            session_name,
            // The SDK rejects FIPS in combination with a custom endpoint.
            use_fips: block.use_fips_sts_endpoint && endpoint_override("STS", variable).is_none(),
            instance: InstanceProvider(metadata),
            token_endpoint: TokenEndpoint::from_environment(variable),
        })
    }

    /// Fetches credentials. The providers are recreated each time, because they cache errors.
    pub(super) async fn fetch(&self) -> Result<Credentials, AwsError> {
        let fetch = Box::pin(async {
            let base = self.base_provider()?;
            let credentials = base.provide_credentials().await.map_err(AwsError::sdk)?;
            if self.role_arn.is_empty() {
                return Ok(credentials);
            }
            let assumed = Box::pin(self.assume_role(credentials)).await;
            assumed.map_err(|error| AwsError::AssumeRole {
                arn: self.role_arn.clone(),
                source: Box::new(error),
            })
        });
        timeout(FETCH_TIMEOUT, fetch)
            .await
            .map_err(|_| AwsError::Timeout(FETCH_TIMEOUT))?
    }

    fn base_provider(&self) -> Result<SharedCredentialsProvider, AwsError> {
        Ok(match &self.base {
            BaseSource::Static(credentials) => SharedCredentialsProvider::new(credentials.clone()),
            BaseSource::WebIdentity(role) => SharedCredentialsProvider::new(
                WebIdentityTokenCredentialsProvider::builder()
                    .configure(&self.config(remote_client()?))
                    .static_configuration(role.clone())
                    .build(),
            ),
            BaseSource::Profile(name, files) => SharedCredentialsProvider::new(
                ProfileFileCredentialsProvider::builder()
                    .configure(&self.config(remote_client()?))
                    .profile_files(files.clone())
                    .profile_name(name)
                    .with_custom_provider(CONTAINER, self.container_provider()?)
                    .with_custom_provider(INSTANCE, self.instance.clone())
                    .build(),
            ),
            BaseSource::Container => SharedCredentialsProvider::new(self.container_provider()?),
            BaseSource::Instance => SharedCredentialsProvider::new(self.instance.clone()),
        })
    }

    fn container_provider(&self) -> Result<ContainerProvider, AwsError> {
        let config = self.config(local_client()?);
        Ok(ContainerProvider {
            sdk: EcsCredentialsProvider::builder().configure(&config).build(),
            endpoint: self.token_endpoint.clone(),
        })
    }

    async fn assume_role(&self, base: Credentials) -> Result<Credentials, AwsError> {
        let loader = aws_config::defaults(BehaviorVersion::latest())
            .http_client(remote_client()?)
            .region(self.sts_region())
            .use_fips(self.use_fips)
            .credentials_provider(base);
        let config = Box::pin(loader.load()).await;
        let mut builder = AssumeRoleProvider::builder(&self.role_arn)
            .configure(&config)
            .session_name(&self.session_name);
        if !self.external_id.is_empty() {
            builder = builder.external_id(&self.external_id);
        }
        let provider = Box::pin(builder.build()).await;
        provider.provide_credentials().await.map_err(AwsError::sdk)
    }

    fn config(&self, client: SharedHttpClient) -> ProviderConfig {
        ProviderConfig::without_region()
            .with_behavior_version(Some(BehaviorVersion::latest()))
            .with_http_client(client)
            .with_region(Some(self.sts_region()))
            .with_use_fips(Some(self.use_fips))
    }

    /// The SDK queries instance metadata unless it is given a region.
    fn sts_region(&self) -> Region {
        match self.region.as_str() {
            "" => Region::from_static(DEFAULT_STS_REGION),
            region => Region::new(region.to_owned()),
        }
    }
}

/// Returns the keys or the web identity in the environment, with the Go SDK's variable names.
fn environment_source(
    variable: Variable<'_>,
    session_name: &str,
) -> Result<Option<BaseSource>, AwsError> {
    let key = variable("AWS_ACCESS_KEY_ID").or_else(|| variable("AWS_ACCESS_KEY"));
    let secret = variable("AWS_SECRET_ACCESS_KEY").or_else(|| variable("AWS_SECRET_KEY"));
    if let Some((key, secret)) = key.zip(secret) {
        let token = variable("AWS_SESSION_TOKEN");
        let credentials = Credentials::new(key, secret, token, None, "environment");
        return Ok(Some(BaseSource::Static(credentials)));
    }
    let Some(token_file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") else {
        return Ok(None);
    };
    Ok(Some(BaseSource::WebIdentity(StaticConfiguration {
        web_identity_token_file: token_file.into(),
        role_arn: variable("AWS_ROLE_ARN").ok_or(AwsError::MissingRole)?,
        session_name: session_name.to_owned(),
    })))
}

//! The credential provider chain, in the order of the AWS SDKs.

use std::path::PathBuf;

use http::Uri;
use syntax::Secret;

use super::{
    Sigv4,
    keys::AwsCredentials,
    profile::{AwsProfiles, Profile},
};

/// Maximum length of a `source_profile` chain. A longer one is treated as a cycle.
const PROFILES_MAX: usize = 8;

/// The ECS credentials endpoint, to which the relative URI from the environment is appended.
const TASK_ENDPOINT: &str = "http://169.254.170.2";

/// The ECS and EKS addresses that, like loopback, may be called without TLS.
const POD_ENDPOINTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

/// The IPv4 and IPv6 endpoints of the EC2 instance metadata service.
const MACHINE_ENDPOINTS: [&str; 2] = ["http://169.254.169.254", "http://[fd00:ec2::254]"];

/// Looks up a non-empty environment variable.
pub(super) type Variable<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A source of credentials.
#[derive(Clone, Debug)]
pub(super) enum CredentialSource {
    /// Static credentials.
    Known(AwsCredentials),
    /// A `credential_process` command.
    Program(String),
    /// The container credentials endpoint of ECS or EKS.
    Pod(Uri, Option<ContainerToken>),
    /// The EC2 instance metadata service.
    Machine(Uri),
    /// A role assumed with a web identity token file, as on EKS.
    Identity {
        role: AssumedRole,
        token_file: PathBuf,
    },
    /// A role assumed with other credentials.
    Assumed { role: AssumedRole, with: Box<Self> },
}

/// The authorization token for the container credentials endpoint.
#[derive(Clone, Debug)]
pub(super) enum ContainerToken {
    Text(Secret),
    File(PathBuf),
}

/// An IAM role to assume.
#[derive(Clone, Debug)]
pub(super) struct AssumedRole {
    pub(super) arn: String,
    pub(super) external_id: String,
    /// The role session name, which appears in CloudTrail.
    pub(super) session: String,
}

impl AssumedRole {
    fn new(arn: &str, external_id: &str, session: Option<String>) -> Self {
        Self {
            arn: arn.to_owned(),
            external_id: external_id.to_owned(),
            session: session.unwrap_or_else(|| "corten".to_owned()),
        }
    }
}

/// Returns the credential source and region for a block. The region is empty if none is configured.
///
/// # Errors
/// Fails if the settings are incomplete or invalid.
pub(super) fn find(
    block: &Sigv4,
    variable: Variable<'_>,
) -> Result<(CredentialSource, String), String> {
    let chain = CredentialChain {
        profiles: AwsProfiles::read(variable),
        variable,
    };
    let name = Some(block.profile.clone()).filter(|name| !name.is_empty());
    let is_named = name.is_some() || variable("AWS_PROFILE").is_some();
    let name = name.or_else(|| variable("AWS_PROFILE"));
    let name = name.unwrap_or_else(|| "default".to_owned());
    let nothing = Profile::new();
    let profile = match chain.profiles.get(&name) {
        Some(profile) => profile,
        None if is_named => {
            return Err(format!(
                "there is no profile {name:?} in the shared AWS files"
            ));
        }
        None => &nothing,
    };
    let region = Some(block.region.clone()).filter(|region| !region.is_empty());
    let region = region
        .or_else(|| variable("AWS_REGION"))
        .or_else(|| variable("AWS_DEFAULT_REGION"))
        .or_else(|| profile.get("region").cloned());
    let found = match block.own_secret() {
        Some(secret) => {
            CredentialSource::Known(AwsCredentials::lasting(&block.access_key, secret.clone()))
        }
        None if !block.profile.is_empty() => chain.of_profile(profile, 0)?,
        None => match chain.of_environment()? {
            Some(found) => found,
            None => chain.of_profile(profile, 0)?,
        },
    };
    let region = region.unwrap_or_default();
    if block.role_arn.is_empty() {
        return Ok((found, region));
    }
    let session = variable("AWS_ROLE_SESSION_NAME");
    let role = AssumedRole::new(&block.role_arn, &block.external_id, session);
    let with = Box::new(found);
    Ok((CredentialSource::Assumed { role, with }, region))
}

struct CredentialChain<'a> {
    profiles: AwsProfiles,
    variable: Variable<'a>,
}

impl CredentialChain<'_> {
    fn of_environment(&self) -> Result<Option<CredentialSource>, String> {
        let variable = self.variable;
        let (name, secret) = (
            variable("AWS_ACCESS_KEY_ID"),
            variable("AWS_SECRET_ACCESS_KEY"),
        );
        if let (Some(name), Some(secret)) = (name, secret) {
            return Ok(Some(CredentialSource::Known(AwsCredentials {
                session_token: variable("AWS_SESSION_TOKEN").map(Secret::new),
                ..AwsCredentials::lasting(&name, Secret::new(secret))
            })));
        }
        let Some(token_file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") else {
            return Ok(None);
        };
        let arn = variable("AWS_ROLE_ARN");
        let arn = arn.ok_or("AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not")?;
        Ok(Some(CredentialSource::Identity {
            role: AssumedRole::new(&arn, "", variable("AWS_ROLE_SESSION_NAME")),
            token_file: token_file.into(),
        }))
    }

    /// Returns a profile's source, falling back to container and instance credentials.
    fn of_profile(&self, profile: &Profile, depth: usize) -> Result<CredentialSource, String> {
        let get = |key: &str| profile.get(key).filter(|value| !value.is_empty());
        let text = |key: &str| get(key).cloned().unwrap_or_default();
        let role = get("role_arn").map(|arn| {
            AssumedRole::new(arn, &text("external_id"), get("role_session_name").cloned())
        });
        let own = || {
            let keys = AwsCredentials::lasting(
                get("aws_access_key_id")?,
                get("aws_secret_access_key")?.as_str().into(),
            );
            Some(CredentialSource::Known(AwsCredentials {
                session_token: get("aws_session_token").map(|token| token.as_str().into()),
                ..keys
            }))
        };
        let with = match (
            get("source_profile"),
            get("credential_source"),
            role.is_some(),
        ) {
            _ if depth > PROFILES_MAX => {
                return Err(
                    "the source_profile settings in the shared AWS files form a cycle".to_owned(),
                );
            }
            (Some(name), _, true) => {
                let other = self.profiles.get(name);
                let other = other.ok_or_else(|| {
                    format!("there is no profile {name:?} in the shared AWS files")
                })?;
                // A profile that is its own source has static credentials next to the role.
                if std::ptr::eq(other, profile) {
                    own().ok_or_else(|| format!("the profile {name:?} has no credentials"))?
                } else {
                    self.of_profile(other, depth + 1)?
                }
            }
            (None, Some(source), true) => match source.as_str() {
                "Environment" => self
                    .of_environment()?
                    .ok_or("there are no credentials in the environment")?,
                "Ec2InstanceMetadata" => self.of_machine()?,
                "EcsContainer" => self
                    .of_pod()?
                    .ok_or("no container credentials endpoint is set in the environment")?,
                other => return Err(format!("unknown credential_source {other}")),
            },
            _ => match (own(), get("web_identity_token_file"), role.clone()) {
                (Some(own), _, _) => own,
                (None, Some(file), Some(role)) => {
                    let token_file = file.into();
                    return Ok(CredentialSource::Identity { role, token_file });
                }
                _ => match get("credential_process") {
                    Some(command) => CredentialSource::Program(command.clone()),
                    None if get("sso_session").or(get("sso_start_url")).is_some() => {
                        return Err("SSO profiles require an interactive login; set \
                                 credential_process in the profile instead (aws configure \
                                 export-credentials)"
                            .to_owned());
                    }
                    None => match self.of_pod()? {
                        Some(pod) => pod,
                        None => self.of_machine()?,
                    },
                },
            },
        };
        Ok(match role {
            Some(role) => CredentialSource::Assumed {
                role,
                with: Box::new(with),
            },
            None => with,
        })
    }

    fn of_pod(&self) -> Result<Option<CredentialSource>, String> {
        let variable = self.variable;
        let (text, is_full) = match (
            variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
            variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"),
        ) {
            (Some(path), _) => (format!("{TASK_ENDPOINT}{path}"), false),
            (None, Some(url)) => (url, true),
            (None, None) => return Ok(None),
        };
        let url: Uri = text
            .parse()
            .map_err(|_| "AWS_CONTAINER_CREDENTIALS_FULL_URI is not a valid URL".to_owned())?;
        let host = url.host().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        let is_near = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        if is_full
            && url.scheme_str() != Some("https")
            && !is_near
            && !POD_ENDPOINTS.contains(&host)
        {
            return Err(format!(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI points to {host}, which is not allowed \
                 without TLS"
            ));
        }
        let proof = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
            .map(|path| ContainerToken::File(path.into()))
            .or_else(|| {
                Some(ContainerToken::Text(
                    variable("AWS_CONTAINER_AUTHORIZATION_TOKEN")?.into(),
                ))
            });
        Ok(Some(CredentialSource::Pod(url, proof)))
    }

    fn of_machine(&self) -> Result<CredentialSource, String> {
        let place = machine(self.variable)?;
        let place = place.ok_or(
            "set access_key and secret_key, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in \
             the environment; instance metadata is disabled by AWS_EC2_METADATA_DISABLED",
        )?;
        Ok(CredentialSource::Machine(place))
    }
}

/// Returns the instance metadata endpoint, or `None` if the environment disables it.
///
/// # Errors
/// Fails if the configured endpoint is not a valid URL.
pub(super) fn machine(variable: Variable<'_>) -> Result<Option<Uri>, String> {
    let is_off = variable("AWS_EC2_METADATA_DISABLED");
    if is_off.is_some_and(|word| word.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    let [usual, of_ipv6] = MACHINE_ENDPOINTS;
    let mode = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE");
    let usual = if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ipv6")) {
        of_ipv6
    } else {
        usual
    };
    let named = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let url = named.as_deref().unwrap_or(usual).trim_end_matches('/');
    let url = url.parse();
    url.map(Some)
        .map_err(|_| "AWS_EC2_METADATA_SERVICE_ENDPOINT is not a valid URL".to_owned())
}

//! The arguments of `discovery.azure`.

use std::time::Duration;

use cloud::azure::{AzureEnvironment, AzureIdentity};
use support::{ArgumentError, ArgumentWarning, blocks::http_client::HttpClientArguments};
use syntax::Secret;

/// Arguments of `discovery.azure`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The Azure cloud: `AzurePublicCloud`, `AzureChinaCloud` or `AzureUSGovernmentCloud`.
    #[attr(default = "AzurePublicCloud")]
    pub(super) environment: String,
    /// Port to use in target addresses.
    #[attr(default = 80)]
    pub(super) port: u16,
    /// How often to refresh the targets.
    #[attr(default = "5m")]
    pub(super) refresh_interval: Duration,
    /// Limits discovery to one resource group.
    #[attr(default)]
    resource_group: String,
    /// ID of the subscription that contains the machines.
    #[attr(default)]
    pub(super) subscription_id: String,
    /// Authenticates with the host's managed identity.
    #[block]
    managed_identity: Option<ManagedIdentityBlock>,
    /// Authenticates as an application with a client secret.
    #[block]
    oauth: Option<OAuthBlock>,
    /// Authenticates with a client secret or workload identity from the environment, or else with
    /// the managed identity.
    #[block]
    sdk_auth: Option<SdkAuthBlock>,
    /// Authenticates with `AZURE_CLIENT_ID`, `AZURE_TENANT_ID` and `AZURE_FEDERATED_TOKEN_FILE`.
    #[block]
    workload_identity: Option<WorkloadIdentityBlock>,
    #[squash]
    pub(super) client: HttpClientArguments,
}

/// Selects a managed identity.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct ManagedIdentityBlock {
    /// The client ID of a user-assigned identity. Defaults to the system-assigned identity.
    #[attr(default)]
    client_id: String,
}

/// The credentials of an application.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct OAuthBlock {
    /// The application's client ID.
    #[attr]
    client_id: String,
    /// The application's client secret.
    #[attr]
    client_secret: Secret,
    /// ID of the application's Microsoft Entra tenant.
    #[attr]
    tenant_id: String,
}

/// Configures credentials from the environment.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct SdkAuthBlock {
    /// The Microsoft Entra tenant to use if `AZURE_TENANT_ID` is not set.
    #[attr(default)]
    tenant_id: String,
}

/// Selects the pod's workload identity.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct WorkloadIdentityBlock {}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        if let Some(name) = self.client.credentials().next() {
            let why =
                "is not supported; use oauth, managed_identity, sdk_auth or workload_identity";
            return Err(ArgumentError::new(name, why));
        }
        AzureEnvironment::named(&self.environment)
            .map_err(|why| ArgumentError::new("environment", why))?;
        self.identity().map(drop)
    }

    /// Alloy loads a configuration without a subscription, so that is only a warning.
    fn warnings(&self) -> Option<ArgumentWarning> {
        let error = self.scope().err()?;
        Some((error.argument, error.message))
    }

    /// The ID of the subscription or resource group to search.
    pub(super) fn scope(&self) -> Result<String, ArgumentError> {
        match (self.subscription_id.as_str(), self.resource_group.as_str()) {
            ("", _) => Err(ArgumentError::new(
                "subscription_id",
                "is empty, so no targets are discovered",
            )),
            (id, "") => Ok(format!("/subscriptions/{id}")),
            (id, group) => Ok(format!("/subscriptions/{id}/resourceGroups/{group}")),
        }
    }

    /// The configured tenant, which may be empty.
    pub(super) fn tenant(&self) -> &str {
        match (&self.oauth, &self.sdk_auth) {
            (Some(oauth), _) => &oauth.tenant_id,
            (_, Some(sdk)) => &sdk.tenant_id,
            _ => "",
        }
    }

    pub(super) fn identity(&self) -> Result<AzureIdentity, ArgumentError> {
        let tenant = self.tenant().to_owned();
        match (
            &self.oauth,
            &self.managed_identity,
            &self.sdk_auth,
            &self.workload_identity,
        ) {
            (Some(oauth), None, None, None) => Ok(AzureIdentity::Application {
                tenant,
                client: oauth.client_id.clone(),
                secret: oauth.client_secret.clone(),
            }),
            (None, Some(managed), None, None) => Ok(AzureIdentity::Machine {
                client: managed.client_id.clone(),
            }),
            (None, None, Some(_), None) => Ok(AzureIdentity::Environment { tenant }),
            (None, None, None, Some(_)) => Ok(AzureIdentity::Pod {
                tenant,
                client: String::new(),
                file: String::new(),
            }),
            _ => Err(ArgumentError::new(
                "oauth",
                "or managed_identity, sdk_auth or workload_identity must be set, and only one",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn invalid_arguments_are_errors() {
        for (text, expected) in [
            ("", "only one"),
            ("sdk_auth {}\nworkload_identity {}", "only one"),
            ("sdk_auth {}\nbearer_token = \"t\"", "not supported"),
            ("sdk_auth {}\nenvironment = \"Stack\"", "AzureChinaCloud"),
        ] {
            let error = decode::<Arguments>(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

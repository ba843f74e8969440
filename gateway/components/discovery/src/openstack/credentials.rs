//! The credentials for version 3 of the Identity API.

use http::Uri;
use serde_json::{Value, json};
use support::{ArgumentError, blocks::http_client};
use syntax::Secret;

use crate::credentials::expose_or_empty;

/// The Keystone server and the credentials for it.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub(super) struct KeystoneCredentials {
    /// URL of the Identity API. If empty, the URL and all credentials come from `OS_AUTH_URL` and
    /// the other `OS_*` environment variables.
    #[attr(default)]
    identity_endpoint: String,
    /// Name of the user. Requires a domain.
    #[attr(default)]
    username: String,
    /// ID of the user.
    #[attr(default)]
    userid: String,
    /// Password of the user.
    #[attr]
    password: Option<Secret>,
    /// Name of the project. Requires a domain.
    #[attr(default)]
    project_name: String,
    /// ID of the project.
    #[attr(default)]
    project_id: String,
    /// Name of the domain of the user and the project.
    #[attr(default)]
    domain_name: String,
    /// ID of the domain of the user and the project.
    #[attr(default)]
    domain_id: String,
    /// Name of an application credential. Requires a user.
    #[attr(default)]
    application_credential_name: String,
    /// ID of an application credential.
    #[attr(default)]
    application_credential_id: String,
    /// Secret of the application credential, which is used if there is no password.
    #[attr]
    application_credential_secret: Option<Secret>,
}

impl KeystoneCredentials {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.identity_endpoint.is_empty() {
            Ok(())
        } else {
            self.token_url().map(drop)
        }
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        if !self.identity_endpoint.is_empty() {
            return self.overridden();
        }
        let is_ignored = *self != Self::default();
        Vec::from_iter(is_ignored.then_some((
            "identity_endpoint",
            "is not set, so the OS_* environment variables replace all credential arguments",
        )))
    }

    /// Finds the arguments without which the token request would be the same.
    fn overridden(&self) -> Vec<(&'static str, &'static str)> {
        type ClearField = fn(&mut KeystoneCredentials);
        let fields: [(&str, ClearField); 9] = [
            ("username", |it| it.username.clear()),
            ("userid", |it| it.userid.clear()),
            ("project_name", |it| it.project_name.clear()),
            ("project_id", |it| it.project_id.clear()),
            ("domain_name", |it| it.domain_name.clear()),
            ("domain_id", |it| it.domain_id.clear()),
            ("application_credential_name", |it| {
                it.application_credential_name.clear()
            }),
            ("application_credential_id", |it| {
                it.application_credential_id.clear()
            }),
            ("application_credential_secret", |it| {
                it.application_credential_secret
                    .take_if(|secret| !secret.expose().is_empty());
            }),
        ];

        let request = self.token_request();
        let mut warnings = Vec::new();
        for (name, clear) in fields {
            let mut without = self.clone();
            clear(&mut without);
            if request.is_ok() && without != *self && without.token_request() == request {
                warnings.push((
                    name,
                    "has no effect: the other credential arguments take precedence",
                ));
            }
        }
        warnings
    }

    /// Like Gophercloud, uses either the arguments or the environment.
    pub(super) fn or_environment(&self, lookup: impl Fn(&str) -> Option<String>) -> Self {
        if !self.identity_endpoint.is_empty() {
            return self.clone();
        }
        let variable = |name: &str| lookup(name).filter(|value| !value.is_empty());
        let text = |name: &str| variable(name).unwrap_or_default();
        Self {
            identity_endpoint: text("OS_AUTH_URL"),
            username: text("OS_USERNAME"),
            userid: text("OS_USERID"),
            password: variable("OS_PASSWORD").map(Secret::new),
            project_name: variable("OS_PROJECT_NAME").unwrap_or_else(|| text("OS_TENANT_NAME")),
            project_id: variable("OS_PROJECT_ID").unwrap_or_else(|| text("OS_TENANT_ID")),
            domain_name: variable("OS_DOMAIN_NAME").unwrap_or_else(|| text("OS_USER_DOMAIN_NAME")),
            domain_id: text("OS_DOMAIN_ID"),
            application_credential_name: text("OS_APPLICATION_CREDENTIAL_NAME"),
            application_credential_id: text("OS_APPLICATION_CREDENTIAL_ID"),
            application_credential_secret: variable("OS_APPLICATION_CREDENTIAL_SECRET")
                .map(Secret::new),
        }
    }

    pub(super) fn token_url(&self) -> Result<Uri, ArgumentError> {
        let base = self.identity_endpoint.trim_end_matches('/');
        if base.is_empty() {
            return Err(ArgumentError::new(
                "identity_endpoint",
                "or the OS_AUTH_URL environment variable is required",
            ));
        }
        if base.ends_with("/v2.0") {
            return Err(ArgumentError::new(
                "identity_endpoint",
                "uses version 2 of the Identity API, which is not supported; use /v3",
            ));
        }
        http_client::url(&format!("{}/v3/auth/tokens", base.trim_end_matches("/v3")))
            .map_err(|error| ArgumentError::new("identity_endpoint", error))
    }

    pub(super) fn token_request(&self) -> Result<Value, ArgumentError> {
        let [password, secret] =
            [&self.password, &self.application_credential_secret].map(expose_or_empty);
        if !password.is_empty() {
            let mut user = self.user()?;
            user["password"] = password.into();
            let mut auth =
                json!({"identity": {"methods": ["password"], "password": {"user": user}}});
            if let Some(project) = self.in_domain(&self.project_id, &self.project_name)? {
                auth["scope"] = json!({"project": project});
            }
            return Ok(json!({"auth": auth}));
        }

        if secret.is_empty() {
            return Err(ArgumentError::new(
                "password",
                "or application_credential_secret is required",
            ));
        }

        let mut credential = id_or_name(
            &self.application_credential_id,
            &self.application_credential_name,
        )
        .ok_or_else(|| {
            ArgumentError::new(
                "application_credential_id",
                "or application_credential_name is required",
            )
        })?;
        credential["secret"] = secret.into();
        if self.application_credential_id.is_empty() {
            credential["user"] = self.user()?;
        }

        // An application credential has its own scope.
        let identity =
            json!({"methods": ["application_credential"], "application_credential": credential});
        Ok(json!({"auth": {"identity": identity}}))
    }

    fn user(&self) -> Result<Value, ArgumentError> {
        self.in_domain(&self.userid, &self.username)?
            .ok_or_else(|| ArgumentError::new("username", "or userid is required"))
    }

    /// Refers to a user or project, whose name is unique only within a domain.
    fn in_domain(&self, id: &str, name: &str) -> Result<Option<Value>, ArgumentError> {
        let Some(mut object) = id_or_name(id, name) else {
            return Ok(None);
        };
        if id.is_empty() {
            object["domain"] = id_or_name(&self.domain_id, &self.domain_name).ok_or_else(|| {
                ArgumentError::new(
                    "domain_name",
                    "or domain_id is required with username or project_name",
                )
            })?;
        }
        Ok(Some(object))
    }
}

fn id_or_name(id: &str, name: &str) -> Option<Value> {
    match (id, name) {
        ("", "") => None,
        ("", name) => Some(json!({"name": name})),
        (id, _) => Some(json!({"id": id})),
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn environment_is_used_only_without_an_endpoint() {
        let request = |text: &str| {
            decode::<KeystoneCredentials>(text)
                .unwrap()
                .or_environment(|name| Some(name.to_owned()))
                .token_request()
        };
        assert_eq!(
            request("").unwrap()["auth"]["scope"],
            json!({"project": {"id": "OS_PROJECT_ID"}})
        );
        for (text, missing) in [
            ("", "password"),
            ("password = \"a\"", "username"),
            ("password = \"a\"\nusername = \"b\"", "domain_name"),
            (
                "application_credential_secret = \"a\"",
                "application_credential_id",
            ),
        ] {
            let error =
                request(&format!("identity_endpoint = \"http://keystone\"\n{text}")).unwrap_err();
            assert!(error.to_string().starts_with(missing), "{error}");
        }
    }
}

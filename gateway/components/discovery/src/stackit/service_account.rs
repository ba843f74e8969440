//! Exchanges a JWT that is signed with a service account's key for an access token.

use std::{env, time::Duration};

use engine::graph::{ComponentError, ErrorContext};
use http::{Request, header};
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use serde_json::{Value, json};
use support::{ArgumentError, blocks::http_client, uuid::uuid};
use syntax::Secret;

use crate::{
    credentials::{expose_or_empty, read_secret},
    json::{parse_response, to_text},
    json_api::JsonApi,
};

const TOKEN_URL: &str = "https://service-account.api.stackit.cloud/token";

/// Lifetime of the signed JWT, as in STACKIT's SDKs.
const ASSERTION_SECONDS: u64 = 600;

#[derive(Debug, thiserror::Error)]
enum ServiceAccountError {
    #[error("the service account key is not a JSON object with credentials.kid")]
    InvalidKey,
    #[error("the service account key has no private key; set private_key or private_key_path")]
    NoPrivateKey,
    #[error("the token response has no access_token")]
    NoToken,
}

/// The key of a service account.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub(super) struct ServiceAccount {
    /// The service account key, in JSON.
    #[attr]
    service_account_key: Option<Secret>,
    /// File containing the service account key.
    #[attr(file, default)]
    service_account_key_path: String,
    /// The RSA private key in PEM format, if the service account key does not contain it.
    #[attr]
    private_key: Option<Secret>,
    /// File containing the private key.
    #[attr(file, default)]
    private_key_path: String,
    /// JSON file that specifies `STACKIT_PRIVATE_KEY` or `STACKIT_PRIVATE_KEY_PATH`. Environment
    /// variables with these names take precedence.
    #[attr(file, default)]
    credentials_file_path: String,
}

impl ServiceAccount {
    fn check(&self) -> Result<(), ArgumentError> {
        if !expose_or_empty(&self.service_account_key).is_empty()
            && !self.service_account_key_path.is_empty()
        {
            let why = "and service_account_key_path are mutually exclusive; set only one";
            return Err(ArgumentError::new("service_account_key", why));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let sources = [
            ("private_key", expose_or_empty(&self.private_key)),
            ("private_key_path", self.private_key_path.as_str()),
            ("credentials_file_path", self.credentials_file_path.as_str()),
        ];
        let (used, why) = if self.is_set() {
            (
                1,
                "has no effect: another argument specifies the private key",
            )
        } else {
            (
                0,
                "has no effect without service_account_key or service_account_key_path",
            )
        };
        let given = sources.into_iter().filter(|(_, value)| !value.is_empty());
        given.skip(used).map(|(name, _)| (name, why)).collect()
    }

    pub(super) fn is_set(&self) -> bool {
        !expose_or_empty(&self.service_account_key).is_empty()
            || !self.service_account_key_path.is_empty()
    }

    /// Returns `api` with an access token, and the token's lifetime.
    pub(super) async fn authorize(
        &self,
        api: &JsonApi,
    ) -> Result<(JsonApi, Duration), ComponentError> {
        let inline = expose_or_empty(&self.service_account_key);
        let key = read_secret(
            inline,
            "service_account_key_path",
            &self.service_account_key_path,
        )
        .await?;
        let key: Value = serde_json::from_str(&key).unwrap_or_default();
        let assertion = self.assertion(&key["credentials"]).await?;

        let url = env::var("STACKIT_TOKEN_BASEURL").unwrap_or_else(|_| TOKEN_URL.to_owned());
        let url = http_client::url(&url).context("STACKIT_TOKEN_BASEURL")?;
        let form =
            format!("grant_type=urn:ietf:params:oauth:grant-type:jwt-bearer&assertion={assertion}");
        let request = Request::post(&url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form.into())?;
        let grant = parse_response(&url, &api.send_request(request).await?)?;
        let token = grant["access_token"]
            .as_str()
            .ok_or(ServiceAccountError::NoToken)?;

        let api = api
            .clone()
            .with_header("authorization", &format!("Bearer {token}"))?;
        Ok((
            api,
            Duration::from_secs(grant["expires_in"].as_u64().unwrap_or_default()),
        ))
    }

    async fn assertion(&self, credentials: &Value) -> Result<String, ComponentError> {
        let id = credentials["kid"]
            .as_str()
            .ok_or(ServiceAccountError::InvalidKey)?;
        let key = self.find_private_key(credentials).await?;
        let key = EncodingKey::from_rsa_pem(key.as_bytes())
            .context("the private key is not an RSA key in PEM format")?;
        let mut header = Header::new(Algorithm::RS512);
        header.kid = Some(id.to_owned());
        let now = get_current_timestamp();
        let mut claims = json!({"jti": uuid(), "iat": now, "exp": now + ASSERTION_SECONDS});
        for name in ["iss", "sub", "aud"] {
            claims[name] = credentials[name].clone();
        }
        Ok(jsonwebtoken::encode(&header, &claims, &key)?)
    }

    async fn find_private_key(&self, credentials: &Value) -> Result<String, ComponentError> {
        let file = read_secret("{}", "credentials_file_path", &self.credentials_file_path).await?;
        let file: Value =
            serde_json::from_str(&file).context("credentials_file_path is not valid JSON")?;
        let names = ["STACKIT_PRIVATE_KEY", "STACKIT_PRIVATE_KEY_PATH"];
        let sources = [
            [
                expose_or_empty(&self.private_key).to_owned(),
                self.private_key_path.clone(),
            ],
            names.map(|name| env::var(name).unwrap_or_default()),
            names.map(|name| to_text(&file[name])),
            [to_text(&credentials["privateKey"]), String::new()],
        ];
        for [inline, path] in sources {
            if !inline.is_empty() {
                return Ok(inline);
            }
            if !path.is_empty() {
                return read_secret("", "the private key", &path).await;
            }
        }
        Err(ServiceAccountError::NoPrivateKey.into())
    }
}

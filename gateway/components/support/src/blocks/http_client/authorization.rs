//! The blocks that configure the `Authorization` header.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::HeaderValue;
use syntax::Secret;

use super::{
    CredentialsError, HttpClientArguments, HttpClientError,
    credential::{CredentialSource, check_exclusive},
    oauth2::OAuth2TokenSource,
};
use crate::ArgumentError;

/// The default authorization scheme.
const BEARER: &str = "Bearer";

/// An `Authorization` header with a custom scheme.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Authorization {
    /// Credentials to send.
    #[attr]
    pub credentials: Option<Secret>,
    /// File containing the credentials. It is read on every request.
    #[attr(file, default)]
    pub credentials_file: String,
    /// Authorization scheme that precedes the credentials in the header.
    #[attr(default = "Bearer", name = "type")]
    pub kind: String,
}

/// HTTP basic authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct BasicAuth {
    /// Password for basic authentication.
    #[attr]
    pub password: Option<Secret>,
    /// File containing the password. It is read on every request.
    #[attr(file, default)]
    pub password_file: String,
    /// Username for basic authentication.
    #[attr(default)]
    pub username: String,
    /// File containing the username. It is read on every request.
    #[attr(file, default)]
    pub username_file: String,
}

impl Authorization {
    fn check(&self) -> Result<(), ArgumentError> {
        let kind = self.kind.trim();
        if kind.eq_ignore_ascii_case("basic") {
            return Err(ArgumentError::new(
                "type",
                "cannot be \"Basic\"; use the basic_auth block",
            ));
        }
        if HeaderValue::from_str(kind).is_err() {
            return Err(ArgumentError::new(
                "type",
                "is not a valid HTTP header value",
            ));
        }
        check_exclusive(
            "credentials",
            self.credentials.as_ref(),
            &self.credentials_file,
        )
    }
}

impl BasicAuth {
    /// Returns the username or its file, which distinguishes accounts at the same URL.
    pub fn into_account_name(self) -> String {
        if self.username.is_empty() {
            self.username_file
        } else {
            self.username
        }
    }

    fn check(&self) -> Result<(), ArgumentError> {
        let username = Secret::new(self.username.as_str());
        check_exclusive("username", Some(&username), &self.username_file)?;
        check_exclusive("password", self.password.as_ref(), &self.password_file)
    }
}

/// The source of the `Authorization` header.
pub(super) enum AuthorizationSource {
    None,
    /// A scheme name followed by credentials.
    Word(String, CredentialSource),
    Basic(CredentialSource, CredentialSource),
    Token(Box<OAuth2TokenSource>),
}

impl AuthorizationSource {
    pub(super) fn new(arguments: &HttpClientArguments) -> Result<Self, HttpClientError> {
        if let Some(block) = &arguments.authorization {
            let kind = match block.kind.trim() {
                "" => BEARER,
                kind => kind,
            };
            let credential =
                CredentialSource::new(block.credentials.as_ref(), &block.credentials_file);
            // Some servers expect a custom scheme without credentials.
            return if credential.is_empty() && kind == BEARER {
                Ok(Self::None)
            } else {
                Ok(Self::Word(kind.to_owned(), credential))
            };
        }
        if let Some(block) = &arguments.basic_auth {
            let credential = CredentialSource::new(block.password.as_ref(), &block.password_file);
            let username = Secret::new(block.username.as_str());
            let username = CredentialSource::new(Some(&username), &block.username_file);
            return Ok(Self::Basic(username, credential));
        }
        if let Some(block) = &arguments.oauth2 {
            return Ok(Self::Token(Box::new(OAuth2TokenSource::new(block)?)));
        }
        let token = arguments.bearer_token.as_ref();
        let credential = CredentialSource::new(token, &arguments.bearer_token_file);
        if credential.is_empty() {
            Ok(Self::None)
        } else {
            Ok(Self::Word(BEARER.to_owned(), credential))
        }
    }

    /// Returns the current header value.
    ///
    /// # Errors
    /// Fails if a credentials file cannot be read or the token request fails.
    pub(super) async fn header(&self) -> Result<Option<HeaderValue>, CredentialsError> {
        let text = match self {
            Self::None => return Ok(None),
            Self::Word(word, credential) => {
                let secret = credential.read().await?;
                format!("{word} {}", secret.expose()).trim_end().to_owned()
            }
            Self::Basic(name, credential) => {
                let name = name.read().await?;
                let password = credential.read().await?;
                format!(
                    "Basic {}",
                    STANDARD.encode(format!("{}:{}", name.expose(), password.expose()))
                )
            }
            Self::Token(token) => token.get().await?.expose().to_owned(),
        };
        let mut value =
            HeaderValue::from_str(&text).map_err(|_| CredentialsError::InvalidHeaderValue)?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    /// Discards a rejected token. Returns true if the token was old enough for a retry with a new
    /// one to help.
    pub(super) fn refused(&self) -> bool {
        match self {
            Self::Token(token) => token.forget(),
            _ => false,
        }
    }
}

//! The `http` section of a module.

use std::collections::BTreeMap;

use serde::Deserialize;
use syntax::Secret;

use super::{
    super::{
        settings::{RegexPattern, ValidateSettings, deserialize_size, null_as_default, secret},
        tls::TlsSettings,
    },
    proxy::ProxySettings,
};
use crate::blackbox::settings::SettingsError;

/// Secret header values, by header name.
pub(super) type Secrets = BTreeMap<String, Vec<SecretValue>>;

/// A secret value, which is never logged.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct SecretValue(#[serde(deserialize_with = "secret")] pub(super) Secret);

/// Settings of the HTTP prober.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in super::super) struct HttpSettings {
    #[serde(deserialize_with = "null_as_default")]
    pub(super) valid_status_codes: Vec<u16>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) valid_http_versions: Vec<String>,
    pub(super) preferred_ip_protocol: String,
    pub(super) ip_protocol_fallback: bool,
    pub(super) skip_resolve_phase_with_proxy: bool,
    no_follow_redirects: Option<bool>,
    pub(super) fail_if_ssl: bool,
    pub(super) fail_if_not_ssl: bool,
    pub(super) method: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(in super::super) headers: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) fail_if_body_matches_regexp: Vec<RegexPattern>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) fail_if_body_not_matches_regexp: Vec<RegexPattern>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) fail_if_header_matches: Vec<HeaderRule>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) fail_if_header_not_matches: Vec<HeaderRule>,
    pub(super) body: String,
    pub(super) body_file: String,
    pub(super) compression: String,
    #[serde(deserialize_with = "deserialize_size")]
    pub(super) body_size_limit: u64,
    pub(super) basic_auth: Option<BasicAuth>,
    pub(super) authorization: Option<Authorization>,
    pub(super) oauth2: Option<OAuth2>,
    #[serde(deserialize_with = "secret")]
    pub(super) bearer_token: Secret,
    pub(super) bearer_token_file: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(in super::super) tls_config: TlsSettings,
    follow_redirects: bool,
    pub(super) enable_http2: bool,
    proxy_url: String,
    no_proxy: String,
    proxy_from_environment: bool,
    #[serde(deserialize_with = "null_as_default")]
    proxy_connect_header: Secrets,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) http_headers: BTreeMap<String, HeaderValues>,
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            valid_status_codes: Vec::new(),
            valid_http_versions: Vec::new(),
            preferred_ip_protocol: String::new(),
            ip_protocol_fallback: true,
            skip_resolve_phase_with_proxy: false,
            no_follow_redirects: None,
            fail_if_ssl: false,
            fail_if_not_ssl: false,
            method: String::new(),
            headers: BTreeMap::new(),
            fail_if_body_matches_regexp: Vec::new(),
            fail_if_body_not_matches_regexp: Vec::new(),
            fail_if_header_matches: Vec::new(),
            fail_if_header_not_matches: Vec::new(),
            body: String::new(),
            body_file: String::new(),
            compression: String::new(),
            body_size_limit: 0,
            basic_auth: None,
            authorization: None,
            oauth2: None,
            bearer_token: Secret::default(),
            bearer_token_file: String::new(),
            tls_config: TlsSettings::default(),
            follow_redirects: true,
            enable_http2: true,
            proxy_url: String::new(),
            no_proxy: String::new(),
            proxy_from_environment: false,
            proxy_connect_header: Secrets::new(),
            http_headers: BTreeMap::new(),
        }
    }
}

/// A regular expression check on a response header.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HeaderRule {
    pub(super) header: String,
    pub(super) regexp: Option<RegexPattern>,
    pub(super) allow_missing: bool,
}

/// Values of a request header: literal, secret, or read from files.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HeaderValues {
    pub(super) values: Vec<String>,
    pub(super) secrets: Vec<SecretValue>,
    pub(super) files: Vec<String>,
}

/// Credentials for HTTP basic authentication.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct BasicAuth {
    pub(super) username: String,
    pub(super) username_file: String,
    #[serde(deserialize_with = "secret")]
    pub(super) password: Secret,
    pub(super) password_file: String,
}

/// An `Authorization` header.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Authorization {
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[serde(deserialize_with = "secret")]
    pub(super) credentials: Secret,
    pub(super) credentials_file: String,
}

/// Settings for the OAuth 2.0 client credentials flow.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct OAuth2 {
    pub(super) client_id: String,
    #[serde(deserialize_with = "secret")]
    pub(super) client_secret: Secret,
    pub(super) client_secret_file: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) scopes: Vec<String>,
    pub(super) token_url: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) endpoint_params: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(super) tls_config: TlsSettings,
    proxy_url: String,
    no_proxy: String,
    proxy_from_environment: bool,
    #[serde(deserialize_with = "null_as_default")]
    proxy_connect_header: Secrets,
}

impl ValidateSettings for HttpSettings {
    fn check(&self) -> Result<(), SettingsError> {
        self.tls_config.check()?;
        self.check_credentials()?;
        self.proxy().check()?;
        if !self.body.is_empty() && !self.body_file.is_empty() {
            return Err(SettingsError::Constraint(
                "setting body and body_file both are not allowed",
            ));
        }

        let rules = self.fail_if_header_matches.iter();
        for rule in rules.chain(&self.fail_if_header_not_matches) {
            if rule.header.is_empty() {
                return Err(SettingsError::Constraint(
                    "header name must be set for HTTP header matchers",
                ));
            }
            let regexp = rule.regexp.as_ref();
            if regexp.is_none_or(|regexp| regexp.regex().as_str().is_empty()) {
                return Err(SettingsError::Constraint(
                    "regexp must be set for HTTP header matchers",
                ));
            }
        }

        for (name, value) in &self.headers {
            let asks = name.eq_ignore_ascii_case("accept-encoding");
            if asks && !accepts_encoding(value, &self.compression) {
                return Err(SettingsError::AcceptEncoding {
                    name: name.to_owned(),
                    value: value.to_owned(),
                    compression: self.compression.clone(),
                });
            }
        }
        Ok(())
    }
}

impl HttpSettings {
    /// Custom headers and a body count too, because they often hold an API key.
    pub(in super::super) fn has_credentials(&self) -> bool {
        let texts = [
            self.bearer_token.expose(),
            &self.bearer_token_file,
            &self.body,
            &self.body_file,
        ];
        self.basic_auth.is_some()
            || self.authorization.is_some()
            || self.oauth2.is_some()
            || !self.headers.is_empty()
            || !self.http_headers.is_empty()
            || texts.iter().any(|text| !text.is_empty())
    }

    fn check_credentials(&self) -> Result<(), SettingsError> {
        let violation = |rule| Err(SettingsError::Constraint(rule));
        let both = |text: &str, file: &str| !text.is_empty() && !file.is_empty();
        let token = self.bearer_token.expose();
        let has_token = !token.is_empty() || !self.bearer_token_file.is_empty();
        if both(token, &self.bearer_token_file) {
            return violation("at most one of bearer_token & bearer_token_file must be configured");
        }

        let blocks = [
            self.basic_auth.is_some(),
            self.oauth2.is_some(),
            self.authorization.is_some(),
            has_token,
        ];
        if blocks.into_iter().filter(|is_set| *is_set).count() > 1 {
            return violation(
                "at most one of basic_auth, oauth2, authorization, bearer_token & \
                 bearer_token_file must be configured",
            );
        }

        if let Some(basic) = &self.basic_auth {
            if both(basic.password.expose(), &basic.password_file) {
                return violation(
                    "at most one of basic_auth password & password_file must be configured",
                );
            }
            if both(&basic.username, &basic.username_file) {
                return violation(
                    "at most one of basic_auth username & username_file must be configured",
                );
            }
        }

        if let Some(authorization) = &self.authorization {
            if both(
                authorization.credentials.expose(),
                &authorization.credentials_file,
            ) {
                return violation(
                    "at most one of authorization credentials & credentials_file must be configured",
                );
            }
            if authorization.kind.trim().eq_ignore_ascii_case("basic") {
                return violation(
                    "authorization type cannot be set to \"basic\", use \"basic_auth\" instead",
                );
            }
        }

        if let Some(client) = &self.oauth2 {
            client.tls_config.check()?;
            client.proxy().check()?;
            if client.client_id.is_empty() {
                return violation("oauth2 client_id must be configured");
            }
            if client.token_url.is_empty() {
                return violation("oauth2 token_url must be configured");
            }
            if both(client.client_secret.expose(), &client.client_secret_file) {
                return violation(
                    "at most one of oauth2 client_secret & client_secret_file must be configured",
                );
            }
        }
        Ok(())
    }

    /// Whether to follow redirects. The deprecated `no_follow_redirects` takes precedence.
    pub(super) fn follows_redirects(&self) -> bool {
        self.no_follow_redirects
            .map_or(self.follow_redirects, |refuses| !refuses)
    }

    pub(super) fn proxy(&self) -> ProxySettings<'_> {
        ProxySettings {
            url: &self.proxy_url,
            except: &self.no_proxy,
            from_environment: self.proxy_from_environment,
            headers: &self.proxy_connect_header,
        }
    }
}

impl OAuth2 {
    pub(super) fn proxy(&self) -> ProxySettings<'_> {
        ProxySettings {
            url: &self.proxy_url,
            except: &self.no_proxy,
            from_environment: self.proxy_from_environment,
            headers: &self.proxy_connect_header,
        }
    }
}

/// Whether an `Accept-Encoding` header allows `compression`.
fn accepts_encoding(header: &str, compression: &str) -> bool {
    if header.is_empty() || compression.is_empty() {
        return true;
    }
    let parts = header.split(',').map(|part| {
        let (name, quality) = part.rsplit_once(';').unwrap_or((part, "q=1"));
        let quality = quality.trim();
        let quality = quality.strip_prefix("q=").unwrap_or(quality);
        (name.trim(), quality.parse().unwrap_or(0.0_f64))
    });
    let matching = parts.filter(|(name, _)| *name == compression || *name == "*");
    matching.map(|(_, quality)| quality).fold(0.0, f64::max) > 0.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_must_be_in_accept_encoding() {
        let table = [
            ("gzip", "", true),
            ("", "gzip", true),
            ("br, gzip", "gzip", true),
            ("br;q=1.0, gzip;q=0.9", "gzip", true),
            ("br, identity", "gzip", false),
            ("gzip;q=0", "gzip", false),
            ("br, *;q=0.1", "gzip", true),
            ("*;q=0", "gzip", false),
        ];
        for (header, compression, expected) in table {
            assert_eq!(accepts_encoding(header, compression), expected, "{header}");
        }
    }
}

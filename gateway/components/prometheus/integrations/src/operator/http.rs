//! Converts the HTTP settings of a resource to HTTP client arguments.

use std::collections::BTreeMap;

use engine::graph::ComponentError;
use kubernetes::references::{KeySelector, ReferenceResolver, SecretOrConfigMapKey};
use serde::Deserialize;
use support::blocks::http_client::{
    Authorization, BasicAuth, HttpClientArguments, OAuth2, OAuth2Grant, TlsConfig,
};
use syntax::Secret;

/// HTTP settings of an endpoint, a prober or a service discovery configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct HttpClientFields {
    authorization: Option<AuthorizationFields>,
    basic_auth: Option<BasicAuthFields>,
    bearer_token_file: String,
    bearer_token_secret: Option<KeySelector>,
    oauth2: Option<OAuth2Fields>,
    tls_config: Option<TlsFields>,
    follow_redirects: Option<bool>,
    #[serde(rename = "enableHttp2", alias = "enableHTTP2")]
    enable_http2: Option<bool>,
    #[serde(flatten)]
    proxy: ProxyFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ProxyFields {
    proxy_url: Option<String>,
    no_proxy: Option<String>,
    proxy_from_environment: Option<bool>,
    proxy_connect_header: BTreeMap<String, Vec<KeySelector>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct AuthorizationFields {
    #[serde(rename = "type")]
    kind: String,
    credentials: Option<KeySelector>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct BasicAuthFields {
    username: KeySelector,
    password: KeySelector,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OAuth2Fields {
    client_id: SecretOrConfigMapKey,
    client_secret: KeySelector,
    token_url: String,
    scopes: Vec<String>,
    endpoint_params: BTreeMap<String, String>,
    tls_config: Option<TlsFields>,
    #[serde(flatten)]
    proxy: ProxyFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TlsFields {
    ca: SecretOrConfigMapKey,
    cert: SecretOrConfigMapKey,
    key_secret: Option<KeySelector>,
    ca_file: String,
    cert_file: String,
    key_file: String,
    server_name: Option<String>,
    min_version: Option<String>,
    max_version: Option<String>,
    insecure_skip_verify: Option<bool>,
}

impl HttpClientFields {
    /// Builds the client arguments. `files` allows references to local files, which the author of a
    /// resource may not be entitled to read.
    ///
    /// # Errors
    /// Fails on conflicting settings, a disallowed file, or a missing Secret or ConfigMap.
    pub(super) fn client(
        &self,
        reader: &ReferenceResolver<'_>,
        files: bool,
    ) -> Result<HttpClientArguments, ComponentError> {
        if let Some((field, instead)) = self.file().filter(|_| !files) {
            return Err(format!(
                "uses {field}, which is disallowed because allow_arbitrary_file_access is false; use \
                 {instead} instead"
            ).into());
        }

        // Some tools write this field with an empty name, which means unset.
        let token = self.bearer_token_secret.as_ref();
        let token = token.filter(|key| !key.name.is_empty() && self.bearer_token_file.is_empty());
        let authorization = self.authorization.as_ref();
        let basic_auth = self.basic_auth.as_ref();
        let oauth2 = self.oauth2.as_ref();
        let tls = self.tls_config.as_ref();
        let ProxySettings {
            url,
            no_proxy,
            from_environment,
            headers,
        } = self.proxy.read(reader)?;

        let arguments = HttpClientArguments {
            bearer_token: token.map(|key| reader.secret(key)).transpose()?,
            bearer_token_file: self.bearer_token_file.clone(),
            enable_http2: self.enable_http2,
            follow_redirects: self.follow_redirects.unwrap_or(true),
            no_proxy,
            proxy_connect_header: headers,
            proxy_from_environment: from_environment,
            proxy_url: url,
            authorization: authorization.map(|it| it.read(reader)).transpose()?,
            basic_auth: basic_auth.map(|it| it.read(reader)).transpose()?,
            oauth2: oauth2.map(|it| it.read(reader)).transpose()?,
            tls_config: tls.map(|it| it.read(reader)).transpose()?,
            ..HttpClientArguments::default()
        };
        arguments.check()?;
        Ok(arguments)
    }

    /// Whether the resource has TLS settings.
    pub(super) fn has_tls(&self) -> bool {
        self.tls_config.is_some()
    }

    /// Returns the first field that refers to a local file, and the field to use instead.
    fn file(&self) -> Option<(&'static str, &'static str)> {
        let tls = self.tls_config.as_ref();
        let of_tls = |file: fn(&TlsFields) -> &String| tls.map_or("", |tls| file(tls).as_str());
        let files = [
            (
                "bearerTokenFile",
                "bearerTokenSecret or authorization",
                self.bearer_token_file.as_str(),
            ),
            (
                "tlsConfig.caFile",
                "tlsConfig.ca",
                of_tls(|tls| &tls.ca_file),
            ),
            (
                "tlsConfig.certFile",
                "tlsConfig.cert",
                of_tls(|tls| &tls.cert_file),
            ),
            (
                "tlsConfig.keyFile",
                "tlsConfig.keySecret",
                of_tls(|tls| &tls.key_file),
            ),
        ];
        let mut named = files.into_iter().filter(|(.., path)| !path.is_empty());
        named.next().map(|(field, instead, _)| (field, instead))
    }
}

struct ProxySettings {
    url: String,
    no_proxy: String,
    from_environment: bool,
    headers: BTreeMap<String, Vec<Secret>>,
}

impl ProxyFields {
    fn read(&self, reader: &ReferenceResolver<'_>) -> Result<ProxySettings, ComponentError> {
        let headers = self.proxy_connect_header.iter().map(|(name, keys)| {
            let values = keys.iter().map(|key| reader.secret(key));
            Ok((name.clone(), values.collect::<Result<_, _>>()?))
        });
        Ok(ProxySettings {
            url: self.proxy_url.clone().unwrap_or_default(),
            no_proxy: self.no_proxy.clone().unwrap_or_default(),
            from_environment: self.proxy_from_environment.unwrap_or_default(),
            headers: headers.collect::<Result<_, ComponentError>>()?,
        })
    }
}

impl AuthorizationFields {
    fn read(&self, reader: &ReferenceResolver<'_>) -> Result<Authorization, ComponentError> {
        let credentials = self.credentials.as_ref().map(|key| reader.secret(key));
        Ok(Authorization {
            credentials: credentials.transpose()?,
            credentials_file: String::new(),
            kind: match self.kind.trim() {
                "" => "Bearer".to_owned(),
                kind => kind.to_owned(),
            },
        })
    }
}

impl BasicAuthFields {
    fn read(&self, reader: &ReferenceResolver<'_>) -> Result<BasicAuth, ComponentError> {
        Ok(BasicAuth {
            username: reader.secret(&self.username)?.expose().to_owned(),
            password: Some(reader.secret(&self.password)?),
            password_file: String::new(),
            username_file: String::new(),
        })
    }
}

impl OAuth2Fields {
    fn read(&self, reader: &ReferenceResolver<'_>) -> Result<OAuth2, ComponentError> {
        let id = reader.any(&self.client_id)?;
        let id = id.ok_or("oauth2.clientId names neither a secret nor a config map")?;
        let tls = self.tls_config.as_ref().map(|tls| tls.read(reader));
        let proxy = self.proxy.read(reader)?;
        Ok(OAuth2 {
            client_id: id.expose().to_owned(),
            client_secret: Some(reader.secret(&self.client_secret)?),
            client_secret_file: String::new(),
            endpoint_params: self.endpoint_params.clone(),
            no_proxy: proxy.no_proxy,
            proxy_connect_header: proxy.headers,
            proxy_from_environment: proxy.from_environment,
            proxy_url: proxy.url,
            scopes: self.scopes.clone(),
            token_url: self.token_url.clone(),
            grant: OAuth2Grant::default(),
            tls_config: tls.transpose()?,
        })
    }
}

impl TlsFields {
    fn read(&self, reader: &ReferenceResolver<'_>) -> Result<TlsConfig, ComponentError> {
        let text = |key: &SecretOrConfigMapKey| {
            let text = reader.any(key)?;
            Ok::<_, ComponentError>(text.map_or_else(String::new, |text| text.expose().to_owned()))
        };
        let ca_pem = text(&self.ca)?;
        let cert_pem = text(&self.cert)?;
        let key = self.key_secret.as_ref().map(|key| reader.secret(key));
        Ok(TlsConfig {
            ca_file: self.ca_file.clone(),
            ca_pem,
            cert_file: self.cert_file.clone(),
            cert_pem,
            insecure_skip_verify: self.insecure_skip_verify.unwrap_or_default(),
            key_file: self.key_file.clone(),
            key_pem: key.transpose()?,
            min_version: self.min_version.clone().unwrap_or_default(),
            max_version: self.max_version.clone().unwrap_or_default(),
            server_name: self.server_name.clone().unwrap_or_default(),
            ..TlsConfig::default()
        })
    }
}

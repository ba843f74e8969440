//! Connection blocks shared by `otelcol.exporter.kafka`, `otelcol.receiver.kafka` and `kafka_log`.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use cloud::sigv4::Sigv4Signer;
use engine::graph::ComponentError;
use kafka::{
    ClusterSettings,
    sasl::{SaslMechanism, TokenProvider},
};
use otelcol_shared::blocks::ClientTlsBlock;
use support::{ArgumentError, ArgumentWarning};
use syntax::Secret;

use crate::{tls_provider, with_password};

/// Authentication with the brokers.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct AuthenticationBlock {
    /// Kerberos authentication. Not supported.
    #[block]
    pub kerberos: Option<KerberosBlock>,
    /// Username and password authentication. Equivalent to `sasl` with the `PLAIN` mechanism.
    #[block]
    pub plaintext: Option<PlaintextBlock>,
    /// SASL authentication.
    #[block]
    pub sasl: Option<SaslBlock>,
    /// TLS settings. Equivalent to the component's top-level `tls` block.
    #[block]
    pub tls: Option<ClientTlsBlock>,
}

/// A username and password.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct PlaintextBlock {
    /// The password.
    #[attr]
    password: Secret,
    /// The username.
    #[attr]
    username: String,
}

/// Kerberos authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct KerberosBlock {
    /// Path of the Kerberos configuration file.
    #[attr(file, default)]
    config_file: String,
    /// Whether to disable PA-FX-FAST negotiation.
    #[attr(default = false)]
    disable_fast_negotiation: bool,
    /// Path of the keytab file.
    #[attr(file, default)]
    keytab_file: String,
    /// The password.
    #[attr]
    password: Option<Secret>,
    /// The Kerberos realm.
    #[attr(default)]
    realm: String,
    /// The Kerberos service name.
    #[attr(default)]
    service_name: String,
    /// Whether to use the keytab instead of the password.
    #[attr(default = false)]
    use_keytab: bool,
    /// The username.
    #[attr]
    username: String,
}

/// SASL authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct SaslBlock {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `AWS_MSK_IAM_OAUTHBEARER`.
    #[attr]
    mechanism: String,
    /// The password. Required, except for Amazon MSK.
    #[attr]
    password: Option<Secret>,
    /// The username. Required, except for Amazon MSK.
    #[attr]
    username: Option<String>,
    /// The SASL handshake version.
    #[attr(
        default = 0,
        unused = "version 1 is always used, which all brokers since Kafka 1.0 support"
    )]
    version: i64,
    /// Amazon MSK settings for `AWS_MSK_IAM_OAUTHBEARER`.
    #[block]
    aws_msk: Option<AwsMsk>,
}

/// Amazon MSK settings. Credentials come from the environment, a profile, or the role of the pod,
/// ECS task or EC2 instance.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct AwsMsk {
    /// The cluster's AWS region.
    #[attr]
    region: String,
}

/// How cluster metadata is fetched.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MetadataBlock {
    /// Whether to fetch metadata for all topics.
    #[attr(
        default = true,
        unused = "metadata is only fetched for the topics in use"
    )]
    pub full: bool,
    /// How often to refresh cluster metadata.
    #[attr(default = "10m")]
    pub refresh_interval: Duration,
    /// Retries of metadata requests.
    #[block]
    pub retry: Option<MetadataRetry>,
}

/// Retries of metadata requests.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MetadataRetry {
    /// Delay between retries.
    #[attr(
        default = "250ms",
        unused = "metadata requests are retried until a broker responds"
    )]
    pub backoff: Duration,
    /// Maximum number of retries.
    #[attr(
        default = 3,
        unused = "metadata requests are retried until a broker responds"
    )]
    pub max_retries: i64,
}

impl AuthenticationBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.kerberos.is_some() {
            let why = "is not supported; use sasl with \"SCRAM-SHA-512\", or client certificates";
            return Err(ArgumentError::new("kerberos", why));
        }
        if self.plaintext.is_some() && self.sasl.is_some() {
            return Err(ArgumentError::new(
                "plaintext",
                "and sasl are mutually exclusive; set only one",
            ));
        }
        match &self.sasl {
            Some(sasl) => sasl.check().map_err(|why| ArgumentError::new("sasl", why)),
            None => Ok(()),
        }
    }

    /// The name with which the client logs in, if it has one.
    pub fn username(&self) -> Option<&str> {
        match &self.plaintext {
            Some(plaintext) => Some(&plaintext.username),
            None => self.sasl.as_ref()?.username.as_deref(),
        }
    }

    fn sasl(&self) -> Result<Option<SaslMechanism>, ComponentError> {
        if let Some(PlaintextBlock { username, password }) = &self.plaintext {
            return Ok(with_password("PLAIN", username, password.expose()).map(Some)?);
        }
        self.sasl.as_ref().map(SaslBlock::sasl).transpose()
    }
}

/// The SASL mechanism name for Amazon MSK IAM authentication.
const AWS: &str = "AWS_MSK_IAM_OAUTHBEARER";

/// Shorter than the signature is valid, because temporary credentials can expire first.
const AWS_TOKEN_LIFETIME: Duration = Duration::from_secs(60);

impl SaslBlock {
    fn check(&self) -> Result<(), String> {
        match (&*self.mechanism, &self.aws_msk) {
            (AWS, None) => Err(format!("mechanism {AWS:?} needs an aws_msk block")),
            (AWS, Some(_)) => Ok(()),
            (mechanism, _) if self.username.is_none() || self.password.is_none() => Err(format!(
                "mechanism {mechanism:?} needs a username and a password"
            )),
            (mechanism, _) => with_password(mechanism, "", "")
                .map(drop)
                .map_err(|why| format!("mechanism {why}, or {AWS:?}")),
        }
    }

    fn sasl(&self) -> Result<SaslMechanism, ComponentError> {
        let Some(AwsMsk { region }) = self.aws_msk.as_ref().filter(|_| self.mechanism == AWS)
        else {
            return Ok(with_password(
                &self.mechanism,
                self.username.as_deref().unwrap_or_default(),
                self.password.as_ref().map_or("", Secret::expose),
            )?);
        };
        let signer = Arc::new(Sigv4Signer::for_service(region, "kafka-cluster", None)?);
        let url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
        let url: http::Uri = url
            .parse()
            .map_err(|_| format!("{region:?} is not a valid AWS region"))?;
        Ok(SaslMechanism::Token(TokenProvider::new(move || {
            let signer = signer.clone();
            let url = url.clone();
            Box::pin(async move {
                Ok((
                    signer.token(&url).await?,
                    SystemTime::now() + AWS_TOKEN_LIFETIME,
                ))
            })
        })))
    }
}

/// Adds Kafka's default port to each broker that is only a host, as the Collector does.
pub fn add_default_ports(brokers: &[String]) -> Vec<String> {
    let add_port = |broker: &String| {
        if broker.ends_with(']') || !(broker.is_empty() || broker.contains(':')) {
            format!("{broker}:9092")
        } else {
            broker.clone()
        }
    };
    brokers.iter().map(add_port).collect()
}

/// Builds the connection settings for a cluster.
///
/// # Errors
/// Fails with a message that names the invalid argument or file.
pub fn access(
    brokers: &[String],
    client_id: &str,
    authentication: &AuthenticationBlock,
    tls: Option<&ClientTlsBlock>,
    idle_timeout: Duration,
) -> Result<ClusterSettings, ComponentError> {
    let tls = tls.or(authentication.tls.as_ref());
    let tls = tls.filter(|tls| !tls.insecure);
    let tls =
        tls.map(|tls| Ok::<_, ComponentError>(tls_provider(tls.client(&[])?, &tls.server_name)));
    Ok(ClusterSettings {
        tls: tls.transpose()?,
        sasl: authentication.sasl()?,
        idle_timeout,
        ..ClusterSettings::new(brokers, client_id)
    })
}

/// Returns warnings for the TLS settings that the Kafka client cannot apply.
pub fn tls_warnings(
    authentication: &AuthenticationBlock,
    tls: Option<&ClientTlsBlock>,
) -> Vec<ArgumentWarning> {
    let block = if tls.is_some() {
        "tls"
    } else {
        "authentication"
    };
    let tls = tls.or(authentication.tls.as_ref());
    if let Some(warning) = tls.and_then(ClientTlsBlock::unused_ca_warning) {
        return vec![(block, warning.to_owned())];
    }

    let tls = tls.filter(|tls| !tls.insecure);
    tls.map_or_else(Vec::new, |tls| {
        crate::tls_warnings(block, &tls.server_name, &tls.min_version, &tls.max_version)
    })
}

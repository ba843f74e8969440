//! Converts the Consul, DNS and AWS service discovery settings of a resource to discovery
//! arguments.

use std::{collections::BTreeMap, time::Duration};

use discovery::{aws::AwsAccount, consul, dns, ec2, lightsail};
use engine::graph::ComponentError;
use kubernetes::references::KeySelector;
use serde::Deserialize;
use support::ArgumentError;

use super::{
    http::HttpClientFields,
    job::{JobBuilder, JobTargets, parse_duration_field},
    lists::DiscoveryConfig,
};

/// Default refresh intervals.
const CONSUL_INTERVAL: Duration = Duration::from_secs(30);
const DNS_INTERVAL: Duration = Duration::from_secs(30);
const AWS_INTERVAL: Duration = Duration::from_secs(60);

/// An entry of a service discovery field.
pub(super) trait SdConfig {
    /// Converts the entry to a target source.
    ///
    /// # Errors
    /// Fails if the entry is invalid.
    fn source(&self, builder: &JobBuilder<'_>) -> Result<JobTargets, ComponentError>;
}

/// Parses `refreshInterval`.
pub(super) fn parse_interval(
    text: &Option<String>,
    default: Duration,
) -> Result<Duration, ComponentError> {
    let text = text.as_deref();
    text.map_or(Ok(default), |text| {
        parse_duration_field("refreshInterval", text)
    })
}

fn validated_source(
    list: DiscoveryConfig,
    validation: Result<(), ArgumentError>,
) -> Result<JobTargets, ArgumentError> {
    validation?;
    Ok(JobTargets::List(Box::new(list)))
}

/// An entry of `consulSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ConsulSdConfig {
    allow_stale: Option<bool>,
    datacenter: String,
    filter: Option<String>,
    namespace: String,
    node_meta: BTreeMap<String, String>,
    partition: String,
    path_prefix: Option<String>,
    refresh_interval: Option<String>,
    scheme: Option<String>,
    server: String,
    services: Vec<String>,
    tag_separator: Option<String>,
    tags: Vec<String>,
    token_ref: Option<KeySelector>,
    #[serde(flatten)]
    http: HttpClientFields,
}

impl SdConfig for ConsulSdConfig {
    fn source(&self, builder: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        for (name, field, instead) in [
            (
                "filter",
                &self.filter,
                "drop unwanted targets in relabelings",
            ),
            (
                "pathPrefix",
                &self.path_prefix,
                "add the prefix in a reverse proxy",
            ),
        ] {
            if field.is_some() {
                return Err(format!("{name} is not supported: {instead}").into());
            }
        }

        let token = self.token_ref.as_ref();
        let or = |text: &Option<String>, other: &str| text.clone().unwrap_or(other.to_owned());
        let arguments = consul::Arguments {
            server: self.server.clone(),
            token: token.map(|key| builder.reader.secret(key)).transpose()?,
            datacenter: self.datacenter.clone(),
            namespace: self.namespace.clone(),
            partition: self.partition.clone(),
            tag_separator: or(&self.tag_separator, ","),
            scheme: or(&self.scheme, "http").to_lowercase(),
            username: String::new(),
            password: None,
            allow_stale: self.allow_stale.unwrap_or(true),
            services: self.services.clone(),
            tags: self.tags.clone(),
            node_meta: self.node_meta.clone(),
            refresh_interval: parse_interval(&self.refresh_interval, CONSUL_INTERVAL)?,
            client: self.http.client(&builder.reader, builder.files)?,
        };

        let validation = arguments.check();
        Ok(validated_source(
            DiscoveryConfig::Consul(arguments),
            validation,
        )?)
    }
}

/// An entry of `dnsSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DnsSdConfig {
    names: Vec<String>,
    port: u16,
    refresh_interval: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

impl SdConfig for DnsSdConfig {
    fn source(&self, _: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        let arguments = dns::Arguments {
            names: self.names.clone(),
            port: self.port,
            refresh_interval: parse_interval(&self.refresh_interval, DNS_INTERVAL)?,
            kind: self.kind.clone().unwrap_or_else(|| "SRV".to_owned()),
        };
        let validation = arguments.check();
        Ok(validated_source(
            DiscoveryConfig::Names(arguments),
            validation,
        )?)
    }
}

/// Fields common to EC2 and Lightsail.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AwsFields {
    access_key: Option<KeySelector>,
    endpoint: String,
    port: Option<u16>,
    refresh_interval: Option<String>,
    region: String,
    #[serde(rename = "roleARN")]
    role_arn: String,
    secret_key: Option<KeySelector>,
    #[serde(flatten)]
    http: HttpClientFields,
}

impl AwsFields {
    fn account(&self, builder: &JobBuilder<'_>) -> Result<AwsAccount, ComponentError> {
        let read = |key: &Option<KeySelector>| {
            key.as_ref()
                .map(|key| builder.reader.secret(key))
                .transpose()
        };
        let name = read(&self.access_key)?;
        let account = AwsAccount {
            external_id: String::new(),
            access_key: name.map_or_else(String::new, |name| name.expose().to_owned()),
            endpoint: self.endpoint.clone(),
            port: self.port.unwrap_or(80),
            profile: String::new(),
            refresh_interval: parse_interval(&self.refresh_interval, AWS_INTERVAL)?,
            region: self.region.clone(),
            role_arn: self.role_arn.clone(),
            secret_key: read(&self.secret_key)?,
            client: self.http.client(&builder.reader, builder.files)?,
        };
        account.check()?;
        Ok(account)
    }
}

/// An entry of `ec2SDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Ec2SdConfig {
    filters: Vec<Ec2Filter>,
    #[serde(flatten)]
    machines: AwsFields,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Ec2Filter {
    name: String,
    values: Vec<String>,
}

impl SdConfig for Ec2SdConfig {
    fn source(&self, builder: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        let filters = self.filters.iter().map(|filter| ec2::Ec2Filter {
            name: filter.name.clone(),
            values: filter.values.clone(),
        });
        let arguments = ec2::Arguments {
            account: self.machines.account(builder)?,
            filter: filters.collect(),
        };
        Ok(JobTargets::List(Box::new(DiscoveryConfig::Ec2(arguments))))
    }
}

/// An entry of `lightSailSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LightsailSdConfig {
    #[serde(flatten)]
    machines: AwsFields,
}

impl SdConfig for LightsailSdConfig {
    fn source(&self, builder: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        let account = self.machines.account(builder)?;
        let arguments = lightsail::Arguments { account };
        Ok(JobTargets::List(Box::new(DiscoveryConfig::Lightsail(
            arguments,
        ))))
    }
}

//! The layout of an archive in S3, and the client that the exporter and the receiver share.

pub mod item_time;
pub mod object_id;

use std::time::Duration;

use cloud::sigv4::{self, Sigv4, Sigv4Signer};
use engine::{
    delivery::{AddressScope, BackendAddress},
    graph::ComponentError,
    net::{
        client::{ClientSettings, PooledClient},
        dial::DialSettings,
        proxy::ProxyConfig,
        tls::{ClientTls, TlsSettings},
    },
};
use http::{Uri, uri::InvalidUri};
use jiff::{Timestamp, fmt::strtime, tz::TimeZone};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use support::ArgumentError;
use url::{Position, Url};

use crate::request::parse_url;

/// The characters that Signature Version 4 requires to be encoded.
const QUERY_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const PATH_ENCODED: &AsciiSet = &QUERY_ENCODED.remove(b'/');

/// S3 closes idle connections after about 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The default concurrency of an exporter.
const IDLE_CONNECTIONS: usize = 10;

/// The object metadata with the tenant, including the mark of a local one. Archives contain this name
/// and the following ones, so they must not change.
pub const TENANT_METADATA: &str = "x-amz-meta-corten-tenant";

/// The object metadata that marks an object as filed under the times of its items.
pub const ITEM_TIME_METADATA: (&str, &str) = ("x-amz-meta-corten-partitioned-by", "item-time");

/// The directory for objects whose items belong to many partitions. Query engines such as Spark skip
/// a name with an underscore, where they would fail to parse another as a partition.
const UNPARTITIONED: &str = "_unpartitioned";

/// The location of an archive.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct ArchiveArguments {
    /// The bucket.
    #[attr]
    pub s3_bucket: String,
    /// The directory in the bucket.
    #[attr(default)]
    pub s3_prefix: String,
    /// The `strftime` format of the directories below the prefix.
    #[attr(default = "year=%Y/month=%m/day=%d/hour=%H/minute=%M")]
    s3_partition_format: String,
    /// The IANA time zone of `s3_partition_format`. Defaults to local time.
    #[attr(default)]
    s3_partition_timezone: String,
    /// The start of each object's name.
    #[attr(default)]
    file_prefix: String,
    /// The AWS region.
    #[attr(default = "us-east-1")]
    region: String,
    /// The URL of an S3-compatible service.
    #[attr(default)]
    endpoint: String,
    /// Whether the bucket is part of the URL's path instead of its host name.
    #[attr(default = false)]
    s3_force_path_style: bool,
    /// ARN of a role to assume.
    #[attr(default)]
    role_arn: String,
}

impl ArchiveArguments {
    /// A whole bucket, without partitions.
    pub fn of_bucket(
        bucket: &str,
        region: &str,
        endpoint: &str,
        s3_force_path_style: bool,
    ) -> Self {
        Self {
            s3_bucket: bucket.to_owned(),
            region: region.to_owned(),
            endpoint: endpoint.to_owned(),
            s3_force_path_style,
            ..Self::default()
        }
    }
}

pub struct S3Archive {
    pub arguments: ArchiveArguments,
    pub client: PooledClient,
    pub signer: Sigv4Signer,
    endpoint: Url,
    zone: TimeZone,
}

impl S3Archive {
    pub fn new(arguments: &ArchiveArguments, disable_ssl: bool) -> Result<Self, ComponentError> {
        let credentials = Sigv4::of_role(&arguments.region, (&arguments.role_arn, ""), false);
        Self::with_credentials(arguments, disable_ssl, credentials)
    }

    pub fn with_credentials(
        arguments: &ArchiveArguments,
        disable_ssl: bool,
        credentials: Sigv4,
    ) -> Result<Self, ComponentError> {
        if !is_bucket_name(&arguments.s3_bucket) {
            return Err(ArgumentError::new(
                "s3_bucket",
                "must be a bucket name, without s3:// or a path",
            )
            .into());
        }

        let signer = Sigv4Signer::new(&Sigv4 {
            service_name: "s3".to_owned(),
            ..credentials
        })?;
        let scheme = if disable_ssl { "http://" } else { "https://" };
        let endpoint = match arguments.endpoint.as_str() {
            "" => sigv4::endpoint(("S3", "s3"), signer.region(), |name| {
                std::env::var(name).ok()
            })
            .replacen("https://", scheme, 1),
            url if url.contains("://") => url.to_owned(),
            host => format!("{scheme}{host}"),
        };

        let zone = match arguments.s3_partition_timezone.as_str() {
            "" | "Local" => TimeZone::system(),
            name => TimeZone::get(name).map_err(|error| {
                ArgumentError::new("s3_partition_timezone", format!("is invalid: {error}"))
            })?,
        };
        strtime::format(
            &arguments.s3_partition_format,
            &Timestamp::UNIX_EPOCH.to_zoned(zone.clone()),
        )
        .map_err(|error| {
            ArgumentError::new("s3_partition_format", format!("is invalid: {error}"))
        })?;

        let endpoint = parse_url("endpoint", &endpoint, "/")?;
        let tls = (endpoint.scheme() == "https")
            .then(|| ClientTls::awaiting_files(TlsSettings::default(), false, &["http/1.1"]));
        let client = PooledClient::new(ClientSettings {
            dial: DialSettings {
                tls: tls.transpose()?.map(Into::into),
                proxy: Some(ProxyConfig::from_environment()),
                ..DialSettings::default()
            },
            idle_per_host: IDLE_CONNECTIONS,
            idle_timeout: Some(IDLE_TIMEOUT),
            ping_interval: None,
            ping_timeout: IDLE_TIMEOUT,
            cookies: false,
        });
        Ok(Self {
            arguments: arguments.clone(),
            client,
            signer,
            endpoint,
            zone,
        })
    }

    /// The start of the keys for this Unix second, up to the name of the signal.
    pub fn key_prefix(&self, directory: &str, second: u64) -> String {
        let time = Timestamp::from_second(second.cast_signed()).unwrap_or(Timestamp::MAX);
        let time = time.to_zoned(self.zone.clone());
        self.prefix_in(&format!(
            "{directory}/{}",
            time.strftime(&self.arguments.s3_partition_format)
        ))
    }

    /// The start of the keys of objects that span many partitions, up to the name of the signal.
    pub fn unpartitioned_prefix(&self, directory: &str) -> String {
        self.prefix_in(&format!("{directory}/{UNPARTITIONED}"))
    }

    fn prefix_in(&self, path: &str) -> String {
        let segments = path
            .split('/')
            .filter(|segment| !matches!(*segment, "" | "." | ".."));
        let segments: Vec<&str> = segments
            .chain([self.arguments.file_prefix.as_str()])
            .collect();
        segments.join("/")
    }

    /// The URL of an object, or of the bucket if `key` is empty.
    pub fn url(&self, bucket: &str, key: &str, query: &[(&str, &str)]) -> Result<Uri, InvalidUri> {
        let scheme = self.endpoint.scheme();
        let key = utf8_percent_encode(key, PATH_ENCODED);
        let base = self.endpoint[Position::BeforeHost..Position::AfterPath].trim_end_matches('/');
        // A wildcard certificate does not cover a name with dots.
        let is_host_label =
            !bucket.contains(|it: char| it == '.' || it == '_' || it.is_ascii_uppercase());
        let mut url = if is_host_label
            && !self.arguments.s3_force_path_style
            && self.endpoint.domain().is_some()
        {
            format!("{scheme}://{bucket}.{base}/{key}")
        } else {
            format!("{scheme}://{base}/{bucket}/{key}")
        };

        for (index, (name, value)) in query.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            url.push_str(&format!(
                "{separator}{name}={}",
                utf8_percent_encode(value, QUERY_ENCODED)
            ));
        }
        url.parse()
    }

    /// The address of the objects whose keys start with `path` and the configured prefixes.
    pub fn address(&self, path: &str) -> BackendAddress {
        let arguments = &self.arguments;
        let names = vec![
            path.to_owned(),
            arguments.s3_prefix.clone(),
            arguments.s3_partition_format.clone(),
            arguments.file_prefix.clone(),
        ];
        let mut address = BackendAddress::new(self.url(&arguments.s3_bucket, "", &[]).ok(), names);
        address.set(AddressScope::User, "role_arn", &arguments.role_arn);
        address.with_storage([
            ("region", &arguments.region),
            ("s3_partition_timezone", &arguments.s3_partition_timezone),
        ])
    }
}

/// Whether a string is safe as the bucket in a host name or a path.
pub fn is_bucket_name(name: &str) -> bool {
    name.len() <= 63
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// The body of an error response.
#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ErrorResponse {
    pub code: String,
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_keys_and_urls() {
        let text = "s3_bucket = \"b\"\nendpoint = \"s3.example\"\ns3_partition_timezone = \"UTC\"\nfile_prefix = \"f\"";
        let archive = S3Archive::new(&support::testing::decode(text).unwrap(), true).unwrap();
        assert_eq!(
            archive.key_prefix("/a/../b/", 0),
            "a/b/year=1970/month=01/day=01/hour=00/minute=00/f"
        );
        assert_eq!(archive.unpartitioned_prefix("/a/"), "a/_unpartitioned/f");
        assert_eq!(
            archive.url("logs", "a=1/b c", &[]).unwrap(),
            "http://logs.s3.example/a%3D1/b%20c"
        );
        assert_eq!(
            archive.url("a.b", "", &[("prefix", "a/+")]).unwrap(),
            "http://s3.example/a.b/?prefix=a%2F%2B"
        );
        assert!(
            !["", "..", "a/b", "a@b", "a:1"]
                .into_iter()
                .any(is_bucket_name)
        );
    }
}

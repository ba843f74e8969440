//! Archives telemetry as objects in Amazon S3 or a compatible service.
//!
//! A batch becomes one object `PREFIX/PARTITION/SIGNAL_ID.FORMAT` for each partition of its items' own
//! times: a log record's time or else its observed time, a data point's time, or a span's start. An
//! item without a time gets that at which Corten accepted its batch. By default, a batch waits up to 5
//! seconds for more data. Credentials are looked up as in the AWS SDKs.
//!
//! If a batch spans over 64 partitions, those with the fewest items share the object
//! `PREFIX/_unpartitioned/SIGNAL_FIRST-LAST_ID.FORMAT`, whose name has the Unix seconds of its oldest and
//! newest item. `otelcol.receiver.awss3` always searches that directory, and other readers must too.
//!
//! An object has the data of one tenant, whose name is in the metadata `x-amz-meta-corten-tenant`.
//!
//! IDs sort by the time of acceptance. A retry has the same ID, so it replaces the object instead of
//! adding a copy.
//!
//! ```alloy
//! otelcol.exporter.awss3 "default" {
//!     s3_uploader {
//!         region      = "eu-west-1"
//!         s3_bucket   = "telemetry"
//!         s3_prefix   = "archive"
//!         compression = "gzip"
//!     }
//! }
//! ```

mod objects;

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use data_encoding::BASE64;
use engine::{
    batch::{Codec, MemoryBudget, MergeSettings, Tenant, offload},
    delivery::{BackendAddress, DeliveryVerdict, Destination, ExportRequest, SendFuture},
    graph::{ComponentContext, ComponentError},
};
use http::{HeaderMap, HeaderValue, Method, Uri, header::CONTENT_ENCODING};
use md5::{Digest, Md5};
use otelcol_shared::{
    blocks::limit,
    request::http_request,
    s3::{
        ArchiveArguments, ITEM_TIME_METADATA, S3Archive, TENANT_METADATA, is_bucket_name,
        item_time::{item_seconds, unpartitioned_name},
        object_id,
    },
};
use protos::{LogRecord, Signal};
use uuid::Uuid;

use self::objects::{PLAN_BYTES_PER_ITEM, PlannedObject, fingerprint, plan_objects};
use crate::{
    http_client::header_value,
    item::working_memory,
    outcomes::{AttemptOutcomes, busy, is_deferred, not_translated},
    partition::{by_resource, otlp_json, string_attribute},
    queued::{DeliveryBlocks, ExporterArguments},
    s3_response::check_upload,
    write_id::WriteIds,
};

/// S3's limit.
const KEY_BYTES_MAX: usize = 1024;

const INVALID_LOCATION: &str = "the bucket name is invalid, or the key is longer than 1024 bytes";

/// Arguments of `otelcol.exporter.awss3`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// Timeout of each upload; `"0s"` disables it.
    #[attr(default = "5s")]
    timeout: Duration,
    /// The bucket and the names of objects.
    #[block]
    s3_uploader: UploaderBlock,
    /// The format of objects.
    #[block(default)]
    marshaler: MarshalerBlock,
    /// Resource attributes that select the bucket and the prefix.
    #[block(default)]
    resource_attrs_to_s3: LocationAttributes,
    #[squash]
    delivery: DeliveryBlocks,
}

/// The bucket and the names of objects.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct UploaderBlock {
    #[squash]
    archive: ArchiveArguments,
    /// A directory that precedes the prefix, even if an attribute selects that.
    #[attr(default)]
    s3_base_prefix: String,
    /// The canned ACL of objects.
    #[attr(default = "private")]
    acl: String,
    /// The storage class of objects.
    #[attr(default = "STANDARD")]
    storage_class: String,
    /// Compression of objects: `none`, `gzip` or `zstd`.
    #[attr(default = "none")]
    compression: ObjectCompression,
    /// Whether to use HTTP instead of HTTPS, unless `endpoint` has a scheme.
    #[attr(default = false)]
    disable_ssl: bool,
    /// The ID in object names: `uuidv7`, or empty for a number.
    #[attr(default = "")]
    unique_key_func_name: ObjectIdFormat,
    /// The retry strategy of the AWS SDK.
    #[attr(default = "standard", unused = "retry_on_failure configures retries")]
    retry_mode: String,
    /// Maximum number of attempts in the AWS SDK.
    #[attr(default = 3, unused = "retry_on_failure configures retries")]
    retry_max_attempts: u64,
    /// Maximum backoff in the AWS SDK.
    #[attr(default = "20s", unused = "retry_on_failure configures retries")]
    retry_max_backoff: Duration,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum ObjectCompression {
    None,
    Gzip,
    Zstd,
}

impl ObjectCompression {
    fn codec_and_extension(self) -> (Codec, &'static str) {
        match self {
            Self::None => (Codec::Identity, ""),
            Self::Gzip => (Codec::Gzip, ".gz"),
            Self::Zstd => (Codec::Zstd, ".zst"),
        }
    }
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum ObjectIdFormat {
    #[keyword("")]
    Number,
    #[keyword("uuidv7")]
    Uuid,
}

/// The format of objects.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct MarshalerBlock {
    /// `otlp_json`, `otlp_proto`, or `body` for the body of each log record on its own line.
    #[attr(name = "type", default = "otlp_json")]
    format: ObjectFormat,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum ObjectFormat {
    OtlpJson,
    OtlpProto,
    Body,
}

impl ObjectFormat {
    fn extension(self) -> &'static str {
        match self {
            Self::OtlpJson => "json",
            Self::OtlpProto => "binpb",
            Self::Body => "txt",
        }
    }

    fn encode(self, signal: Signal, request: Bytes) -> Result<Bytes, DeliveryVerdict> {
        match self {
            Self::OtlpJson => otlp_json(signal, &request).map(Bytes::from),
            Self::OtlpProto => Ok(request),
            Self::Body if signal == Signal::Logs => {
                let mut lines = Vec::new();
                let scopes = protos::resources(&request).flat_map(|resource| resource.scopes());
                for record in scopes.flat_map(|scope| scope.entries()) {
                    lines.extend_from_slice(LogRecord::new(record).body().to_text().as_bytes());
                    lines.push(b'\n');
                }
                Ok(lines.into())
            }
            Self::Body => Err(DeliveryVerdict::rejected(
                "unsupported",
                "marshaler \"body\" supports only logs",
            )),
        }
    }
}

/// Resource attributes that override the location in `s3_uploader`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct LocationAttributes {
    /// The attribute with the bucket.
    #[attr(default)]
    s3_bucket: String,
    /// The attribute with the prefix.
    #[attr(default)]
    s3_prefix: String,
}

impl ExporterArguments for Arguments {
    type Backend = S3Backend;

    const COLLECTOR_TYPE: &'static str = "awss3";

    /// S3 charges for each upload.
    const BATCHING: Option<MergeSettings> = Some(MergeSettings {
        items: u64::MAX,
        items_max: 0,
        wait_milliseconds: 5000,
    });

    const RECORDS_TENANT: bool = true;

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn signals(&self) -> &'static [Signal] {
        if self.marshaler.format == ObjectFormat::Body {
            &[Signal::Logs]
        } else {
            &Signal::ALL
        }
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<S3Backend, ComponentError> {
        let uploader = &self.s3_uploader;
        let mut headers = HeaderMap::new();
        let (name, value) = ITEM_TIME_METADATA;
        headers.insert(name, HeaderValue::from_static(value));
        // Sending a default would need more permissions, and not every service supports these.
        for (header, argument, value, default) in [
            ("x-amz-acl", "acl", &uploader.acl, "private"),
            (
                "x-amz-storage-class",
                "storage_class",
                &uploader.storage_class,
                "STANDARD",
            ),
        ] {
            if !value.is_empty() && value != default {
                headers.insert(header, header_value(argument, value)?);
            }
        }
        if let Some(name) = uploader
            .compression
            .codec_and_extension()
            .0
            .content_encoding()
        {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static(name));
        }

        Ok(S3Backend {
            archive: S3Archive::new(&uploader.archive, uploader.disable_ssl)?,
            arguments: self.clone(),
            budget: ctx.services().memory().clone(),
            write_ids: WriteIds::new(ctx),
            headers,
        })
    }
}

pub(crate) struct S3Backend {
    arguments: Arguments,
    archive: S3Archive,
    headers: HeaderMap,
    budget: MemoryBudget,
    write_ids: WriteIds,
}

impl S3Backend {
    async fn attempt(&self, request: ExportRequest) -> Result<DeliveryVerdict, DeliveryVerdict> {
        let signal = request.otlp()?;
        let keys = &self.arguments.resource_attrs_to_s3;
        let mut memory = working_memory(&self.budget, &request);
        let groups = by_resource(signal, &request.frame.bytes, &mut memory, |resource| {
            (
                string_attribute(resource, &keys.s3_bucket),
                string_attribute(resource, &keys.s3_prefix),
            )
        })?;

        memory
            .reserve(PLAN_BYTES_PER_ITEM * request.items as usize)
            .map_err(not_translated)?;

        let accepted = request.accepted_at.duration_since(UNIX_EPOCH);
        let accepted = accepted.unwrap_or_default().as_secs();
        let mut outcomes = AttemptOutcomes::default();
        let mut groups = groups.into_iter();
        'groups: while let Some(((bucket, prefix), group)) = groups.next() {
            let body = Bytes::from(group.body);
            let numbers = group.items;
            let items_of = |object: PlannedObject| -> Vec<u64> {
                object.indexes.iter().map(|index| numbers[*index]).collect()
            };
            let seconds = item_seconds(signal, &body, accepted);
            let objects = plan_objects(&seconds, |second| self.archive.key_prefix("", second));

            let mut objects = objects.into_iter();
            while let Some(object) = objects.next() {
                // Each object repeats the resources, so only one is built at a time.
                let content = object.select(signal, &body, numbers.len());
                let claim = self
                    .write_ids
                    .claim(&request, &fingerprint(signal, &content));
                let Some(url) =
                    self.object_url(bucket.as_ref(), prefix.as_ref(), signal, &object, claim.id)
                else {
                    for item in items_of(object) {
                        outcomes.reject(item, "invalid", Some(INVALID_LOCATION));
                    }
                    continue;
                };

                let upload = self.upload(url, signal, &request.tenant, content);
                let Err(verdict) = upload.await else {
                    claim.confirm();
                    continue;
                };
                let failed = std::iter::once(object).chain(objects).flat_map(items_of);
                if is_deferred(&verdict) {
                    outcomes.fail(failed, verdict);
                    continue 'groups;
                }
                let unsent = groups.flat_map(|(_, group)| group.items);
                outcomes.fail(failed.chain(unsent), verdict);
                break 'groups;
            }
        }
        Ok(outcomes.into_verdict(request.items))
    }

    fn object_url(
        &self,
        bucket: Option<&String>,
        prefix: Option<&String>,
        signal: Signal,
        object: &PlannedObject,
        id: Uuid,
    ) -> Option<Uri> {
        let uploader = &self.arguments.s3_uploader;
        let bucket = bucket.unwrap_or(&uploader.archive.s3_bucket);
        let directory = format!(
            "{}/{}",
            uploader.s3_base_prefix,
            prefix.unwrap_or(&uploader.archive.s3_prefix)
        );

        let id = match uploader.unique_key_func_name {
            ObjectIdFormat::Number => object_id::format_number(id),
            ObjectIdFormat::Uuid => id.to_string(),
        };
        let format = self.arguments.marshaler.format.extension();
        let (_, compression) = uploader.compression.codec_and_extension();

        let start = if object.is_unpartitioned {
            let name = unpartitioned_name(signal, &object.seconds);
            self.archive.unpartitioned_prefix(&directory) + &name
        } else {
            self.archive.key_prefix(&directory, *object.seconds.start()) + signal.as_str()
        };
        let key = format!("{start}_{id}.{format}{compression}");
        let is_valid = is_bucket_name(bucket) && key.len() <= KEY_BYTES_MAX;
        self.archive
            .url(bucket, &key, &[])
            .ok()
            .filter(|_| is_valid)
    }

    async fn upload(
        &self,
        url: Uri,
        signal: Signal,
        tenant: &Tenant,
        request: Bytes,
    ) -> Result<(), DeliveryVerdict> {
        let format = self.arguments.marshaler.format;
        let (codec, _) = self.arguments.s3_uploader.compression.codec_and_extension();
        let encoded = offload(request.len(), move || {
            format
                .encode(signal, request)
                .map(|plain| codec.compress(&plain))
                .map(|body| (BASE64.encode(&Md5::digest(&body)), body))
        });
        let (checksum, body): (String, Bytes) = encoded.await.map_err(busy)??;
        // A bucket with Object Lock requires a checksum.
        let mut own_headers = self.headers.clone();
        own_headers.insert(
            "content-md5",
            HeaderValue::from_str(&checksum).map_err(busy)?,
        );
        if !tenant.is_none() {
            let name = HeaderValue::from_str(tenant.as_str()).map_err(busy)?;
            own_headers.insert(TENANT_METADATA, name);
        }

        let mut covered = Vec::new();
        for (name, value) in &own_headers {
            covered.push((name.as_str(), value.to_str().unwrap_or_default()));
        }
        let signature = self.archive.signer.sign_put(&url, &covered, &body).await;
        let mut headers = signature.map_err(|error| DeliveryVerdict::unready(error.to_string()))?;
        headers.extend(own_headers);
        let request = http_request(Method::PUT, url, headers, body);
        let response = self
            .archive
            .client
            .send(request, limit(self.arguments.timeout))
            .await;
        let response = response.map_err(|error| DeliveryVerdict::no_response(&error))?;

        let keys = &self.arguments.resource_attrs_to_s3;
        check_upload(
            &response,
            !keys.s3_bucket.is_empty() || !keys.s3_prefix.is_empty(),
        )
    }
}

impl Destination for S3Backend {
    fn address(&self) -> BackendAddress {
        let uploader = &self.arguments.s3_uploader;
        let attributes = &self.arguments.resource_attrs_to_s3;
        self.archive
            .address(&uploader.s3_base_prefix)
            .with_storage([
                (
                    "s3_bucket of resource_attrs_to_s3",
                    attributes.s3_bucket.as_str(),
                ),
                ("s3_prefix of resource_attrs_to_s3", &attributes.s3_prefix),
                ("acl", &uploader.acl),
                ("storage_class", &uploader.storage_class),
                ("compression", uploader.compression.codec_and_extension().1),
                ("marshaler", self.arguments.marshaler.format.extension()),
            ])
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            self.attempt(request)
                .await
                .unwrap_or_else(|verdict| verdict)
        })
    }

    fn timeout(&self) -> Option<Duration> {
        Some(limit(self.arguments.timeout))
    }
}

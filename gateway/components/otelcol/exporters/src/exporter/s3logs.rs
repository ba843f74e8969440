//! Uploads the bodies of log records to Amazon S3 as text, with the object names of Fluentd.
//!
//! Each batch becomes one object for each path. A path needs a placeholder that makes it unique:
//! `%{index}` for the next free number, `%{uuid_flush}`, `%{hex_random}`, or `%{hms_slice}` for the
//! time of the upload in UTC. `%{index}` needs `s3:GetObject` and `s3:ListBucket`. Uploads are
//! conditional, so they do not replace an object. To archive OTLP, use `otelcol.exporter.awss3`.
//!
//! An object has the lines of one tenant, whose name is in the metadata `x-amz-meta-corten-tenant`.
//!
//! With `%{index}` or `%{uuid_flush}`, and without `%{hms_slice}`, a retry recognises the object that
//! an earlier attempt stored, and does not add a copy.
//!
//! ```alloy
//! otelcol.exporter.s3logs "default" {
//!     s3_bucket = "logs"
//!     region    = "eu-west-1"
//!     path      = "app/%{uuid_flush}.gz"
//!     gzip      = true
//! }
//! ```

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cloud::sigv4::Sigv4;
use data_encoding::BASE64;
use engine::{
    batch::{MergeSettings, offload},
    delivery::{AddressScope, BackendAddress, DeliveryVerdict, ExportRequest},
    graph::{ComponentContext, ComponentError},
    net::client::BackendResponse,
};
use http::{HeaderValue, Method, StatusCode, Uri, header::RANGE};
use md5::{Digest, Md5};
use otelcol_shared::{
    blocks::limit,
    request::http_request,
    s3::{ArchiveArguments, S3Archive, TENANT_METADATA},
};
use protos::Signal;
use support::clock;
use syntax::Secret;
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::{
    item::{ItemContext, OtlpItem},
    keyed::{self, LineArguments},
    outcomes::{AttemptOutcomes, busy, is_deferred},
    queued::{DeliveryBlocks, ExporterArguments},
    records::{EncodeError, RecordBackend, RecordChunk, RecordStore, RecordWriter},
    s3_response::check_upload,
    write_id::WriteIds,
};

/// The maximum size of an object before compression.
const CHUNK_BYTES_MAX: usize = 8 << 20;

/// Ends the search for a free index if a server responds with 200 to every key.
const INDEX_MAX: u64 = 1 << 32;

/// How many of the newest numbered objects a retry checks for its own.
const RETRY_LOOKBACK: u64 = 16;

const WRITE_ID_HEADER: &str = "x-amz-meta-corten-write-id";

const INDEX: &str = "%{index}";

const UUID: &str = "%{uuid_flush}";

/// The bytes that a key gains when [`UUID`] is replaced.
const UUID_GROWTH: usize = uuid::fmt::Hyphenated::LENGTH - UUID.len();

/// The limit of Amazon S3.
const KEY_BYTES_MAX: usize = 1024;

/// Arguments of `otelcol.exporter.s3logs`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// The bucket, which must exist.
    #[attr]
    s3_bucket: String,
    #[squash]
    lines: LineArguments,
    /// The AWS region.
    #[attr(default = "us-east-1")]
    region: String,
    /// The URL of an S3-compatible service.
    #[attr(default)]
    endpoint: String,
    /// Whether the bucket is part of the URL's path instead of its host name.
    #[attr(default = false)]
    s3_force_path_style: bool,
    /// AWS access key ID. By default, credentials are looked up as in the AWS SDKs.
    #[attr(default)]
    access_key: String,
    /// AWS secret access key.
    #[attr]
    secret_key: Option<Secret>,
    /// ARN of a role to assume.
    #[attr(default)]
    role_arn: String,
    /// The content type of objects.
    #[attr(default = "text/plain")]
    content_type: String,
    /// The canned ACL of objects.
    #[attr(default)]
    acl: String,
    /// The storage class of objects.
    #[attr(default)]
    storage_class: String,
    /// Timeout of each request; `"0s"` disables it.
    #[attr(default = "30s")]
    timeout: Duration,
    #[squash]
    delivery: DeliveryBlocks,
}

impl ExporterArguments for Arguments {
    type Backend = RecordBackend;

    const COLLECTOR_TYPE: &'static str = "s3logs";

    const SIGNALS: &'static [Signal] = &[Signal::Logs];

    /// S3 charges for each upload.
    const BATCHING: Option<MergeSettings> = Some(MergeSettings {
        items: u64::MAX,
        items_max: 0,
        wait_milliseconds: 5000,
    });

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError> {
        self.lines.check(&self.delivery)?;
        let bucket = ArchiveArguments::of_bucket(
            &self.s3_bucket,
            &self.region,
            &self.endpoint,
            self.s3_force_path_style,
        );
        let credentials = Sigv4 {
            access_key: self.access_key.clone(),
            secret_key: self
                .secret_key
                .clone()
                .filter(|key| !key.expose().is_empty()),
            ..Sigv4::of_role(&self.region, (&self.role_arn, ""), false)
        };
        let archive = S3Archive::with_credentials(&bucket, false, credentials)?;
        let store = S3LogStore {
            arguments: self.clone(),
            archive,
            turn: Mutex::default(),
            write_ids: WriteIds::new(ctx),
        };
        Ok(RecordBackend::new(store, ctx))
    }
}

pub(crate) struct S3LogStore {
    arguments: Arguments,
    archive: S3Archive,
    /// Keeps concurrent batches from choosing the same index.
    turn: Mutex<()>,
    write_ids: WriteIds,
}

fn unready_verdict(error: impl ToString) -> DeliveryVerdict {
    DeliveryVerdict::unready(error.to_string())
}

impl S3LogStore {
    fn url(&self, key: &str, index: u64) -> Result<Uri, DeliveryVerdict> {
        let url = self.archive.url(
            &self.arguments.s3_bucket,
            &key.replace(INDEX, &index.to_string()),
            &[],
        );
        url.map_err(|error| {
            DeliveryVerdict::rejected("invalid", format!("invalid object key: {error}"))
        })
    }

    async fn send(
        &self,
        method: Method,
        url: Uri,
        headers: http::HeaderMap,
        body: Bytes,
    ) -> Result<BackendResponse, DeliveryVerdict> {
        let response = self
            .archive
            .client
            .send(http_request(method, url, headers, body), self.timeout());
        Box::pin(response)
            .await
            .map_err(|error| DeliveryVerdict::no_response(&error))
    }

    fn check_response(&self, response: &BackendResponse) -> Result<(), DeliveryVerdict> {
        check_upload(response, self.arguments.lines.shared_prefix().is_some())
    }

    /// Returns the headers of an object, if it exists.
    async fn find_object(&self, url: Uri) -> Result<Option<http::HeaderMap>, DeliveryVerdict> {
        let mut headers = self
            .archive
            .signer
            .sign_get(&url)
            .await
            .map_err(unready_verdict)?;
        headers.insert(RANGE, HeaderValue::from_static("bytes=0-0"));
        let response = self.send(Method::GET, url, headers, Bytes::new()).await?;
        match response.status {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE => {
                Ok(Some(response.headers))
            }
            _ => self
                .check_response(&response)
                .map(|()| Some(response.headers)),
        }
    }

    /// Finds the end of the numbered objects with a logarithmic number of requests.
    async fn free_index(&self, key: &str) -> Result<u64, DeliveryVerdict> {
        let mut low = 0;
        let mut free = 0;
        while self.find_object(self.url(key, free)?).await?.is_some() {
            low = free + 1;
            free = 2 * free + 1;
            if free > INDEX_MAX {
                return Err(unready_verdict(
                    "the server reports that every object exists; check endpoint",
                ));
            }
        }
        while low < free {
            let middle = u64::midpoint(low, free);
            if self.find_object(self.url(key, middle)?).await?.is_some() {
                low = middle + 1;
            } else {
                free = middle;
            }
        }
        Ok(free)
    }

    /// Whether one of the last objects before the index `end` has this write ID.
    async fn is_stored(&self, key: &str, end: u64, id: &str) -> Result<bool, DeliveryVerdict> {
        for index in (end.saturating_sub(RETRY_LOOKBACK)..end).rev() {
            let headers = self
                .find_object(self.url(key, index)?)
                .await?
                .unwrap_or_default();
            if headers
                .get(WRITE_ID_HEADER)
                .is_some_and(|stored| stored == id)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn upload(
        &self,
        request: &ExportRequest,
        path: &str,
        write_id: Uuid,
        lines: Vec<u8>,
    ) -> Result<(), DeliveryVerdict> {
        let arguments = &self.arguments;
        let id = write_id.to_string();
        // Four digits can collide, so they must change in a retry if nothing else makes the key unique.
        let is_unique = path.contains(UUID) || path.contains(INDEX);
        let random = if is_unique { write_id } else { Uuid::new_v4() };
        let codec = arguments.lines.codec();
        let (checksum, body) = offload(lines.len(), move || {
            let body = codec.compress(&lines);
            (BASE64.encode(&Md5::digest(&body)), body)
        })
        .await
        .map_err(busy)?;
        let time = clock::timestamp().strftime("%H%M%S").to_string();
        let key = path
            .replace(UUID, &id)
            .replace("%{hex_random}", &format!("{:04x}", random.as_u128() as u16))
            .replace("%{hms_slice}", &time);
        let (_turn, index) = if key.contains(INDEX) {
            (Some(self.turn.lock().await), self.free_index(&key).await?)
        } else {
            (None, 0)
        };
        if request.again && self.is_stored(&key, index, &id).await? {
            return Ok(());
        }

        let url = self.url(&key, index)?;
        let mut covered = vec![
            // A bucket with Object Lock requires a checksum.
            ("content-md5", checksum.as_str()),
            ("content-type", arguments.content_type.as_str()),
            ("if-none-match", "*"),
            ("x-amz-acl", arguments.acl.as_str()),
            (TENANT_METADATA, request.tenant.as_str()),
            (WRITE_ID_HEADER, id.as_str()),
            ("x-amz-storage-class", arguments.storage_class.as_str()),
        ];
        covered.retain(|header| !header.1.is_empty());
        let mut headers = self
            .archive
            .signer
            .sign_put(&url, &covered, &body)
            .await
            .map_err(unready_verdict)?;
        for (name, value) in covered {
            headers.insert(name, HeaderValue::from_str(value).map_err(unready_verdict)?);
        }
        let response = self.send(Method::PUT, url, headers, body).await?;
        match response.status {
            StatusCode::PRECONDITION_FAILED if path.contains(UUID) => Ok(()),
            StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Err(busy(format!(
                "the object {key:?} exists; if this persists, add %{{uuid_flush}} to the path"
            ))),
            _ => self.check_response(&response),
        }
    }
}

#[async_trait]
impl RecordStore for S3LogStore {
    fn address(&self) -> BackendAddress {
        let arguments = &self.arguments;
        let mut address = self.archive.address(&arguments.lines.path);
        address.set(AddressScope::User, "role_arn", &arguments.role_arn);
        address
            .with_storage(arguments.lines.storage_settings())
            .with_storage([
                ("acl", &arguments.acl),
                ("content_type", &arguments.content_type),
                ("storage_class", &arguments.storage_class),
            ])
    }

    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let OtlpItem::Log(record) = item else {
            return Err(EncodeError::SIGNAL);
        };
        let path = self
            .arguments
            .lines
            .path_of(context, record, &self.arguments.delivery)?;
        // S3 would fail the upload, and with it the later objects of the batch.
        if !(1..=KEY_BYTES_MAX).contains(&(path.len() + UUID_GROWTH * path.matches(UUID).count())) {
            return Err(EncodeError::Invalid(
                "the object key is empty or exceeds 1024 bytes",
            ));
        }
        self.arguments.lines.encode(&path, record, out)
    }

    fn chunk_limits(&self, _: Signal) -> (usize, usize) {
        (CHUNK_BYTES_MAX, usize::MAX)
    }

    async fn write(
        &self,
        chunk: RecordChunk<'_>,
        outcomes: &mut AttemptOutcomes,
    ) -> Result<usize, DeliveryVerdict> {
        let mut groups = keyed::groups(&chunk).into_iter();
        while let Some((path, group)) = groups.next() {
            let claim = self.write_ids.claim(chunk.request, &group.body);
            match Box::pin(self.upload(chunk.request, &path, claim.id, group.body)).await {
                Ok(()) => claim.confirm(),
                Err(verdict) if is_deferred(&verdict) => outcomes.fail(group.items, verdict),
                Err(verdict) => {
                    let unsent = groups.flat_map(|(_, group)| group.items);
                    outcomes.fail(group.items.into_iter().chain(unsent), verdict);
                    break;
                }
            }
        }
        Ok(chunk.records.len())
    }

    fn ready(&self) -> Result<(), ComponentError> {
        Ok(())
    }

    fn timeout(&self) -> Duration {
        limit(self.arguments.timeout)
    }
}

//! Inserts logs, metrics and traces into ClickHouse through its HTTP interface.
//!
//! The tables have the names and columns of the Collector's `clickhouse` exporter, with attributes
//! as maps of strings. Columns that an existing table lacks are skipped. The native protocol on port
//! 9000 is not supported.
//!
//! The statements and rows are tested with ClickHouse's embedded engine, but not with its server.
//!
//! ```alloy
//! otelcol.exporter.clickhouse "default" {
//!     database = "otel"
//!     ttl      = "72h"
//!
//!     client {
//!         endpoint = "http://clickhouse:8123"
//!     }
//! }
//! ```

mod row;
mod schema;

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use engine::{
    delivery::{DeliveryVerdict, ExportRequest},
    graph::{ComponentContext, ComponentError},
    net::client::BackendResponse,
};
use http::StatusCode;
use otelcol::exporter::otlphttp::HttpClientBlock;
use protos::Signal;
use syntax::Secret;

use self::schema::{SchemaArguments, SignalTable};
use crate::{
    http_client::{PostClient, check_request_status, context_keys, parse_url},
    item::{ItemContext, OtlpItem},
    outcomes::{AttemptOutcomes, busy},
    queued::{DeliveryBlocks, ExporterArguments},
    records::{EncodeError, RecordBackend, RecordChunk, RecordStore, RecordWriter},
};

/// Below the 10 MiB up to which ClickHouse buffers an asynchronous insert.
const REQUEST_BYTES_MAX: usize = 8 << 20;

/// Errors with status 500 that do not depend on the rows: too many queries, the memory limit, a
/// read-only replica, a full disk, too many parts, and a failure of Keeper.
const OVERLOAD_CODES: [u32; 6] = [202, 241, 242, 243, 252, 999];

const ACCESS_DENIED: u32 = 497;

const QUERY_SETTINGS: [(&str, &str); 4] = [
    ("date_time_input_format", "best_effort"),
    ("input_format_skip_unknown_fields", "1"),
    // Without these, the status 200 can precede a failure.
    ("wait_end_of_query", "1"),
    ("wait_for_async_insert", "1"),
];

/// Arguments of `otelcol.exporter.clickhouse`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// Whether the server merges small inserts. Corten still waits until the rows are stored.
    #[attr(default = true)]
    async_insert: bool,
    /// Whether to create a missing database or table before the first insert into it. A statement
    /// for which the user lacks the privilege is skipped.
    #[attr(default = true)]
    create_schema: bool,
    /// The user name. If it is empty, ClickHouse uses `default`.
    #[attr(default)]
    username: String,
    /// The password of `username`.
    #[attr]
    password: Option<Secret>,
    #[squash]
    schema: SchemaArguments,
    /// The connection to ClickHouse. Query parameters of its `endpoint` are ClickHouse settings.
    #[block]
    client: HttpClientBlock,
    #[squash]
    delivery: DeliveryBlocks,
}

impl ExporterArguments for Arguments {
    type Backend = RecordBackend<ClickhouseStore>;

    const COLLECTOR_TYPE: &'static str = "clickhouse";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn context_keys(&self) -> Vec<String> {
        context_keys(&self.client)
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError> {
        let mut url = parse_url("client.endpoint", &self.client.endpoint, "/")?;
        url.query_pairs_mut()
            .extend_pairs(QUERY_SETTINGS)
            .append_pair("async_insert", if self.async_insert { "1" } else { "0" });
        let mut client = PostClient::new(&self.client, &[url], "text/plain")?;
        let user = match (self.username.as_str(), &self.password) {
            ("", Some(_)) => "default",
            (user, _) => user,
        };
        client.authorize_user(user, self.password.as_ref())?;
        let store = ClickhouseStore {
            client,
            schema: self.schema.clone(),
            creates_tables: self.create_schema,
            created: Default::default(),
        };
        Ok(RecordBackend::new(store, ctx))
    }
}

pub(crate) struct ClickhouseStore {
    client: PostClient,
    schema: SchemaArguments,
    creates_tables: bool,
    created: [AtomicBool; SignalTable::ALL.len()],
}

impl ClickhouseStore {
    async fn insert(
        &self,
        request: &ExportRequest,
        table: SignalTable,
        statement: Vec<u8>,
    ) -> Result<(), DeliveryVerdict> {
        let created = &self.created[table as usize];
        if self.creates_tables && !created.load(Ordering::Relaxed) {
            for statement in self.schema.creation(table) {
                let response = self.client.post(request, statement.into()).await?;
                // ClickHouse checks the privilege even if the table exists.
                if error_code(&response) != Some(ACCESS_DENIED) {
                    check_response(&response)?;
                }
            }
            created.store(true, Ordering::Relaxed);
        }
        let response = self.client.post(request, statement.into()).await?;
        if response.status == StatusCode::NOT_FOUND {
            created.store(false, Ordering::Relaxed);
        }
        check_response(&response)
    }
}

fn error_code(response: &BackendResponse) -> Option<u32> {
    let body = String::from_utf8_lossy(&response.body);
    let (_, rest) = body.split_once("Code: ")?;
    rest.split(['.', ',']).next()?.parse().ok()
}

fn check_response(response: &BackendResponse) -> Result<(), DeliveryVerdict> {
    // Every row fits the columns, so a client error means that the table has other types.
    check_request_status(response).map_err(|verdict| {
        if verdict
            .message()
            .contains("Too many partitions for single INSERT")
        {
            // Bisection finds parts that span fewer days.
            DeliveryVerdict::refused("invalid", verdict.message())
        } else if error_code(response).is_some_and(|code| OVERLOAD_CODES.contains(&code)) {
            busy(verdict.message())
        } else {
            verdict
        }
    })
}

impl RecordStore for ClickhouseStore {
    /// The first byte of a record identifies its table.
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let (table, row) = row::encode(context, item)?;
        out.push(format!("{}{row}\n", char::from(table as u8)))
    }

    fn chunk_limits(&self, _: Signal) -> (usize, usize) {
        (REQUEST_BYTES_MAX, usize::MAX)
    }

    async fn write(
        &self,
        chunk: RecordChunk<'_>,
        outcomes: &mut AttemptOutcomes,
    ) -> Result<usize, DeliveryVerdict> {
        let (start, mut has_inserted) = (chunk.records[0].bytes.start, false);
        for table in SignalTable::ALL {
            let mut statement = format!(
                "INSERT INTO {} FORMAT JSONEachRow\n",
                self.schema.name(table, "")
            )
            .into_bytes();
            let mut items = Vec::new();
            for record in chunk.records {
                let bytes = &chunk.body[record.bytes.start - start..record.bytes.end - start];
                if let Some(row) = bytes.strip_prefix(&[table as u8]) {
                    statement.extend_from_slice(row);
                    items.push(record.item);
                }
            }
            if items.is_empty() {
                continue;
            }
            match self.insert(chunk.request, table, statement).await {
                Ok(()) => has_inserted = true,
                Err(verdict) if has_inserted => outcomes.fail(items, verdict),
                Err(verdict) => return Err(verdict),
            }
        }
        Ok(chunk.records.len())
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.client.ready()
    }

    fn timeout(&self) -> Duration {
        self.client.timeout
    }
}

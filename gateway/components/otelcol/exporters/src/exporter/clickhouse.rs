//! Inserts logs, metrics and traces into ClickHouse through its HTTP interface.
//!
//! The tables have the names and columns of the Collector's `clickhouse` exporter, with attributes
//! as maps of strings. Columns that an existing table lacks are skipped. The native protocol on port
//! 9000 is not supported.
//!
//! Each insert has an `insert_deduplication_token` that its retries share. ClickHouse uses it for
//! replicated tables, and for tables with `non_replicated_deduplication_window`, which Corten sets on
//! those that it creates. If the server does not deduplicate asynchronous inserts, retries can store
//! a second copy unless `async_insert` is `false`.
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

mod response;
mod row;
mod schema;

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Buf;
use engine::{
    delivery::{BackendAddress, DeliveryVerdict, ExportRequest, RetryCause},
    graph::{ComponentContext, ComponentError},
    net::client::BackendResponse,
};
use http::StatusCode;
use otelcol_shared::request::parse_url;
use protos::Signal;
use syntax::Secret;

use self::{
    response::{ACCESS_DENIED, check_response, has_too_many_partitions, parse_error_code},
    schema::{SchemaArguments, SignalTable},
};
use crate::{
    exporter::otlphttp::HttpClientBlock,
    http_client::{PostClient, context_keys},
    item::{ItemContext, OtlpItem},
    outcomes::AttemptOutcomes,
    queued::{DeliveryBlocks, ExporterArguments},
    records::{
        EncodeError, ItemRecord, RecordBackend, RecordChunk, RecordStore, RecordWriter,
        join_records,
    },
    write_id::WriteIds,
};

/// Below the 10 MiB up to which ClickHouse buffers an asynchronous insert.
const REQUEST_BYTES_MAX: usize = 8 << 20;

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
    type Backend = RecordBackend;

    const COLLECTOR_TYPE: &'static str = "clickhouse";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn context_keys(&self) -> Vec<String> {
        context_keys(&self.client)
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError> {
        let mut url = parse_url("client.endpoint", &self.client.endpoint, "/")?;
        url.query_pairs_mut().extend_pairs(QUERY_SETTINGS);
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
            async_insert: self.async_insert,
            write_ids: WriteIds::new(ctx),
        };
        Ok(RecordBackend::new(store, ctx))
    }
}

pub(crate) struct ClickhouseStore {
    client: PostClient,
    schema: SchemaArguments,
    creates_tables: bool,
    created: [AtomicBool; SignalTable::ALL.len()],
    async_insert: bool,
    write_ids: WriteIds,
}

impl ClickhouseStore {
    async fn insert(
        &self,
        request: &ExportRequest,
        table: SignalTable,
        rows: &[ItemRecord],
    ) -> Result<BackendResponse, DeliveryVerdict> {
        let created = &self.created[table as usize];
        if self.creates_tables && !created.load(Ordering::Relaxed) {
            for statement in self.schema.creation(table) {
                let response = self.client.post(request, statement.into()).await?;
                // ClickHouse checks the privilege even if the table exists.
                if parse_error_code(&response) != Some(ACCESS_DENIED) {
                    check_response(&response)?;
                }
            }
            created.store(true, Ordering::Relaxed);
        }

        let header = format!(
            "INSERT INTO {} FORMAT JSONEachRow\n",
            self.schema.name(table, "")
        );
        let statement = join_records(&header, rows);
        let claim = self.write_ids.claim(request, &statement);
        // A retry is not merged with other inserts, so that its token can discard only its own rows.
        let is_async = self.async_insert && !request.again && request.attempt == 0;
        let settings = format!(
            "&async_insert={}&insert_deduplication_token={}",
            u8::from(is_async),
            claim.id
        );

        let response = self
            .client
            .post_with(request, &self.client.headers, &settings, statement)
            .await?;
        if response.status == StatusCode::NOT_FOUND {
            created.store(false, Ordering::Relaxed);
        }
        if check_response(&response).is_ok() {
            claim.confirm();
        }
        Ok(response)
    }
}

#[async_trait]
impl RecordStore for ClickhouseStore {
    fn address(&self) -> BackendAddress {
        let tables = SignalTable::ALL.map(|table| self.schema.name(table, ""));
        let address = self.client.address(tables.into());
        address.with_storage([("cluster_name", &self.schema.cluster_name)])
    }

    /// The first byte of a record identifies its table.
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let (table, row) = row::encode_row(context, item)?;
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
        let mut pending = Vec::new();
        for table in SignalTable::ALL.into_iter().rev() {
            let mut rows: Vec<_> = chunk.split_records().collect();
            rows.retain_mut(|row| row.bytes.get_u8() == table as u8);
            if !rows.is_empty() {
                pending.push((table, rows));
            }
        }

        let mut has_inserted = false;
        while let Some((table, mut rows)) = pending.pop() {
            let response = self.insert(chunk.request, table, &rows).await;
            if rows.len() > 1 && response.as_ref().is_ok_and(has_too_many_partitions) {
                let second_half = rows.split_off(rows.len() / 2);
                pending.extend([(table, second_half), (table, rows)]);
                continue;
            }
            let has_code = response.as_ref().ok().and_then(parse_error_code).is_some();
            match response.and_then(|response| check_response(&response)) {
                Ok(()) => has_inserted = true,
                // Metrics have several tables. Rows wait for a missing one, however long the others work.
                Err(DeliveryVerdict::Retry {
                    cause: RetryCause::Denied,
                    message,
                    ..
                }) if has_code && chunk.request.signal.otlp() == Some(Signal::Metrics) => {
                    let verdict = DeliveryVerdict::retry(RetryCause::Unavailable, None, message);
                    outcomes.fail(rows.iter().map(|row| row.item), verdict);
                }
                // A fault of one table does not hold back the rows of the others.
                Err(verdict)
                    if has_inserted
                        || (has_code
                            && verdict
                                .retry_cause()
                                .is_some_and(|cause| cause != RetryCause::Busy)) =>
                {
                    outcomes.fail(rows.iter().map(|row| row.item), verdict);
                }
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

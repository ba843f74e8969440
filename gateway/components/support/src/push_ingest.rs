//! The ingestion steps that HTTP push receivers share: identify the tenant, read the body within
//! the memory budget, and submit the batch within the server's write timeout.

use std::time::Duration;

use crate::tenant::TenantBlock;
use bytes::Bytes;
use engine::{
    batch::{Batch, Codec, MemoryBudget, Refusal, Signal, Tenant, offload},
    graph::{ComponentContext, ComponentError, Fanout},
    ingest::{AcceptedBatch, Intake},
    net::{body::PacedBodyReader, reservation::RequestReservation, response},
    tenancy::TenantGuard,
};
use http::{HeaderMap, HeaderValue, header::CONTENT_ENCODING, request::Parts};
use hyper::body::Incoming;

use crate::{
    blocks::http_server::HttpServer,
    identity::{ClientIdentifier, ClientIdentity},
    sharding::ShardRouter,
    tenant_admission,
};

/// Ingests pushed data of one signal.
#[derive(Debug)]
pub struct PushIngest {
    signal: Signal,
    identification: ClientIdentifier,
    intake: Intake,
    outputs: TenantGuard,
    router: Option<ShardRouter>,
    memory: MemoryBudget,
    read_timeout: Option<Duration>,
    write_timeout: Option<Duration>,
}

impl PushIngest {
    /// Creates the ingestion path of the component in `ctx`.
    ///
    /// # Errors
    /// If the tenant header name or the authentication is invalid.
    pub fn new(
        ctx: &ComponentContext,
        signal: Signal,
        http: &HttpServer,
        tenant: Option<&TenantBlock>,
        outputs: Fanout,
    ) -> Result<Self, ComponentError> {
        Ok(Self {
            signal,
            identification: http.identification(tenant.map(TenantBlock::name).transpose()?)?,
            intake: Intake::new(ctx),
            outputs: tenant_admission::guard(ctx, outputs),
            router: None,
            memory: ctx.services().memory().clone(),
            read_timeout: http.read_timeout(),
            write_timeout: http.write_timeout(),
        })
    }

    /// Routes batches to the cluster nodes that own them.
    #[must_use]
    pub fn routed_by(self, router: Option<ShardRouter>) -> Self {
        Self { router, ..self }
    }

    /// Authenticates a request and derives its tenant.
    ///
    /// # Errors
    /// As [`ClientIdentifier::identify`].
    pub async fn identify(&self, head: &Parts) -> Result<ClientIdentity, Refusal> {
        self.identification
            .identify(head, &self.intake, self.signal)
            .await
    }

    /// Returns the body with its read timeout, and an empty memory reservation for the tenant.
    pub fn open(
        &self,
        tenant: &Tenant,
        body: Incoming,
    ) -> (PacedBodyReader<Incoming>, RequestReservation) {
        let reservation = RequestReservation::for_tenant(self.memory.clone(), tenant);
        (PacedBodyReader::new(body, self.read_timeout), reservation)
    }

    /// Reads a body of at most `bytes_max` bytes.
    ///
    /// # Errors
    /// As [`RequestReservation::read_body`].
    pub async fn read(
        &self,
        tenant: &Tenant,
        body: Incoming,
        bytes_max: u64,
    ) -> Result<(Bytes, RequestReservation), Refusal> {
        let (mut pace, mut reservation) = self.open(tenant, body);
        let body = reservation.read_body(&mut pace, bytes_max).await?;
        Ok((body, reservation))
    }

    /// Like [`PushIngest::read`], and decompresses gzip bodies. `bytes_max` also limits the
    /// decompressed size.
    ///
    /// # Errors
    /// As [`PushIngest::read`].
    pub async fn read_gzip(
        &self,
        tenant: &Tenant,
        headers: &HeaderMap,
        body: Incoming,
        bytes_max: u64,
    ) -> Result<(Bytes, RequestReservation), Refusal> {
        let (body, mut reservation) = self.read(tenant, body, bytes_max).await?;
        let encoding = headers.get(CONTENT_ENCODING);
        let encoding = encoding.map_or(&b""[..], HeaderValue::as_bytes);
        if !encoding.eq_ignore_ascii_case(b"gzip") {
            return Ok((body, reservation));
        }
        let (inflated, reservation) = offload(body.len(), move || {
            let inflated =
                Codec::Gzip.inflate(&body, bytes_max, &mut |bytes| reservation.try_grow(bytes));
            (
                inflated.map_err(|error| reservation.decompression_refusal(&error)),
                reservation,
            )
        })
        .await
        .map_err(|error| Refusal::unavailable("not_read", error.to_string()))?;
        Ok((inflated?.bytes, reservation))
    }

    /// Submits a batch, and returns the result once the batch is on disk.
    ///
    /// # Errors
    /// If the batch is refused, or is not durable within the write timeout.
    #[engine::boxed]
    pub async fn submit(
        &self,
        sender: &ClientIdentity,
        batch: Batch,
    ) -> Result<AcceptedBatch, Refusal> {
        let store = |batch| async move {
            match self
                .router
                .as_ref()
                .filter(|router| router.handles(self.signal))
            {
                Some(router) => router.submit(batch).await,
                None => self.intake.submit(&self.outputs, batch).await,
            }
        };
        let submitted = tenant_admission::admit(&self.intake, batch, sender, store);
        response::within(self.write_timeout, submitted).await
    }

    /// Counts one refused item, or one refused request with an unknown number of items.
    pub fn refused(&self, tenant: &Tenant, refusal: Refusal) -> Refusal {
        self.intake.refuse(self.signal, tenant, &refusal, 1);
        refusal
    }

    /// Counts the invalid items of a request, and publishes the first error.
    pub fn reject_invalid(&self, tenant: &Tenant, items: u64, error: &str) {
        self.rejected(tenant, "invalid", items);
        self.intake
            .explain_refusal(self.signal, tenant, "invalid", error);
    }

    /// Counts refused items.
    pub fn rejected(&self, tenant: &Tenant, why: &'static str, items: u64) {
        self.intake.refused(self.signal, tenant, why, items);
    }

    /// Returns the process's memory budget.
    pub fn memory(&self) -> &MemoryBudget {
        &self.memory
    }
}

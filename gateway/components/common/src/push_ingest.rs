//! The entrance of a pipeline for those who push to it over HTTP: whose a request is, its body within the
//! memory budget, and the way on within the server's time.

use std::time::Duration;

use crate::tenant::TenantBlock;
use bytes::Bytes;
use engine::{
    batch::{Batch, Codec, MemoryBudget, Refusal, Signal, Tenant, offload},
    delivery::{Accepted, Intake},
    graph::{ComponentContext, ComponentError, Fanout},
    net::{body::PacedBodyReader, reservation::RequestReservation, response},
};
use http::{HeaderMap, HeaderValue, header::CONTENT_ENCODING};
use hyper::body::Incoming;

use crate::{blocks::http_server::HttpServer, identity::ClientIdentifier};

/// An entrance for data of one signal.
#[derive(Debug)]
pub struct PushIngest {
    signal: Signal,
    identification: ClientIdentifier,
    intake: Intake,
    outputs: Fanout,
    memory: MemoryBudget,
    read_timeout: Option<Duration>,
    write_timeout: Option<Duration>,
}

impl PushIngest {
    /// The entrance of the component that stands here.
    ///
    /// # Errors
    /// If the tenant's header can be none.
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
            outputs,
            memory: ctx.services().memory().clone(),
            read_timeout: http.read_timeout(),
            write_timeout: http.write_timeout(),
        })
    }

    /// Authenticates a request and returns its tenant.
    ///
    /// # Errors
    /// As [`ClientIdentifier::identify_headers`].
    pub async fn tenant(&self, headers: &HeaderMap) -> Result<Tenant, Refusal> {
        match self.identification.identify_headers(headers).await {
            Ok(sender) => Ok(sender.tenant),
            Err(refusal) => Err(self.refused(&Tenant::default(), refusal)),
        }
    }

    /// Returns the body with its read timeout, and an empty memory reservation for the tenant.
    pub fn open(
        &self,
        tenant: &Tenant,
        body: Incoming,
    ) -> (PacedBodyReader<Incoming>, RequestReservation) {
        let share = RequestReservation::for_tenant(self.memory.clone(), tenant);
        (PacedBodyReader::new(body, self.read_timeout), share)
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
        let (mut pace, mut share) = self.open(tenant, body);
        let body = share.read_body(&mut pace, bytes_max).await?;
        Ok((body, share))
    }

    /// The same for clients that may send it in gzip, which has as many bytes at most when it is unpacked.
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
        let (body, mut share) = self.read(tenant, body, bytes_max).await?;
        let encoding = headers.get(CONTENT_ENCODING);
        let encoding = encoding.map_or(&b""[..], HeaderValue::as_bytes);
        if !encoding.eq_ignore_ascii_case(b"gzip") {
            return Ok((body, share));
        }
        let (inflated, share) = offload(body.len(), move || {
            let inflated =
                Codec::Gzip.inflate(&body, bytes_max, &mut |bytes| share.try_grow(bytes));
            (inflated.map_err(|error| share.undo(&error)), share)
        })
        .await
        .map_err(|error| Refusal::unavailable("not_read", error.to_string()))?;
        Ok((inflated?.bytes, share))
    }

    /// Hands a batch on, and says what became of it when that is on disk.
    ///
    /// # Errors
    /// If it is refused, or not durable in time.
    pub async fn submit(&self, batch: Batch) -> Result<Accepted, Refusal> {
        let submitted = self.intake.submit(&self.outputs, batch);
        response::within(self.write_timeout, submitted).await
    }

    /// Counts a refusal of one item, or of a request whose items are not known.
    pub fn refused(&self, tenant: &Tenant, refusal: Refusal) -> Refusal {
        self.rejected(tenant, refusal.reason, 1);
        refusal
    }

    /// Counts items that are refused.
    pub fn rejected(&self, tenant: &Tenant, why: &'static str, items: u64) {
        self.intake.refused(self.signal, tenant, why, items);
    }

    /// The memory of the process.
    pub fn memory(&self) -> &MemoryBudget {
        &self.memory
    }
}

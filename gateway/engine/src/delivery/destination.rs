//! The interface of an exporter: one attempt to send a request.

use std::{
    future::Future,
    pin::Pin,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http::Uri;

use super::{BackendAddress, DeliveryVerdict, Uplink};
use crate::{
    batch::{OtlpFrame, RequestMetadata, Signal, Tenant},
    graph::{ComponentContext, ComponentError},
};

/// An attempt in progress.
pub type SendFuture<'a> = Pin<Box<dyn Future<Output = DeliveryVerdict> + Send + 'a>>;

/// A backend.
pub trait Destination: Send + Sync + 'static {
    /// Makes one attempt to deliver the request. The sender decides about retries and splitting.
    fn send(&self, request: ExportRequest) -> SendFuture<'_>;

    /// Where a signal is sent over TCP, if one of Corten's receivers supports the protocol.
    fn url(&self, _signal: Signal) -> Option<&Uri> {
        None
    }

    /// Where the data is stored. A node that may restart hands its queues only to a node with the same
    /// address, and keeps them if the address has no URL.
    fn address(&self) -> BackendAddress {
        let signals = Signal::ALL.into_iter();
        BackendAddress::from_urls(signals.filter_map(|signal| self.url(signal).cloned()))
    }

    /// Checks that everything needed for sending is available. Until then, data stays queued.
    ///
    /// # Errors
    /// Returns what is missing.
    fn ready(&self) -> Result<(), ComponentError> {
        Ok(())
    }

    /// Whether it can send a body in parts, which saves a copy. See [`ExportRequest::preceding`].
    fn takes_parts(&self) -> bool {
        false
    }

    /// Whether logs may go to Loki, which reports the error of only one stream in a request.
    fn may_be_loki(&self) -> bool {
        false
    }

    /// The timeout of an attempt. With one, the bytes in flight adapt to the link's throughput.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// The link that all its requests share, if it sends them through one.
    fn uplink(&self) -> Option<&Uplink> {
        None
    }

    /// Reports items of a tenant that will not be delivered, with their approximate size.
    fn lost(&self, _tenant: &Tenant, _reason: &str, _items: u64, _bytes: u64) {}
}

/// Checks that a destination may replace the component's current one. A healthy component is not
/// replaced by one that is not ready.
///
/// # Errors
/// Returns what the destination is missing.
pub fn admit(ctx: &ComponentContext, destination: &impl Destination) -> Result<(), ComponentError> {
    if ctx.works() {
        destination.ready()
    } else {
        Ok(())
    }
}

/// A request that is ready to be sent.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// The signal of its data.
    pub signal: Signal,
    /// The body, in the destination's codec.
    pub frame: OtlpFrame,
    /// Parts of the body that precede the frame's bytes. Empty unless [`Destination::takes_parts`].
    pub preceding: Vec<Bytes>,
    /// The number of log records, data points or spans.
    pub items: u64,
    /// The tenant of its data.
    pub tenant: Tenant,
    /// The client headers that the destination forwards.
    pub metadata: RequestMetadata,
    /// When its first record was accepted.
    pub accepted_at: SystemTime,
    /// Whether an earlier attempt with an unknown outcome may have stored some of it.
    pub again: bool,
    /// The number of consecutive failed attempts before this one.
    pub attempt: u32,
}

impl ExportRequest {
    /// The OTLP signal of the request.
    ///
    /// # Errors
    /// Returns a rejection for profiles.
    pub fn otlp(&self) -> Result<protos::Signal, DeliveryVerdict> {
        self.signal.otlp().ok_or_else(|| {
            let message = format!("this exporter cannot send {}", self.signal);
            DeliveryVerdict::rejected("unsupported", message)
        })
    }
}

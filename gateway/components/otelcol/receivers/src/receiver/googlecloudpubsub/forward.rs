//! Passes pulled messages through the pipeline, and decides which of them to acknowledge.

use std::{collections::HashMap, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use cloud::google::pubsub::{PubsubMessage, ReceivedMessage};
use engine::batch::{Codec, Refusal, RefusalCause, RefusalKind, Signal, Tenant};
use futures::{StreamExt, stream};
use support::{identity::ClientIdentity, rate_limited_log::RateLimitedLog};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::encoding::MessageEncoding;
use crate::receiver::admission::{IncomingRequest, RequestAdmission};

/// Maximum size of a message after decompression. Pub/Sub limits the compressed size to 10 MB.
const DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;

/// Number of messages that are forwarded concurrently, so that they share an fsync.
const CONCURRENCY: usize = 128;

/// Minimum delay before a refused message is retried.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);

/// Forwards the messages of one subscription.
#[derive(Debug)]
pub(super) struct MessageForwarder {
    pub(super) admission: RequestAdmission,
    pub(super) encoding: Option<MessageEncoding>,
    pub(super) compression: String,
    pub(super) drops_malformed: bool,
    pub(super) log: RateLimitedLog,
}

impl MessageForwarder {
    /// Returns the IDs to acknowledge. Messages with the same ordering key keep their order.
    pub(super) async fn forward_all<'a>(
        &self,
        messages: &'a [ReceivedMessage],
        stop: &CancellationToken,
    ) -> Vec<&'a str> {
        let mut sequences = Vec::new();
        let mut by_key = HashMap::<&str, Vec<&ReceivedMessage>>::new();
        for received in messages {
            match received.message.ordering_key.as_str() {
                "" => sequences.push(self.forward_in_order(vec![received], stop)),
                key => by_key.entry(key).or_default().push(received),
            }
        }
        for sequence in by_key.into_values() {
            sequences.push(self.forward_in_order(sequence, stop));
        }
        let mut forwarded = stream::iter(sequences).buffer_unordered(CONCURRENCY);
        let mut ack_ids = Vec::new();
        while let Some(ids) = forwarded.next().await {
            ack_ids.extend(ids);
        }
        ack_ids
    }

    /// Stops at the first unacknowledged message, because Pub/Sub also redelivers its successors.
    async fn forward_in_order<'a>(
        &self,
        sequence: Vec<&'a ReceivedMessage>,
        stop: &CancellationToken,
    ) -> Vec<&'a str> {
        let mut ack_ids = Vec::new();
        for received in sequence {
            if !Box::pin(self.forward(&received.message, stop)).await {
                break;
            }
            ack_ids.push(received.ack_id.as_str());
        }
        ack_ids
    }

    /// Retries a message during backpressure, and returns whether to acknowledge it.
    async fn forward(&self, message: &PubsubMessage, stop: &CancellationToken) -> bool {
        loop {
            let Err(refusal) = self.admit(message).await else {
                return true;
            };
            let (RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after }) =
                refusal.kind
            else {
                let is_dropped = self.drops_malformed && refusal.has_cause(RefusalCause::Malformed);
                let action = if is_dropped {
                    "dropping"
                } else {
                    "not acknowledging"
                };
                self.warn(action, message, &refusal.to_string());
                return is_dropped;
            };
            let delay = sleep(retry_after.max(RETRY_DELAY_MIN));
            if stop.run_until_cancelled(delay).await.is_none() {
                return false;
            }
        }
    }

    async fn admit(&self, message: &PubsubMessage) -> Result<(), Refusal> {
        let admission = &self.admission;
        let tenant = Tenant::default();
        let Some(encoding) = MessageEncoding::detect(message, self.encoding) else {
            let why = "its attributes specify no known encoding; set encoding";
            return Err(admission.refuse(Signal::Logs, &tenant, Refusal::malformed(why)));
        };
        let signal = encoding.signal();
        if let Some(why) = admission.refuse_unrouted(signal) {
            self.warn("dropping", message, &why);
            return Ok(());
        }
        let request = self.request(message, encoding);
        let request = request.map_err(|refusal| admission.refuse(signal, &tenant, refusal))?;
        admission.admit(request).await.map(drop)
    }

    fn request(
        &self,
        message: &PubsubMessage,
        encoding: MessageEncoding,
    ) -> Result<IncomingRequest, Refusal> {
        let sender = ClientIdentity::default();
        let mut reservation = self.admission.new_reservation(&sender.tenant);
        reservation.reserve(message.data.len() as u64)?;
        let body = STANDARD
            .decode(&message.data)
            .map_err(|_| Refusal::malformed("its data is not valid base64"))?;
        let compression = message.attributes.get("content-encoding");
        Ok(IncomingRequest {
            signal: encoding.signal(),
            sender,
            codec: match compression.unwrap_or(&self.compression).as_str() {
                "gzip" => Codec::Gzip,
                _ => Codec::Identity,
            },
            body: body.into(),
            format: encoding.body_format(),
            plain_max: DECOMPRESSED_BYTES_MAX,
            reservation,
        })
    }

    fn warn(&self, action: &str, message: &PubsubMessage, why: &str) {
        if let Some(times) = self.log.count(action, Instant::now()) {
            let message_id = message.message_id.as_str();
            tracing::warn!(times, message_id, "{action} a Pub/Sub message: {why}");
            self.log
                .publish(action, format_args!("{action} a Pub/Sub message: {why}"));
        }
    }
}

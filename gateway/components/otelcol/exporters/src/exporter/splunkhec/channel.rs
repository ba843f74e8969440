//! Channels, on which Splunk reports that it has indexed a request.

use std::{collections::BTreeMap, time::Duration};

use engine::{
    delivery::{DeliveryVerdict, ExportRequest},
    graph::ComponentError,
};
use http::{HeaderMap, HeaderValue, Uri};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use support::blocks::user;
use tokio::time::{sleep, timeout};
use transport::backoff::Backoff;
use url::Url;
use uuid::Uuid;

use crate::{
    http_client::{PostClient, check_status},
    outcomes::{AttemptOutcomes, busy},
};

/// The interval between polls doubles, because indexing takes from milliseconds to minutes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Gives each write its own channel. Acknowledgement IDs start at 0 on each indexer and after each
/// restart, so on a shared channel one write could receive the acknowledgement of another.
pub(super) struct ChannelPool {
    idle: Mutex<Vec<Uuid>>,
    ack_url: Uri,
    ack_timeout: Duration,
}

pub(super) struct AckChannel {
    id: Uuid,
    /// The client's headers and the channel.
    pub(super) headers: HeaderMap,
    /// The items of each unacknowledged request, by its ID.
    pending: BTreeMap<u64, Vec<u64>>,
}

#[derive(Deserialize)]
struct AckResponse {
    acks: BTreeMap<u64, bool>,
}

impl AckChannel {
    pub(super) fn track(&mut self, ack_id: u64, items: Vec<u64>, outcomes: &mut AttemptOutcomes) {
        if let Some(earlier) = self.pending.insert(ack_id, items) {
            outcomes.fail(earlier, busy("Splunk reused an acknowledgement ID"));
        }
    }
}

impl ChannelPool {
    pub(super) fn new(endpoint: &Url, ack_timeout: Duration) -> Result<Self, ComponentError> {
        let (prefix, _) = endpoint
            .path()
            .split_once("/services/collector")
            .unwrap_or_default();
        let mut url = endpoint.clone();
        url.set_path(&format!("{prefix}/services/collector/ack"));
        let ack_url = user::split(url.as_str()).0.parse()?;
        Ok(Self {
            idle: Mutex::default(),
            ack_url,
            ack_timeout,
        })
    }

    pub(super) fn acquire(&self, client: &PostClient) -> Result<AckChannel, DeliveryVerdict> {
        let idle = self.idle.lock().pop();
        let id = idle.unwrap_or_else(Uuid::new_v4);
        let mut headers = client.headers.clone();
        let value = HeaderValue::from_str(&id.to_string()).map_err(busy)?;
        headers.entry("x-splunk-request-channel").or_insert(value);
        Ok(AckChannel {
            id,
            headers,
            pending: BTreeMap::new(),
        })
    }

    /// Waits for a channel's acknowledgements, and fails the items that get none.
    pub(super) async fn confirm(
        &self,
        mut channel: AckChannel,
        client: &PostClient,
        request: &ExportRequest,
        outcomes: &mut AttemptOutcomes,
    ) {
        let mut last_poll = Ok(());
        let polling = async {
            let mut backoff = Backoff::new(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
            while !channel.pending.is_empty() {
                sleep(backoff.next_delay()).await;
                last_poll = self.poll(&mut channel, client, request).await;
            }
        };
        if timeout(self.ack_timeout, polling).await.is_ok() {
            self.idle.lock().push(channel.id);
            return;
        }

        let cause = match &last_poll {
            Ok(()) => "a load balancer needs sticky sessions and client.cookies",
            Err(verdict) => verdict.message(),
        };
        let message = format!(
            "no indexer acknowledgement within {:?}: {cause}",
            self.ack_timeout
        );
        outcomes.fail(channel.pending.into_values().flatten(), busy(message));
    }

    async fn poll(
        &self,
        channel: &mut AckChannel,
        client: &PostClient,
        request: &ExportRequest,
    ) -> Result<(), DeliveryVerdict> {
        let body = json!({ "acks": Vec::from_iter(channel.pending.keys()) }).to_string();
        let response = client
            .query(&self.ack_url, request, channel.headers.clone(), body.into())
            .await?;
        check_status(&response)?;
        let AckResponse { acks } = serde_json::from_slice(&response.body)
            .map_err(|error| busy(format!("invalid response: {error}")))?;
        channel.pending.retain(|id, _| acks.get(id) != Some(&true));
        Ok(())
    }
}

//! The poll loop: fetches, loads and caches the remote configuration, and reports its status.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use engine::{graph::ComponentError, services::RemoteGraphHandle};
use rand::Rng;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    api::RemoteConfigClient,
    cache::ConfigCache,
    messages::{
        ConfigStatus, EffectiveConfig, GetConfigRequest, GetConfigResponse,
        RegisterCollectorRequest, RemoteConfigStatus, effective_config,
    },
    metrics::RemoteConfigMetrics,
};

/// Poll jitter, so that gateways that started together do not poll in lockstep.
const JITTER: Duration = Duration::from_millis(100);

/// Timeout for unregistering during shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for the first response before loading the cached configuration. The server
/// takes priority so that it can replace a configuration that crashes the gateway.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// A value that is sent to the server only when it has changed or the last send failed.
#[derive(Debug, Default)]
struct ReportedValue<T> {
    now: Option<T>,
    sent: Option<T>,
}

impl<T: Clone + PartialEq> ReportedValue<T> {
    fn is_new(&self) -> bool {
        self.now.is_some() && self.now != self.sent
    }

    /// Returns the value if it needs sending, and marks it as sent.
    fn send(&mut self) -> Option<T> {
        if !self.is_new() {
            return None;
        }
        self.sent = self.now.clone();
        self.now.clone()
    }

    /// Marks the value as unsent after a failed request.
    fn lost(&mut self) {
        self.sent = None;
    }
}

/// The gateway's identity and poll interval.
#[derive(Clone, Debug)]
pub(super) struct CollectorIdentity {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) poll_frequency: Duration,
}

/// A received configuration that failed to load.
#[derive(Debug)]
struct RejectedConfig {
    text: String,
    mistakes: String,
}

/// The result of one poll.
struct PollResult {
    registered: Result<(), ComponentError>,
    fetched: Result<GetConfigResponse, ComponentError>,
    /// The request duration.
    after: Duration,
}

/// The state between two polls.
#[derive(Debug)]
pub(super) struct ConfigPoller {
    api: RemoteConfigClient,
    identity: CollectorIdentity,
    cache: ConfigCache,
    remote_graph: Arc<RemoteGraphHandle>,
    metrics: RemoteConfigMetrics,
    is_registered: bool,
    /// The server's hash of the last configuration it sent.
    remote_hash: String,
    /// Hashes of the last received configuration and of the running one.
    received: Option<String>,
    loaded: Option<String>,
    /// The last received configuration, if it failed to load.
    refused: Option<RejectedConfig>,
    status: ReportedValue<RemoteConfigStatus>,
    effective: ReportedValue<EffectiveConfig>,
}

impl ConfigPoller {
    pub(super) fn new(
        api: RemoteConfigClient,
        identity: CollectorIdentity,
        cache: ConfigCache,
        remote_graph: Arc<RemoteGraphHandle>,
        metrics: RemoteConfigMetrics,
    ) -> Self {
        let status = ReportedValue {
            now: Some(RemoteConfigStatus::default()),
            sent: None,
        };
        Self {
            api,
            identity,
            cache,
            remote_graph,
            metrics,
            is_registered: false,
            remote_hash: String::new(),
            received: None,
            loaded: None,
            refused: None,
            status,
            effective: ReportedValue::default(),
        }
    }

    /// Polls until stopped, then unregisters. Calls `report` whenever the outcome changes.
    pub(super) async fn run(
        mut self,
        stop: &CancellationToken,
        report: impl Fn(Result<(), ComponentError>),
    ) {
        let mut is_first = true;
        let mut last = None;
        loop {
            let polled = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                polled = self.poll(is_first) => polled,
            };
            let failure = polled.as_ref().err().map(ToString::to_string);
            if last.as_ref() != Some(&failure) {
                report(polled);
                last = Some(failure);
            }
            is_first = false;
            let jitter = rand::rng().random_range(Duration::ZERO..JITTER);
            tokio::select! {
                () = stop.cancelled() => break,
                () = tokio::time::sleep(self.identity.poll_frequency + jitter) => {}
            }
        }
        // After a reload, the new instance keeps the registration.
        if self.remote_graph.is_last() {
            self.leave().await;
        }
    }

    async fn leave(&self) {
        self.metrics.ended();
        let leave = timeout(LEAVE_TIMEOUT, self.api.unregister(&self.identity.id));
        if self.is_registered
            && let Ok(Err(error)) = leave.await
        {
            tracing::warn!(
                block = "remotecfg",
                "failed to unregister from the remote configuration server: {error}"
            );
        }
    }

    /// Registers the gateway if necessary, then fetches and loads the configuration.
    async fn poll(&mut self, is_first: bool) -> Result<(), ComponentError> {
        let PollResult {
            registered,
            fetched,
            after,
        } = self.poll_once(is_first).await;
        self.is_registered |= registered.is_ok();
        match fetched {
            Ok(response) => {
                self.metrics.observe_duration(after);
                self.metrics.attempted(response.not_modified);
                if response.not_modified {
                    self.not_modified().await
                } else {
                    self.apply_response(response).await
                }
            }
            Err(error) => {
                self.mark_unreported();
                self.metrics.failed();
                self.set_status(ConfigStatus::Failed, &error.to_string());
                return Err(error);
            }
        }

        if self.status.is_new() || self.effective.is_new() {
            self.report_status().await;
        }
        registered?;
        match &self.refused {
            None => Ok(()),
            Some(RejectedConfig { mistakes, .. }) => {
                Err(format!("the remote configuration was not loaded: {mistakes}").into())
            }
        }
    }

    /// Queries the server. On the first poll, loads the cached configuration if the server is slow
    /// or fails.
    async fn poll_once(&mut self, is_first: bool) -> PollResult {
        let api = self.api.clone();
        let id = &self.identity;
        let register = (!self.is_registered).then(|| RegisterCollectorRequest {
            id: id.id.clone(),
            name: id.name.clone(),
            local_attributes: id.attributes.clone(),
        });
        let request = self.request();
        let mut polling = pin!(async move {
            let registered = match register {
                Some(register) => api.register(&register).await,
                None => Ok(()),
            };
            let since = Instant::now();
            let fetched = api.get_config(&request).await;
            let after = since.elapsed();
            PollResult {
                registered,
                fetched,
                after,
            }
        });

        if !is_first {
            return polling.await;
        }
        if let Ok(result) = timeout(FIRST_POLL_TIMEOUT, &mut polling).await {
            if result.fetched.is_err() {
                self.load_cached().await;
            }
            return result;
        }
        self.load_cached().await;
        polling.await
    }

    /// Builds a configuration request that includes any status changes.
    fn request(&mut self) -> GetConfigRequest {
        GetConfigRequest {
            id: self.identity.id.clone(),
            hash: self.remote_hash.clone(),
            local_attributes: self.identity.attributes.clone(),
            remote_config_status: self.status.send(),
            effective_config: self.effective.send(),
        }
    }

    /// Reports status changes without waiting for the next poll. The response is ignored; the next
    /// poll fetches it again.
    async fn report_status(&mut self) {
        let request = self.request();
        let since = Instant::now();
        match self.api.get_config(&request).await {
            Ok(_) => self.metrics.observe_duration(since.elapsed()),
            Err(_) => self.mark_unreported(),
        }
    }

    fn mark_unreported(&mut self) {
        self.status.lost();
        self.effective.lost();
    }

    async fn not_modified(&mut self) {
        if let Some(RejectedConfig { text, .. }) = self.refused.take() {
            // The failure may have been transient, such as a module that could not be fetched.
            self.load_received(text).await;
        } else if self.loaded == self.received
            && let Some(sum) = &self.loaded
        {
            self.metrics.loaded(sum);
            self.set_status(ConfigStatus::Applied, "");
        }
    }

    /// Loads a received configuration unless it is unchanged.
    async fn apply_response(&mut self, response: GetConfigResponse) {
        if !response.hash.is_empty() {
            self.remote_hash = response.hash;
        }
        let sum = short_hash(&response.content);
        if self.received.as_ref() == Some(&sum) {
            return self.not_modified().await;
        }
        self.received = Some(sum.clone());
        self.refused = None;
        self.metrics.received(&sum);
        if self.loaded.as_ref() == Some(&sum) {
            // Already running: a bad change was reverted, or it was loaded from the cache.
            self.metrics.loaded(&sum);
            return self.set_status(ConfigStatus::Applied, "");
        }
        self.set_status(ConfigStatus::Applying, "");
        self.load_received(response.content).await;
    }

    async fn load_received(&mut self, text: String) {
        match self.load(&text).await {
            Ok(()) => {
                tracing::info!(block = "remotecfg", "loaded the remote configuration");
                self.set_status(ConfigStatus::Applied, "");
                if let Err(error) = self.cache.write(text).await {
                    tracing::error!(block = "remotecfg", "{error}");
                }
            }
            Err(mistakes) => {
                self.metrics.not_loaded();
                self.set_status(ConfigStatus::Failed, &mistakes);
                self.refused = Some(RejectedConfig { text, mistakes });
            }
        }
    }

    /// Loads the cached configuration, if any.
    async fn load_cached(&mut self) {
        let text = match self.cache.read().await {
            Ok(Some(text)) => text,
            Ok(None) => return,
            Err(error) => return tracing::error!(block = "remotecfg", "{error}"),
        };
        match self.load(&text).await {
            Ok(()) => tracing::warn!(
                block = "remotecfg",
                "the server is unavailable; running the cached remote configuration"
            ),
            Err(error) => tracing::error!(
                block = "remotecfg",
                "failed to load the cached remote configuration: {error}"
            ),
        }
    }

    /// Replaces the running configuration. As in Alloy, an empty one changes nothing.
    async fn load(&mut self, text: &str) -> Result<(), String> {
        if !text.is_empty() {
            self.remote_graph
                .run(text.to_owned())
                .await
                .map_err(|error| error.to_string())?;
            self.effective.now = Some(effective_config(text));
        }
        let hash = short_hash(text);
        self.metrics.loaded(&hash);
        self.loaded = Some(hash);
        Ok(())
    }

    fn set_status(&mut self, status: ConfigStatus, error: &str) {
        self.status.now = Some(RemoteConfigStatus {
            status: status.into(),
            error_message: error.to_owned(),
        });
    }
}

/// A short hash that identifies a configuration.
fn short_hash(text: &str) -> String {
    let sum = Sha256::digest(text);
    HEXLOWER.encode(&sum[..8])
}

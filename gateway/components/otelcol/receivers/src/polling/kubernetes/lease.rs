//! Leader election with a Lease object, which replicas of the Collector can take part in too.

use std::{sync::LazyLock, time::Duration};

use engine::graph::{ComponentContext, Health};
use http::{Request, StatusCode, header::CONTENT_TYPE};
use kube::Client;
use serde_json::{Value, json};
use support::{ArgumentError, clock};
use tokio::time::{Instant, sleep, timeout_at};

use super::{ApiError, get_object, send_request};
use crate::polling::json::JsonFields;

/// One identity per process, so that a reload keeps the lease and receivers can share one.
static IDENTITY: LazyLock<String> = LazyLock::new(|| {
    let host = hostname::get().unwrap_or_default();
    format!("{}_{:016x}", host.to_string_lossy(), rand::random::<u64>())
});

/// Elects a leader with a Kubernetes Lease. It needs `get`, `create` and `update` on `leases`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct LeaderElectionBlock {
    /// Name of the Lease.
    #[attr]
    lease_name: String,
    /// Namespace of the Lease.
    #[attr]
    lease_namespace: String,
    /// Time without a renewal after which another replica takes over.
    #[attr(default = "15s")]
    lease_duration: Duration,
    /// Time without a renewal after which the leader stops.
    #[attr(default = "10s")]
    renew_deadline: Duration,
    /// Time between attempts to acquire or renew the Lease.
    #[attr(default = "2s")]
    retry_period: Duration,
}

impl LeaderElectionBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.retry_period.is_zero() || self.retry_period >= self.renew_deadline {
            return Err(ArgumentError::new(
                "retry_period",
                "must be greater than 0 and less than renew_deadline",
            ));
        }
        if self.renew_deadline >= self.lease_duration {
            return Err(ArgumentError::new(
                "renew_deadline",
                "must be less than lease_duration",
            ));
        }
        Ok(())
    }
}

pub(crate) struct LeaderElector {
    client: Client,
    settings: LeaderElectionBlock,
    /// The last `spec` and when it was first read. Expiry uses local time, because clocks differ.
    observed: (Value, Instant),
}

impl LeaderElector {
    pub(crate) fn new(client: Client, settings: LeaderElectionBlock) -> Self {
        Self {
            client,
            settings,
            observed: (Value::Null, Instant::now()),
        }
    }

    /// Waits for the lease, and returns when the successful attempt started.
    pub(crate) async fn acquire(&mut self, ctx: &ComponentContext) -> Instant {
        loop {
            let started = Instant::now();
            match self.claim().await {
                Ok(true) => return started,
                Ok(false) => ctx.report(Health::healthy("another replica holds the lease")),
                Err(error) => ctx.report(Health::unhealthy(format!(
                    "failed to acquire the lease: {error}"
                ))),
            }
            sleep(self.settings.retry_period).await;
        }
    }

    pub(crate) async fn renew_until_lost(&mut self, mut renewed: Instant) {
        loop {
            let deadline = renewed + self.settings.renew_deadline;
            let attempt = async {
                sleep(self.settings.retry_period).await;
                (Instant::now(), self.claim().await)
            };
            match timeout_at(deadline, attempt).await {
                Ok((started, Ok(true))) => renewed = started,
                Ok((_, Err(error))) => tracing::warn!("failed to renew the lease: {error}"),
                Ok((_, Ok(false))) | Err(_) => return,
            }
        }
    }

    /// Acquires or renews the lease. Returns false if another replica holds it.
    async fn claim(&mut self) -> Result<bool, ApiError> {
        let LeaderElectionBlock {
            lease_name,
            lease_namespace,
            lease_duration,
            ..
        } = &self.settings;
        let leases = format!("/apis/coordination.k8s.io/v1/namespaces/{lease_namespace}/leases");
        let path = format!("{leases}/{lease_name}");
        let (request, lease) = match get_object(&self.client, &path).await {
            Ok(lease) => (Request::put(path.as_str()), lease),
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => (
                Request::post(leases),
                json!({"metadata": {"name": lease_name}}),
            ),
            Err(error) => return Err(error),
        };

        let spec = &lease["spec"];
        if *spec != self.observed.0 {
            self.observed = (spec.clone(), Instant::now());
        }
        let holder = spec.text("/holderIdentity");
        let is_own = holder == IDENTITY.as_str();
        let is_expired = self.observed.1.elapsed().as_secs_f64()
            >= spec.float("/leaseDurationSeconds").unwrap_or_default();
        if !(is_own || is_expired || holder.is_empty()) {
            return Ok(false);
        }

        let now = format!("{:.6}", clock::timestamp());
        let acquired = if is_own {
            spec.text("/acquireTime")
        } else {
            now.as_str()
        };
        let transitions = spec["leaseTransitions"]
            .as_u64()
            .map_or(0, |count| count.saturating_add(u64::from(!is_own)));
        // The resource version in the metadata makes the write fail if another one came first.
        let claimed = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": lease["metadata"],
            "spec": {
                "holderIdentity": IDENTITY.as_str(),
                "leaseDurationSeconds": lease_duration.as_secs_f64().ceil() as u64,
                "acquireTime": acquired,
                "renewTime": now,
                "leaseTransitions": transitions,
            },
        });

        let request = request
            .header(CONTENT_TYPE, "application/json")
            .body(claimed.to_string().into_bytes())?;
        match send_request(&self.client, request).await {
            // The other writer can be a receiver of this process.
            Err(error) if error.has_status(StatusCode::CONFLICT) => {
                Ok(get_object(&self.client, &path)
                    .await?
                    .text("/spec/holderIdentity")
                    == IDENTITY.as_str())
            }
            result => result.map(|_| true),
        }
    }
}

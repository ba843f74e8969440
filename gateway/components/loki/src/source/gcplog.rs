//! Receives Google Cloud log entries from a Pub/Sub subscription, by pull or by push.
//!
//! ```alloy
//! loki.source.gcplog "audit" {
//!     pull {
//!         project_id   = "my-project"
//!         subscription = "logs"
//!         labels       = {job = "gcplog"}
//!     }
//!
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:3100/loki/api/v1/push"
//!     }
//! }
//! ```
//!
//! A message is acknowledged once its entry is on disk. Pull subscriptions authenticate with
//! Google's Application Default Credentials: the file in `GOOGLE_APPLICATION_CREDENTIALS`, the
//! `gcloud` login, or the metadata server. Messages that are not log entries are skipped, counted
//! and logged.

mod entry;
mod pull;
mod push;

pub(super) use entry::or_default;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::ListenAddress,
    relabel::RelabelRules,
};
use support::{
    ArgumentError,
    blocks::http_server::{GrpcServer, HttpServer},
};
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use super::super::LogsReceiver;

/// Arguments of `loki.source.gcplog`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Relabeling rules to apply to each entry. They see `__gcp_logname`, `__gcp_severity`,
    /// `__gcp_resource_type`, `__gcp_resource_labels_<name>` and `__gcp_labels_<name>`. Pushed
    /// entries also have `__gcp_message_id`, `__gcp_subscription_name` and
    /// `__gcp_attributes_<name>`.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Pulls entries from a subscription.
    #[block]
    pull: Option<PullBlock>,
    /// Accepts entries that Pub/Sub pushes to `/gcp/api/v1/push`.
    #[block]
    push: Option<PushBlock>,
}

/// Configures a pull subscription.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct PullBlock {
    /// Google Cloud project ID.
    #[attr]
    project_id: String,
    /// Name of the subscription.
    #[attr]
    subscription: String,
    /// Labels to add to every entry. If there are no labels and no rules, `job` is set to the
    /// component ID.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Whether to use the whole JSON entry as the line, even if it has a `textPayload`.
    #[attr(default = false)]
    use_full_line: bool,
    /// Whether to use the entry's timestamp instead of the time of receipt.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Limits how much is pulled at once.
    #[block]
    limit: Option<LimitBlock>,
}

/// Limits how much is pulled at once.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct LimitBlock {
    /// Maximum size of unacknowledged messages.
    #[attr(
        default = "1GiB",
        unused = "only max_outstanding_messages applies; Pub/Sub returns at most 10 MiB per pull"
    )]
    max_outstanding_bytes: ByteSize,
    /// Maximum number of messages per pull.
    #[attr(default = 1000)]
    max_outstanding_messages: u32,
}

/// Configures the server for a push subscription.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct PushBlock {
    /// How long to wait for in-flight requests on shutdown.
    #[attr(default = "30s", unused = "in-flight requests always complete")]
    graceful_shutdown_timeout: Duration,
    /// Labels to add to every entry. If there are no labels and no rules, `job` is set to the
    /// component ID.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Timeout for handling a request.
    #[attr(default = "0s", unused = "use server_write_timeout in the http block")]
    push_timeout: Duration,
    /// Whether to use the whole JSON entry as the line, even if it has a `textPayload`.
    #[attr(default = false)]
    use_full_line: bool,
    /// Whether to use the entry's timestamp instead of the time of receipt.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Configures the HTTP server.
    #[block(default)]
    http: HttpServer,
    /// Configures Alloy's gRPC server.
    #[block(unused = "this component has no gRPC services")]
    grpc: Option<GrpcServer>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        match (&self.pull, &self.push) {
            (Some(_), Some(_)) => Err(ArgumentError::new(
                "pull",
                "and push are mutually exclusive; set only one",
            )),
            (None, None) => Err(ArgumentError::new("pull", "or push must be set")),
            _ => Ok(()),
        }
    }
}

/// The `loki.source.gcplog` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        if let Some(push) = &arguments.push {
            // Load the certificates now, so that invalid ones fail the reload.
            push.http.server()?;
            push.http.address()?;
        }
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsUnderPolicy
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let push = self.arguments.push.iter();
        push.flat_map(|push| push.http.address()).collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            forward_to,
            relabel_rules,
            pull,
            push,
        } = &self.arguments;
        if let Some(pull) = pull {
            return pull::run_subscriber(&self.ctx, pull, relabel_rules, forward_to, &stop).await;
        }
        match push {
            Some(push) => push::run_server(&self.ctx, push, relabel_rules, forward_to, stop).await,
            None => Ok(()),
        }
    }
}

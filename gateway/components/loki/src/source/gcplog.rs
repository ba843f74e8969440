//! Takes log entries of Google Cloud out of a subscription of Pub/Sub: fetched from there, or pushed here.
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
//! Pub/Sub hears that a message was taken when its line is on disk. Who we are says the file that
//! `GOOGLE_APPLICATION_CREDENTIALS` names, or the machine. Messages that are no log entries are passed by, counted and
//! named in the log.

mod entry;
mod pull;
mod push;
mod token;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::blocks::http_server::{GrpcServer, HttpServer};
use engine::{
    graph::{self, ComponentContext},
    relabel::Rules,
};
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use super::super::LogsReceiver;

/// Where entries come from, and what is done to them.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// What is done to the labels of lines. Rules see what is known of an entry in `__gcp_logname`, `__gcp_severity`,
    /// `__gcp_resource_type`, `__gcp_resource_labels_` and `__gcp_labels_` with a name behind them; of a pushed one also
    /// in `__gcp_message_id`, `__gcp_subscription_name` and `__gcp_attributes_`.
    #[attr(default)]
    relabel_rules: Rules,
    /// Entries are fetched.
    #[block]
    pull: Option<Pull>,
    /// Entries are pushed to `/gcp/api/v1/push`.
    #[block]
    push: Option<Push>,
}

/// Which subscription is asked.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Pull {
    /// The project.
    #[attr]
    project_id: String,
    /// Its subscription.
    #[attr]
    subscription: String,
    /// Labels of all lines. Without them, and without rules, there is `job`, the name of the component.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Whether a line is the whole entry as JSON, also where that has a text.
    #[attr(default = false)]
    use_full_line: bool,
    /// Whether the time of an entry counts, instead of the time at which it comes.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// How much is fetched at once.
    #[block]
    limit: Option<Limit>,
}

/// How much is fetched at once.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Limit {
    /// Bytes.
    #[attr(
        default = "1GiB",
        unused = "max_outstanding_messages counts, and Pub/Sub gives at most 10 MiB at once"
    )]
    max_outstanding_bytes: ByteSize,
    /// Messages.
    #[attr(default = 1000)]
    max_outstanding_messages: u32,
}

/// Where entries are pushed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Push {
    /// How long requests under way may take to end when the component stops.
    #[attr(default = "30s", unused = "requests under way always end")]
    graceful_shutdown_timeout: Duration,
    /// Labels of all lines. Without them, and without rules, there is `job`, the name of the component.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// How long the answer may take.
    #[attr(
        default = "0s",
        unused = "server_write_timeout of the http block counts"
    )]
    push_timeout: Duration,
    /// Whether a line is the whole entry as JSON, also where that has a text.
    #[attr(default = false)]
    use_full_line: bool,
    /// Whether the time of an entry counts, instead of the time at which it comes.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// The server.
    #[block(default)]
    http: HttpServer,
    /// A second server.
    #[block(unused = "nothing would be served over gRPC")]
    grpc: Option<GrpcServer>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match (&self.pull, &self.push) {
            (Some(_), Some(_)) => Err(("pull", "and push are both there, keep one of them".into())),
            (None, None) => Err(("pull", "or push must be there".to_owned())),
            _ => Ok(()),
        }
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A subscription.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        if let Some(push) = &arguments.push {
            // Certificates are tried here, so that a bad one changes nothing.
            push.http.server()?;
            push.http.address()?;
        }
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let Arguments {
            forward_to,
            relabel_rules,
            pull,
            push,
        } = &self.arguments;
        if let Some(pull) = pull {
            return pull::run(&self.ctx, pull, relabel_rules, forward_to, &stop).await;
        }
        match push {
            Some(push) => push::run(&self.ctx, push, relabel_rules, forward_to, stop).await,
            None => Ok(()),
        }
    }
}

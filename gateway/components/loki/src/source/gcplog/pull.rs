//! Pulls messages, and acknowledges them once their entries are on disk.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use cloud::google::pubsub::{
    MESSAGES_MAX, PubsubEndpoint, SubscriptionClient, SubscriptionOptions,
};
use engine::{
    batch::LokiPayload,
    graph::{ComponentContext, ComponentError},
    relabel::RelabelRules,
};
use support::component_metrics::counter;
use tokio_util::sync::CancellationToken;

use super::{
    super::source_output::{AttachedState, Drops, SourceOutput},
    PullBlock,
    entry::EntryConverter,
};
use crate::LogsReceiver;

/// The acknowledgement deadline to request during backpressure.
const ACK_DEADLINE: Duration = Duration::from_secs(60);

/// Timeout for acknowledgements and deadline extensions.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run_subscriber(
    ctx: &ComponentContext,
    pull: &PullBlock,
    rules: &RelabelRules,
    forward_to: &[LogsReceiver],
    stop: &CancellationToken,
) -> Result<(), ComponentError> {
    let limit = pull.limit.as_ref();
    let options = SubscriptionOptions {
        endpoint: PubsubEndpoint::from_environment("googleapis.com"),
        messages_max: limit.map_or(MESSAGES_MAX, |limit| limit.max_outstanding_messages),
        ack_deadline: ACK_DEADLINE,
        timeout: TIMEOUT,
        user_agent: None,
    };
    let subscription = SubscriptionClient::new(&pull.project_id, &pull.subscription, options)?;

    let keeps_time = pull.use_incoming_timestamp;
    let is_whole = pull.use_full_line;
    let mut converter = EntryConverter::new(ctx, &pull.labels, rules, keeps_time, is_whole);
    let output = SourceOutput::new(ctx, forward_to).for_default_tenant();
    let entries = counter(
        ctx,
        "loki_source_gcplog_pull_entries",
        "Messages pulled from Pub/Sub",
    );
    let errors = counter(
        ctx,
        "loki_source_gcplog_pull_parsing_errors",
        "Pulled messages that are not valid log entries",
    );

    while let Some(messages) = stop.run_until_cancelled(subscription.pull(ctx)).await {
        let mut converted = Vec::new();
        let mut drops = Drops::new();
        for received in &messages {
            let data = STANDARD.decode(&received.message.data);
            let data = data.map_err(|_| "message data is not valid base64".into());
            match data.and_then(|data| converter.line(&data, &[])) {
                Ok(Some(line)) => converted.push(line),
                Ok(None) => *drops.entry("relabel").or_default() += 1,
                Err(why) => {
                    // Redelivery would not fix the message.
                    tracing::warn!("skipping message that is not a valid log entry: {why}");
                    ctx.states().bad_input(
                        "malformed",
                        format_args!("a message is not a valid log entry: {why}"),
                    );
                    errors.inc();
                    *drops.entry("malformed").or_default() += 1;
                }
            }
        }

        let attached = AttachedState {
            drops,
            ..AttachedState::default()
        };
        let forwarded = tokio::select! {
            forwarded = output.forward(LokiPayload::gather(converted), attached) => forwarded,
            never = subscription.extend_deadlines(&messages) => match never {},
        };
        if forwarded.is_err() {
            // Without an acknowledgement, Pub/Sub redelivers them or applies its dead-letter policy.
            continue;
        }

        entries.inc_by(messages.len() as u64);
        let ack_ids: Vec<_> = messages
            .iter()
            .map(|received| received.ack_id.as_str())
            .collect();
        subscription.acknowledge(&ack_ids).await;
    }
    Ok(())
}

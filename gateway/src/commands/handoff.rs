//! `corten cluster decommission` and `corten wal adopt --server`: move data to running nodes.

use std::{fmt::Write as _, path::Path, time::Duration};

use bytes::Bytes;
use engine::stateful::read_remainders;
use futures::future::BoxFuture;
use http::StatusCode;
use wal::offline::{self, Adopted};

use super::{
    CommandError,
    admin::{AdminClient, block_on, escape_control},
    write_out,
};
use crate::{
    batch::Refusal,
    cli::{ConnectionOptions, DecommissionOptions},
    cluster::{HandoverTimes, PeerError},
    delivery::{HandoffSource, HandoffSummary, HandoffTarget, OfferResponse},
    registry::REGISTRY,
};

const ADOPT_PATH: &str = "/api/v0/wal/adopt";

pub(super) fn decommission(options: &DecommissionOptions) -> Result<(), CommandError> {
    let milliseconds = options.timeout.as_millis();
    let path = format!(
        "/api/v0/cluster/decommission?timeout={milliseconds}ms&unless_restarting={}",
        options.unless_restarting
    );
    let admin = AdminClient::new(&options.node)?.without_timeout();
    let (status, body) = block_on(admin.post_bytes(&path, Bytes::new()))?;
    let summary: HandoffSummary =
        serde_json::from_slice(&body).map_err(|_| admin.status_error(status, &body))?;
    if summary.is_restart {
        return write_out(&format!(
            "items handed off: {}\nthe pod restarts; keep its storage directory, from which it delivers the rest\n",
            summary.items
        ));
    }
    require_complete(&summary)?;
    write_out(&format!(
        "items handed off: {}\nno data remains; you can stop the node and delete its storage directory\n",
        summary.items
    ))
}

/// Sends the queued data of the WAL in `from` to a running gateway.
pub(super) fn adopt(
    from: &Path,
    server: &str,
    connection: &ConnectionOptions,
) -> Result<Adopted, CommandError> {
    block_on(async {
        let admin = AdminClient::at(server, connection)?;
        // An empty chunk checks the address and the login before the source is changed.
        let (status, body) = admin.post_bytes(ADOPT_PATH, Bytes::new()).await?;
        if status != StatusCode::OK {
            return Err(CommandError::from(admin.status_error(status, &body)));
        }

        let path = from.to_owned();
        let repaired = engine::task::run_blocking(move || offline::repair(&path)).await??;
        let mut options = wal::Options::new(from);
        // The source is only emptied, so it needs no reserve.
        options.disk_reserve_bytes = 0;
        let source = wal::Wal::open(options)?;

        let remainders = read_remainders(&source, &REGISTRY)
            .map_err(|error| format!("cannot read the progress of stateful components: {error}"))?;
        let handovers = HandoverTimes::of_storage(from).await;
        let summary = HandoffSource::new(&source, handovers, &admin)
            .with_remainders(remainders)
            .run(Duration::MAX)
            .await;
        let damage = source.stats().damage;
        source.close();

        require_complete(&summary)?;
        let taken = wal::Counts {
            records: summary.records,
            items: summary.items,
            bytes: summary.bytes,
        };
        Ok(Adopted {
            taken,
            repaired,
            damage,
        })
    })
}

fn require_complete(summary: &HandoffSummary) -> Result<(), CommandError> {
    if summary.errors.is_empty() {
        return Ok(());
    }
    let mut message = format!(
        "{} items were handed off, and {} remain; keep the storage directory and run the command again",
        summary.items, summary.remaining_items
    );
    for (destination, error) in &summary.errors {
        let _ = write!(message, "\n  {destination}: {error}");
    }
    Err(escape_control(&message).into())
}

impl HandoffTarget for AdminClient {
    fn nodes(&self) -> Vec<String> {
        vec!["adopting node".to_owned()]
    }

    fn send<'a>(
        &'a self,
        _: &'a str,
        chunk: Bytes,
    ) -> BoxFuture<'a, Result<Option<OfferResponse>, PeerError>> {
        Box::pin(async move {
            match self.post_bytes(ADOPT_PATH, chunk).await {
                Ok((StatusCode::OK, _)) => Ok(None),
                Ok((status, body)) => {
                    let message = self.status_error(status, &body);
                    Err(PeerError::Refused(Refusal::unavailable("handoff", message)))
                }
                Err(error) => Err(PeerError::Unreachable(error.to_string())),
            }
        })
    }
}

//! Decides which replica runs a receiver, so that a shared system is read only once.

use engine::graph::{ComponentContext, ComponentError, Health};
use futures::future::BoxFuture;
use kubernetes::ServerArguments;
use support::sharding::{ClusteringBlock, LocalShard};
use tokio_util::sync::CancellationToken;

use crate::polling::kubernetes::lease::{LeaderElectionBlock, LeaderElector};

#[derive(PartialEq)]
pub(crate) enum Ownership {
    EveryNode,
    /// One node of the Corten cluster.
    RingOwner,
    /// The holder of a Kubernetes Lease.
    LeaseHolder(Box<ServerArguments>, LeaderElectionBlock),
}

impl Ownership {
    pub(crate) fn from_clustering(clustering: Option<&ClusteringBlock>) -> Self {
        if clustering.is_some_and(|block| block.enabled) {
            Self::RingOwner
        } else {
            Self::EveryNode
        }
    }

    /// Runs `work` whenever this node is the owner.
    pub(crate) async fn run(
        &self,
        ctx: &ComponentContext,
        stop: &CancellationToken,
        work: impl Fn() -> BoxFuture<'static, Result<(), ComponentError>> + Send + Sync,
    ) -> Result<(), ComponentError> {
        let result = match self {
            Self::EveryNode => stop.run_until_cancelled(work()).await,
            Self::RingOwner => Some(
                LocalShard::run_on_one_node(ctx, "another node runs this receiver", stop, work)
                    .await,
            ),
            Self::LeaseHolder(server, election) => {
                stop.run_until_cancelled(Box::pin(run_as_leader(ctx, server, election, work)))
                    .await
            }
        };
        result.unwrap_or(Ok(()))
    }
}

async fn run_as_leader(
    ctx: &ComponentContext,
    server: &ServerArguments,
    election: &LeaderElectionBlock,
    work: impl Fn() -> BoxFuture<'static, Result<(), ComponentError>> + Send + Sync,
) -> Result<(), ComponentError> {
    ctx.report(Health::healthy("waiting for the lease"));
    let mut elector = LeaderElector::new(
        crate::polling::kubernetes::connect(server).await?,
        election.clone(),
    );
    loop {
        let acquired = elector.acquire(ctx).await;
        tokio::select! {
            result = work() => return result,
            () = elector.renew_until_lost(acquired) => {}
        }
    }
}

//! Defers a rebalance until the records that were polled before it are processed and committed.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rdkafka::{
    TopicPartitionList,
    consumer::{BaseConsumer, Consumer, ConsumerContext, RebalanceProtocol},
    error::KafkaResult,
    types::RDKafkaRespErr,
};

use crate::context::CallbackContext;

pub(super) type GroupConsumer = BaseConsumer<CallbackContext<RebalanceSlot>>;

/// A change of the assignment. librdkafka waits until it is applied.
pub(super) enum Rebalance {
    Assign(TopicPartitionList),
    Revoke(TopicPartitionList),
}

impl Rebalance {
    pub(super) fn apply(&self, consumer: &GroupConsumer) -> KafkaResult<()> {
        match (self, consumer.rebalance_protocol()) {
            (Self::Assign(list), RebalanceProtocol::Cooperative) => {
                consumer.incremental_assign(list)
            }
            (Self::Revoke(list), RebalanceProtocol::Cooperative) => {
                consumer.incremental_unassign(list)
            }
            (Self::Assign(list), _) => consumer.assign(list),
            (Self::Revoke(_), _) => consumer.unassign(),
        }
    }
}

/// Holds the rebalance that the last poll received.
#[derive(Default)]
pub(super) struct RebalanceSlot {
    pending: Mutex<Option<Rebalance>>,
    is_closing: AtomicBool,
}

impl RebalanceSlot {
    pub(super) fn is_pending(&self) -> bool {
        self.pending.lock().is_some()
    }

    pub(super) fn take(&self) -> Option<Rebalance> {
        self.pending.lock().take()
    }

    /// Applies rebalances immediately from now on. Dropping the consumer waits for them.
    pub(super) fn close(&self, consumer: &GroupConsumer) {
        self.is_closing.store(true, Ordering::Relaxed);
        if let Some(Err(error)) = self.take().map(|rebalance| rebalance.apply(consumer)) {
            tracing::debug!("failed to rebalance while closing: {error}");
        }
    }
}

impl ConsumerContext for CallbackContext<RebalanceSlot> {
    fn rebalance(
        &self,
        consumer: &GroupConsumer,
        kind: RDKafkaRespErr,
        list: &mut TopicPartitionList,
    ) {
        *self.role.pending.lock() = Some(match kind {
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS => Rebalance::Assign(list.clone()),
            _ => Rebalance::Revoke(list.clone()),
        });
        if self.role.is_closing.load(Ordering::Relaxed) {
            self.role.close(consumer);
        }
    }
}

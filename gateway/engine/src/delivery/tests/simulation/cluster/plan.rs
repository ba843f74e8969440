//! Derives a cluster and its faults from a seed.

use std::{ops::Range, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{super::backend::FailureMode, ORDER_TIMEOUT};
use crate::cluster::OrderTimeout;

pub(super) const NODES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    /// A crash from which the node does not return.
    LostDisk,
    /// A shutdown without a handoff.
    Stop,
    /// A shutdown with the default handoff.
    Restart,
    /// The same, but the node does not return.
    Removal,
    Decommission,
    /// The node starts for the first time.
    Join,
    FullDisk,
    SlowDisk,
    /// Gossip works, but requests from or to peers hang.
    NoPeerCallsIn,
    NoPeerCallsOut,
    /// A one-way partition. Clients still reach the node.
    NoPacketsIn,
    NoPacketsOut,
    BrokenEgress,
}

impl Fault {
    /// The faults that seeds combine.
    pub(super) const ALL: [Self; 11] = [
        Self::Crash,
        Self::Stop,
        Self::Decommission,
        Self::Join,
        Self::FullDisk,
        Self::SlowDisk,
        Self::NoPeerCallsIn,
        Self::NoPeerCallsOut,
        Self::NoPacketsIn,
        Self::NoPacketsOut,
        Self::BrokenEgress,
    ];

    pub(super) fn starts_or_stops_node(self) -> bool {
        Self::ALL[..4].contains(&self)
            || matches!(self, Self::LostDisk | Self::Restart | Self::Removal)
    }

    pub(super) fn is_partition(self) -> bool {
        matches!(self, Self::NoPacketsIn | Self::NoPacketsOut)
    }
}

/// Times are milliseconds after the clients have started.
#[derive(Debug)]
pub(super) struct ClusterPlan {
    /// By how much the clock of each node is ahead.
    pub(super) skews: Vec<Duration>,
    pub(super) faults: Vec<(usize, Fault, Range<u64>)>,
    /// An outage of the first of two backends.
    pub(super) outage: Option<(FailureMode, Range<u64>)>,
    pub(super) order_timeout: OrderTimeout,
    pub(super) batch_milliseconds: u64,
    pub(super) accepts_out_of_order: bool,
    pub(super) is_prometheus: bool,
}

impl ClusterPlan {
    /// Three nodes with equal clocks and a healthy Prometheus.
    pub(super) fn with_faults(faults: Vec<(usize, Fault, Range<u64>)>) -> Self {
        Self {
            skews: vec![Duration::ZERO; 3],
            faults,
            outage: None,
            order_timeout: OrderTimeout::fixed(ORDER_TIMEOUT),
            batch_milliseconds: 2000,
            accepts_out_of_order: false,
            is_prometheus: true,
        }
    }

    /// Every 132 seeds have each fault alone and with each other. All end within the order timeout.
    pub(super) fn from_seed(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let random_period = |random: &mut StdRng| {
            let start = random.random_range(4000..20_000);
            start..start + random.random_range(1000..30_000)
        };

        let nodes = random.random_range(3..=NODES_MAX);
        let kinds = Fault::ALL.len();
        let first = Fault::ALL[seed as usize % kinds];
        let mut faults = vec![(0, first, random_period(&mut random))];
        if let Some(second) = (seed as usize / kinds % (kinds + 1)).checked_sub(1) {
            let restarts = [first, Fault::ALL[second]].map(Fault::starts_or_stops_node);
            let shares_node = restarts != [true; 2] && random.random_bool(0.25);
            faults.push((
                usize::from(!shares_node),
                Fault::ALL[second],
                random_period(&mut random),
            ));
        }

        let failures = [
            FailureMode::ConnectionRefused,
            FailureMode::Status(503),
            FailureMode::ShardDown,
        ];
        Self {
            skews: (0..nodes)
                .map(|_| Duration::from_secs(*[0, 0, 20, 600].choose(&mut random).unwrap()))
                .collect(),
            outage: random.random_bool(0.7).then(|| {
                (
                    *failures.choose(&mut random).unwrap(),
                    2000..random_period(&mut random).end,
                )
            }),
            batch_milliseconds: *[0, 2000].choose(&mut random).unwrap(),
            is_prometheus: random.random(),
            ..Self::with_faults(faults)
        }
    }
}

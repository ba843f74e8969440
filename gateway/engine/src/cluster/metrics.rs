//! Cluster metrics, with Alloy's names where Alloy has an equivalent.

use std::{
    fmt,
    sync::{Weak, atomic::Ordering},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use ring::{Counts, Health, State};

use super::{audit::AuditResult, node::NodeState, status::alloy_state};

const STATES: [State; 3] = [State::Joining, State::Active, State::Leaving];

/// Collects the metrics for as long as the node is a member.
#[derive(Debug)]
pub(super) struct ClusterMetrics(pub(super) Weak<NodeState>);

impl Collector for ClusterMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        match self.0.upgrade() {
            Some(shared) => {
                let cluster = shared.name.clone();
                MetricWriter { encoder, cluster }.write(&shared)
            }
            None => Ok(()),
        }
    }
}

struct MetricWriter<'a> {
    encoder: DescriptorEncoder<'a>,
    cluster: String,
}

impl MetricWriter<'_> {
    fn write(&mut self, shared: &NodeState) -> fmt::Result {
        let view = shared.view();
        let own_state = view.member(view.me()).map_or(State::Joining, |me| me.state);
        let info = [(alloy_state(own_state), 1.0)];
        self.by_state("cluster_node_info", "The state of this node", &info)?;

        let count = |state| {
            view.members()
                .filter(|member| member.state == state)
                .count()
        };
        let peers = STATES.map(|state| (alloy_state(state), count(state) as f64));
        self.by_state(
            "cluster_node_peers",
            "Number of cluster members by state",
            &peers,
        )?;
        let alive = view.members().count();
        self.gauge(
            "cluster_node_gossip_alive_peers",
            "Number of live cluster members",
            alive as f64,
        )?;

        let owners = shared.owners().borrow().clone();
        self.gauge(
            "corten_cluster_ring_members",
            "Number of members on the hash ring that this node currently routes by",
            owners.ring().map_or(0, |ring| ring.members().len()) as f64,
        )?;
        let missing = shared.roster.lock().missing().len();
        let quorum = shared.roster.lock().quorum();
        self.gauge(
            "corten_cluster_missing_peers",
            "Number of members that became unreachable without leaving",
            missing as f64,
        )?;

        self.gauge(
            "corten_cluster_pinned_keys",
            "Number of heavy targets and streams pinned to another member to balance the load",
            view.pins().len() as f64,
        )?;
        let work = view.member(view.me()).map_or(0, |me| me.work.rate);
        self.gauge(
            "corten_cluster_work_bytes_per_second",
            "Throughput of this node's shard in bytes per second",
            work as f64,
        )?;

        let flag = |is_set: bool| f64::from(u8::from(is_set));
        self.gauge(
            "corten_cluster_withdrawn",
            "Whether this node has left the ring because it cannot serve its keys",
            flag(super::withdrawal::is_withdrawn(&view, view.me())),
        )?;
        let skews = shared.clock_skews().into_values();
        self.gauge(
            "corten_cluster_clock_skew_seconds",
            "Largest difference between the clocks of this node and another member, or 0 if it is below 10 seconds",
            skews.map(i64::unsigned_abs).max().unwrap_or_default() as f64,
        )?;
        self.gauge(
            "corten_cluster_no_quorum",
            "Whether this node cannot reach a majority of its cluster, or has not found its cluster",
            flag(quorum != super::Quorum::Majority),
        )?;
        self.gauge(
            "corten_cluster_node_name_conflict",
            "Whether a newer process with this node's name has taken over its shard",
            flag(view.is_superseded()),
        )?;
        self.gauge(
            "corten_cluster_config_mismatch",
            "Number of different configurations among active members, or 0 if all run the same",
            view.disagreeing_configurations().len() as f64,
        )?;

        self.gauge(
            "cluster_minimum_size",
            "Minimum cluster size set by --cluster.wait-for-size",
            shared.wait.size as f64,
        )?;
        self.gauge(
            "cluster_ready_for_traffic",
            "Whether the cluster has reached its minimum size or the wait has timed out",
            flag(shared.is_admitted()),
        )?;
        self.findings(&shared.findings())?;

        let events = &shared.events;
        let events = [
            ("node_conflict", &events.conflicts),
            ("node_join", &events.joined),
            ("node_leave", &events.left),
            ("node_update", &events.updated),
        ];
        let events = events.map(|(event, count)| (event, count.load(Ordering::Relaxed)));
        self.counters(
            "cluster_node_gossip_received_events",
            "Number of membership events observed by this node",
            "event",
            &events,
        )?;

        let gossip = shared.gossip();
        let problems = [
            gossip.fault.is_some(),
            shared.roster.lock().quorum() != super::Quorum::Majority,
            super::withdrawal::is_withdrawn(&view, view.me()),
        ];
        self.gauge(
            "cluster_node_gossip_health_score",
            "Number of this node's cluster problems: gossip is down, no quorum, or withdrawn",
            problems.into_iter().map(flag).sum(),
        )?;
        self.gauge(
            "corten_cluster_gossip_up",
            "Whether gossip is running on this node",
            flag(gossip.fault.is_none()),
        )?;
        self.gauge(
            "corten_cluster_gossip_digest_entries",
            "Number of live and recently failed cluster nodes listed in each gossip message",
            gossip.digest_entries as f64,
        )?;
        self.counter(
            "corten_cluster_gossip_restarts",
            "Number of times gossip failed and was restarted",
            gossip.restarts,
        )?;
        self.transport(shared.counts(), &gossip)
    }

    fn findings(&mut self, findings: &[(String, AuditResult)]) -> fmt::Result {
        let mut show = |name, help, number: fn(&AuditResult) -> u64| {
            let kind = MetricType::Gauge;
            let mut family = self.encoder.encode_descriptor(name, help, None, kind)?;
            for (component, finding) in findings {
                let labels = [
                    ("cluster_name", &*self.cluster),
                    ("component_id", component),
                ];
                let gauge = ConstGauge::new(number(finding) as f64);
                gauge.encode(family.encode_family(&labels)?)?;
            }
            Ok(())
        };
        show(
            "corten_cluster_targets_unowned",
            "Number of targets that have had no owner for more than ten seconds",
            |finding| finding.unowned,
        )?;
        show(
            "corten_cluster_targets_multiply_owned",
            "Number of targets that have had several owners for more than ten seconds",
            |finding| finding.multiply_owned,
        )
    }

    fn transport(&mut self, counts: Counts, gossip: &Health) -> fmt::Result {
        for (name, help, count) in [
            (
                "cluster_transport_rx_bytes",
                "Number of gossip bytes received",
                counts.received_bytes,
            ),
            (
                "cluster_transport_tx_bytes",
                "Number of gossip bytes sent",
                counts.sent_bytes,
            ),
            (
                "cluster_transport_rx_packets",
                "Number of gossip UDP packets received",
                counts.received_datagrams,
            ),
            (
                "cluster_transport_tx_packets",
                "Number of gossip UDP packets sent",
                counts.sent_datagrams,
            ),
            (
                "cluster_transport_tx_packets_failed",
                "Number of gossip UDP packets that could not be sent",
                counts.failed,
            ),
        ] {
            self.counter(name, help, count)?;
        }

        let dropped = [
            ("clock", counts.clock),
            ("foreign", gossip.foreign),
            ("incomplete", counts.incomplete),
            ("malformed", counts.malformed),
            ("replayed", counts.replayed),
            ("unauthenticated", counts.unauthenticated),
        ];
        self.counter(
            "cluster_transport_rx_packets_failed",
            "Number of incoming gossip UDP packets dropped",
            dropped.iter().map(|(_, packets)| packets).sum(),
        )?;
        self.counters(
            "corten_cluster_dropped_datagrams",
            "Number of incoming gossip UDP packets dropped, by reason",
            "reason",
            &dropped,
        )
    }

    fn counter(&mut self, name: &str, help: &str, count: u64) -> fmt::Result {
        let kind = MetricType::Counter;
        let mut family = self.encoder.encode_descriptor(name, help, None, kind)?;
        let labels = [("cluster_name", &*self.cluster)];
        ConstCounter::new(count).encode(family.encode_family(&labels)?)
    }

    fn by_state(&mut self, name: &str, help: &str, values: &[(&str, f64)]) -> fmt::Result {
        let kind = MetricType::Gauge;
        let mut family = self.encoder.encode_descriptor(name, help, None, kind)?;
        for (state, value) in values {
            let labels = [("cluster_name", &*self.cluster), ("state", state)];
            ConstGauge::new(*value).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn gauge(&mut self, name: &str, help: &str, value: f64) -> fmt::Result {
        let kind = MetricType::Gauge;
        let mut family = self.encoder.encode_descriptor(name, help, None, kind)?;
        let labels = [("cluster_name", &*self.cluster)];
        ConstGauge::new(value).encode(family.encode_family(&labels)?)
    }

    fn counters(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: &[(&str, u64)],
    ) -> fmt::Result {
        let kind = MetricType::Counter;
        let mut family = self.encoder.encode_descriptor(name, help, None, kind)?;
        for (value, count) in values {
            let labels = [("cluster_name", &*self.cluster), (label, value)];
            ConstCounter::new(*count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

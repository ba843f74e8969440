//! The cluster as metrics, under Alloy's names where Alloy has them.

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

use super::{audit::Finding, peer::word, tier::Shared};

const STATES: [State; 3] = [State::Joining, State::Active, State::Leaving];

/// Shows what a node knows of its cluster, as long as it is in one.
#[derive(Debug)]
pub(super) struct Meters(pub(super) Weak<Shared>);

impl Collector for Meters {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        match self.0.upgrade() {
            Some(shared) => {
                let cluster = shared.name.clone();
                Page { encoder, cluster }.write(&shared)
            }
            None => Ok(()),
        }
    }
}

struct Page<'a> {
    encoder: DescriptorEncoder<'a>,
    cluster: String,
}

impl Page<'_> {
    fn write(&mut self, shared: &Shared) -> fmt::Result {
        let view = shared.view();
        let me = view.member(view.me()).map_or(State::Joining, |me| me.state);
        let info = [(word(me), 1.0)];
        self.by_state("cluster_node_info", "What this node is doing", &info)?;
        let count = |state| {
            view.members()
                .filter(|member| member.state == state)
                .count()
        };
        let peers = STATES.map(|state| (word(state), count(state) as f64));
        self.by_state(
            "cluster_node_peers",
            "Members by what they are doing",
            &peers,
        )?;
        let alive = view.members().count();
        self.gauge(
            "cluster_node_gossip_alive_peers",
            "Members that are heard",
            alive as f64,
        )?;
        let owners = shared.owners().borrow().clone();
        self.gauge(
            "corten_cluster_ring_members",
            "Number of members on the hash ring that this node currently routes by",
            owners.ring().map_or(0, |ring| ring.members().len()) as f64,
        )?;
        let missing = view.missing().len();
        self.gauge(
            "corten_cluster_missing_peers",
            "Members that are not heard any more and did not say that they leave",
            missing as f64,
        )?;
        self.gauge(
            "corten_cluster_pinned_keys",
            "Heavy targets and streams that were given to other members, so that all do about the same",
            view.pins().len() as f64,
        )?;
        let work = view.member(view.me()).map_or(0, |me| me.work.rate);
        self.gauge(
            "corten_cluster_work_bytes_per_second",
            "What this node does of what is shared out",
            work as f64,
        )?;
        let is = |what: bool| f64::from(u8::from(what));
        self.gauge(
            "corten_cluster_no_quorum",
            "Whether this node sees half of the members that it knows of, or fewer",
            is(view.is_minority()),
        )?;
        self.gauge(
            "corten_cluster_node_name_conflict",
            "Whether a later start of this node owns what this one owned",
            is(view.is_superseded()),
        )?;
        self.gauge(
            "corten_cluster_config_mismatch",
            "Different configurations that active members run; 0 if it is one",
            view.disagreeing_configurations().len() as f64,
        )?;
        self.gauge(
            "cluster_minimum_size",
            "Members that there must be",
            shared.wait.size as f64,
        )?;
        self.gauge(
            "cluster_ready_for_traffic",
            "Whether enough members are there",
            is(shared.is_admitted()),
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
            "What this node heard of others",
            "event",
            &events,
        )?;
        let gossip = shared.gossip();
        self.gauge(
            "corten_cluster_gossip_up",
            "Whether this node gossips with the others",
            is(gossip.fault.is_none()),
        )?;
        self.gauge(
            "corten_cluster_gossip_digest_entries",
            "Number of live and recently failed processes listed in each gossip message",
            gossip.digest_entries as f64,
        )?;
        self.counter(
            "corten_cluster_gossip_restarts",
            "How often the gossip has ended and begun again",
            gossip.restarts,
        )?;
        self.transport(shared.counts(), &gossip)
    }

    fn findings(&mut self, findings: &[(String, Finding)]) -> fmt::Result {
        let mut show = |name, help, number: fn(&Finding) -> u64| {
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
            "Targets on which no member works, for more than ten seconds",
            |finding| finding.unowned,
        )?;
        show(
            "corten_cluster_targets_multiply_owned",
            "Targets on which several members work, for more than ten seconds",
            |finding| finding.multiply_owned,
        )
    }

    fn transport(&mut self, counts: Counts, gossip: &Health) -> fmt::Result {
        for (name, help, count) in [
            (
                "cluster_transport_rx_bytes",
                "Bytes of gossip received",
                counts.received_bytes,
            ),
            (
                "cluster_transport_tx_bytes",
                "Bytes of gossip sent",
                counts.sent_bytes,
            ),
            (
                "cluster_transport_rx_packets",
                "Datagrams of gossip received",
                counts.received_datagrams,
            ),
            (
                "cluster_transport_tx_packets",
                "Datagrams of gossip sent",
                counts.sent_datagrams,
            ),
            (
                "cluster_transport_tx_packets_failed",
                "Datagrams of gossip that could not be sent",
                counts.failed,
            ),
        ] {
            self.counter(name, help, count)?;
        }
        self.counters(
            "corten_cluster_dropped_datagrams",
            "Datagrams that were not taken for gossip of a member",
            "reason",
            &[
                ("clock", counts.clock),
                ("foreign", gossip.foreign),
                ("incomplete", counts.incomplete),
                ("malformed", counts.malformed),
                ("replayed", counts.replayed),
                ("unauthenticated", counts.unauthenticated),
            ],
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

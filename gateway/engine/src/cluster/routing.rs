//! Agrees with the other members on the key by which each receiver routes metrics.
//!
//! The agreed keys are part of the ring, so a change of key is a change of ownership with its own
//! epoch. Each member gossips the keys that its configuration wants, and those that it has agreed to.
//!
//! - The oldest member that has agreed to a receiver's key decides, and the others follow.
//!   It keeps the key until all members that have the receiver want the same new one.
//! - A key by target must also have been measured, so that heavy targets start spread.
//!
//! The same report carries the members' input to [default routing](super::default_routing).
//!
//! A report that does not fit a gossip message blocks the member's other keys too, so each of its
//! parts has a size limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ring::{Cluster, RoutingKeys, View};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use super::default_routing::{
    MemberRoutes, RouteNeed, RoutePlan, RouteReports, json_size, report_routes,
};
use crate::batch::Signal;

/// A reload stops a receiver just before it starts its successor, and must not look like a removal.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(100);

/// The limit of the wanted keys in a report, and of the agreed ones.
const KEYS_BYTES_MAX: usize = 12 << 10;

/// Measured keys beyond this limit are reported once the others have taken effect.
const MEASURED_BYTES_MAX: usize = 4 << 10;

/// The routing key in a receiver's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WantedKey {
    /// The parts of the key. Only the receiver interprets them.
    pub names: Vec<String>,
    /// Whether `names` are labels that identify a target.
    pub is_by_target: bool,
}

/// The report that a member gossips. All maps are by component ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct RoutingReport {
    wanted: BTreeMap<String, WantedKey>,
    agreed: RoutingKeys,
    /// The wanted keys whose heavy targets this member has spread.
    measured: RoutingKeys,
    routes: RouteReports,
}

/// The reports of all members.
pub(super) struct RoutingReports {
    /// With the members' names, oldest first.
    reports: Vec<(String, RoutingReport)>,
    balancer: Option<String>,
}

impl RoutingReports {
    pub(super) fn read(view: &View) -> Self {
        let mut members: Vec<_> = view.members().collect();
        members.sort_by_key(|member| member.generation);
        let reports = members.into_iter().filter_map(|member| {
            let report = serde_json::from_str(view.routing(&member.name)?).ok()?;
            Some((member.name.clone(), report))
        });
        Self {
            reports: reports.collect(),
            balancer: view.active().next().map(|member| member.name.clone()),
        }
    }

    /// The keys for the ring.
    pub(super) fn agreed(&self) -> RoutingKeys {
        // Later entries replace earlier ones, so the oldest member comes last.
        let reports = self.reports.iter().rev();
        let keys = reports.flat_map(|(_, report)| report.agreed.clone());
        keys.collect()
    }

    pub(super) fn routes(&self) -> MemberRoutes<'_> {
        let reports = self.reports.iter();
        MemberRoutes(
            reports
                .map(|(name, it)| (name.as_str(), &it.routes))
                .collect(),
        )
    }

    /// The keys that all members want, and that differ from the agreed ones.
    pub(super) fn pending(&self) -> RoutingKeys {
        let changes = self.agreed().into_iter().filter_map(|(component, agreed)| {
            let wanted = self.unanimous(&component)?;
            (wanted.names != agreed).then(|| (component, wanted.names.clone()))
        });
        changes.collect()
    }

    /// Whether every member wants the agreed keys, and so measures no others.
    pub(super) fn is_settled(&self) -> bool {
        let agreed = self.agreed();
        let mut wanted = self.reports.iter().flat_map(|(_, it)| &it.wanted);
        wanted.all(|(component, key)| agreed.get(component) == Some(&key.names))
    }

    fn wanted(&self, component: &str) -> impl Iterator<Item = &WantedKey> {
        let reports = self.reports.iter();
        reports.filter_map(move |(_, report)| report.wanted.get(component))
    }

    fn unanimous(&self, component: &str) -> Option<&WantedKey> {
        let mut wanted = self.wanted(component);
        let first = wanted.next()?;
        wanted.all(|other| other == first).then_some(first)
    }

    fn is_measured(&self, component: &str, key: &WantedKey) -> bool {
        self.reports.iter().any(|(name, report)| {
            Some(name) == self.balancer.as_ref()
                && report.measured.get(component) == Some(&key.names)
        })
    }

    /// The key that the member `me` agrees to for a receiver that some member has.
    fn choose<'a>(&'a self, me: &str, component: &'a str) -> Option<&'a [String]> {
        let first_wanted = self.wanted(component).next()?;
        let mut reports = self.reports.iter();
        let oldest = reports.find_map(|(name, it)| Some((name, it.agreed.get(component)?)));
        // A new receiver has no load to measure.
        let Some((decider, current)) = oldest else {
            return Some(&first_wanted.names);
        };

        let is_ready = |key: &&WantedKey| !key.is_by_target || self.is_measured(component, key);
        let next = self.unanimous(component).filter(is_ready);
        let next = next.filter(|_| decider == me);
        Some(next.map_or(current, |key| &key.names))
    }

    fn choose_all(&self, me: &str) -> RoutingKeys {
        let wanted = self.reports.iter().flat_map(|(_, it)| it.wanted.keys());
        let components: BTreeSet<&String> = wanted.collect();
        let choose = |id: &String| Some((id.clone(), self.choose(me, id)?.to_vec()));
        components.into_iter().filter_map(choose).collect()
    }

    /// The next report of the member `me`, and its receivers whose keys the members cannot agree on.
    fn next_report(&self, me: &str, input: &ReportInput) -> (RoutingReport, BTreeSet<String>) {
        let (agreed, unagreed) = limit_size(self.choose_all(me), KEYS_BYTES_MAX);
        let measured = input.measured.clone().unwrap_or_else(|| self.pending());
        let report = RoutingReport {
            wanted: input.wanted.clone(),
            agreed,
            measured: limit_size(measured, MEASURED_BYTES_MAX).0,
            routes: input.routes.clone(),
        };
        let unagreed = unagreed.iter().filter(|id| input.wanted.contains_key(*id));
        (report, unagreed.chain(&input.omitted).cloned().collect())
    }
}

/// The parts of a report that do not depend on the other members' keys.
#[derive(Default)]
struct ReportInput {
    wanted: BTreeMap<String, WantedKey>,
    /// The receivers that do not fit `wanted`.
    omitted: Vec<String>,
    /// `None` without balancing, where there is no measurement to wait for.
    measured: Option<RoutingKeys>,
    routes: RouteReports,
}

impl ReportInput {
    /// The most common keys are omitted first, so that a key that is being changed is reported.
    fn set_wanted(&mut self, keys: BTreeMap<String, WantedKey>) {
        let mut counts = BTreeMap::<_, usize>::new();
        for key in keys.values() {
            *counts.entry(key.names.clone()).or_default() += 1;
        }
        let mut keys = Vec::from_iter(keys);
        keys.sort_by_key(|(_, key)| counts.get(&key.names).copied());
        (self.wanted, self.omitted) = limit_size(keys, KEYS_BYTES_MAX);
    }
}

/// Returns the entries that fit a JSON object of this size, and the IDs of the others.
fn limit_size<T: Serialize>(
    entries: impl IntoIterator<Item = (String, T)>,
    mut bytes: usize,
) -> (BTreeMap<String, T>, Vec<String>) {
    let (mut kept, mut omitted) = (BTreeMap::new(), Vec::new());
    for entry in entries {
        if let Some(left) = bytes.checked_sub(json_size(&entry)) {
            bytes = left;
            kept.insert(entry.0, entry.1);
        } else {
            omitted.push(entry.0);
        }
    }
    (kept, omitted)
}

/// This node's input to the agreement. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct RoutingAnnouncer {
    local: watch::Sender<LocalRouting>,
    /// By the prefix of their graph, and sorted by component. They are published without a delay, so
    /// that peers have them before this node becomes active.
    plans: watch::Sender<BTreeMap<Arc<str>, Vec<RoutePlan>>>,
    /// The receivers whose keys do not fit the report.
    omitted_keys: watch::Sender<BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct LocalRouting {
    /// The component IDs and keys, oldest first. A receiver may overlap with its successor.
    wanted: Vec<Arc<(String, WantedKey)>>,
    measured: RoutingKeys,
}

/// Keeps a receiver's key announced.
#[derive(Debug)]
#[must_use = "the key is withdrawn when this is dropped"]
pub(crate) struct KeyAnnouncement {
    announcer: RoutingAnnouncer,
    entry: Arc<(String, WantedKey)>,
}

impl Drop for KeyAnnouncement {
    fn drop(&mut self) {
        self.announcer.local.send_modify(|local| {
            let is_other = |entry: &Arc<_>| !Arc::ptr_eq(entry, &self.entry);
            local.wanted.retain(is_other);
        });
    }
}

impl RoutingAnnouncer {
    pub(super) fn announce(&self, component: &str, key: WantedKey) -> KeyAnnouncement {
        let entry = Arc::new((component.to_owned(), key));
        self.local
            .send_modify(|local| local.wanted.push(entry.clone()));
        KeyAnnouncement {
            announcer: self.clone(),
            entry,
        }
    }

    pub(super) fn set_plans(&self, graph: &Arc<str>, mut plans: Vec<RoutePlan>) {
        plans.sort_by(|one, other| one.component.cmp(&other.component));
        self.plans.send_if_modified(|graphs| {
            let current = graphs.entry(graph.clone()).or_default();
            std::mem::replace(current, plans) != *current
        });
    }

    pub(super) fn plans(&self) -> Vec<RoutePlan> {
        self.plans.borrow().values().flatten().cloned().collect()
    }

    /// Whether this node's configuration needs a default route.
    pub(super) fn needs_route(&self, component: &str, signal: Signal) -> bool {
        self.plans.borrow().values().any(|plans| {
            let first = plans.partition_point(|plan| &*plan.component < component);
            plans[first..]
                .iter()
                .take_while(|plan| &*plan.component == component)
                .any(|plan| {
                    plan.signal == signal && matches!(plan.need, RouteNeed::ByDefault { .. })
                })
        })
    }

    pub(super) fn omits_key(&self, component: &str) -> bool {
        self.omitted_keys.borrow().contains(component)
    }

    /// Reports that the heavy targets of these keys are spread.
    pub(super) fn set_measured(&self, keys: RoutingKeys) {
        self.local.send_if_modified(|local| {
            std::mem::replace(&mut local.measured, keys) != local.measured
        });
    }

    /// Publishes this node's report for as long as it is a member. Without balancing there is no
    /// measurement to wait for.
    pub(super) async fn run(self, cluster: Arc<Cluster>, is_balancing: bool) {
        let mut views = cluster.views();
        let mut locals = self.local.subscribe();
        let mut plans = self.plans.subscribe();
        let mut published = RoutingReport::default();
        let mut input = ReportInput::default();
        locals.mark_changed();
        plans.mark_changed();
        loop {
            tokio::select! {
                biased;
                Ok(()) = plans.changed() => {
                    input.routes = report_routes(plans.borrow_and_update().values().flatten());
                }
                Ok(()) = locals.changed() => {
                    sleep(ANNOUNCE_DELAY).await;
                    let local = locals.borrow_and_update();
                    input.set_wanted(local.wanted.iter().map(|entry| (**entry).clone()).collect());
                }
                changed = views.changed() => if changed.is_err() {
                    return;
                },
            }

            let view = views.borrow_and_update().clone();
            let reports = RoutingReports::read(&view);
            input.measured = is_balancing.then(|| locals.borrow().measured.clone());
            reports
                .routes()
                .mark_shared(view.me(), &mut input.routes, &published.routes);
            let (report, omitted) = reports.next_report(view.me(), &input);
            let count = omitted.len();
            if self.omitted_keys.send_replace(omitted).is_empty() && count > 0 {
                tracing::warn!(
                    receivers = count,
                    "too many receivers to agree on all routing keys; the remaining ones route \
                     remote write by series, and OTLP metrics by their own metrics_by"
                );
            }
            if report != published {
                log_changes(&published.agreed, &report.agreed);
                let text = serde_json::to_string(&report).unwrap_or_default();
                cluster.set_routing(&text).await;
                published = report;
            }
        }
    }
}

fn log_changes(old: &RoutingKeys, new: &RoutingKeys) {
    for (component, key) in new {
        if let Some(previous) = old.get(component).filter(|previous| *previous != key) {
            tracing::info!(component, ?previous, ?key, "the routing key has changed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECEIVER: &str = "receiver.r";

    /// A key whose name starts with `t` is by target.
    fn key(name: &str) -> WantedKey {
        WantedKey {
            names: vec![name.to_owned()],
            is_by_target: name.starts_with('t'),
        }
    }

    impl RoutingReports {
        /// Members `a`, `b` and so on, of which `a` is the oldest. `-` has no receiver.
        fn of(wanted: &[&str]) -> Self {
            let mut reports = Self {
                reports: Vec::new(),
                balancer: Some("a".to_owned()),
            };
            for (name, wanted) in ["a", "b", "c"].into_iter().zip(wanted) {
                reports.start(name, wanted);
            }
            reports
        }

        fn start(&mut self, name: &str, wanted: &str) {
            self.reports.retain(|(other, _)| other != name);
            self.reports.push((name.to_owned(), Default::default()));
            self.reload(name, wanted);
        }

        fn report(&mut self, name: &str) -> &mut RoutingReport {
            let mut reports = self.reports.iter_mut();
            &mut reports.find(|(other, _)| other == name).unwrap().1
        }

        fn reload(&mut self, name: &str, wanted: &str) {
            let entry = (wanted != "-").then(|| (RECEIVER.to_owned(), key(wanted)));
            self.report(name).wanted = entry.into_iter().collect();
        }

        /// Gossips until all members agree, and returns the key.
        fn settle(&mut self) -> Option<String> {
            for _ in 0..2 {
                let names = self.reports.iter().map(|(name, _)| name);
                let chosen: Vec<_> = names.map(|name| self.choose_all(name)).collect();
                for ((_, report), agreed) in self.reports.iter_mut().zip(chosen) {
                    report.agreed = agreed;
                }
            }
            let first = &self.reports[0].1.agreed;
            assert!(self.reports.iter().all(|(_, it)| it.agreed == *first));
            Some(self.agreed().get(RECEIVER)?.concat())
        }
    }

    #[test]
    fn report_of_2000_receivers_fits_a_gossip_message() {
        let mut cluster = RoutingReports::of(&["-", "-", "-"]);
        let id = |member: &str, number| format!("otelcol.receiver.otlp.{member}_{number}");
        let inputs = ["a", "b", "c"].map(|member| {
            let ids = (0..2000).map(|number| id(member, number));
            let mut keys: BTreeMap<_, _> = ids.map(|id| (id, key("resource"))).collect();
            keys.insert(id(member, 999), key("service"));
            keys.insert(id(member, 0), key(&"long".repeat(20_000)));
            let plans = Vec::from_iter(keys.keys().map(|id| RoutePlan {
                component: id.as_str().into(),
                signal: Signal::Metrics,
                need: RouteNeed::ByDefault {
                    values: Vec::new(),
                    digest: u64::MAX,
                },
            }));
            let measured = keys.iter().map(|(id, key)| (id.clone(), key.names.clone()));
            let mut input = ReportInput {
                measured: Some(measured.collect()),
                routes: report_routes(plans.iter()),
                ..ReportInput::default()
            };
            input.set_wanted(keys);
            assert!(input.wanted.contains_key(&id(member, 999)));
            (member, input)
        });

        for (member, input) in inputs.iter().cycle().take(9) {
            let (report, _) = cluster.next_report(member, input);
            assert!(json_size(&report) < 45 << 10, "{}", json_size(&report));
            *cluster.report(member) = report;
        }
        // Any other receiver would wait for its key indefinitely.
        let agreed = cluster.agreed();
        for (member, input) in &inputs {
            let (_, omitted) = cluster.next_report(member, input);
            for id in (0..2000).map(|number| id(member, number)) {
                assert!(agreed.contains_key(&id) || omitted.contains(&id), "{id}");
            }
        }
    }

    #[test]
    fn key_changes_only_when_all_members_with_the_receiver_want_it() {
        let mut cluster = RoutingReports::of(&["resource", "resource", "-"]);
        assert_eq!(cluster.settle().unwrap(), "resource");

        cluster.reload("a", "service");
        assert_eq!(cluster.settle().unwrap(), "resource");
        assert!(!cluster.is_settled());
        cluster.start("a", "-");
        assert!(cluster.is_settled());
        assert_eq!(cluster.settle().unwrap(), "resource");
        cluster.reload("a", "service");
        assert_eq!(cluster.settle().unwrap(), "resource");

        cluster.reload("b", "service");
        assert_eq!(cluster.settle().unwrap(), "service");
        cluster.start("b", "resource");
        assert_eq!(cluster.settle().unwrap(), "service");

        cluster.reload("a", "-");
        cluster.reload("b", "-");
        assert_eq!(cluster.settle(), None);
    }

    #[test]
    fn new_cluster_starts_by_target_and_a_running_one_measures_first() {
        let mut cluster = RoutingReports::of(&["target", "target", "-"]);
        assert_eq!(cluster.settle().unwrap(), "target");

        let mut cluster = RoutingReports::of(&["series", "series", "-"]);
        assert_eq!(cluster.settle().unwrap(), "series");
        cluster.reload("a", "target");
        cluster.reload("b", "target");
        assert_eq!(cluster.settle().unwrap(), "series");
        cluster.report("b").measured = cluster.pending();
        assert_eq!(cluster.settle().unwrap(), "series");
        cluster.report("a").measured = cluster.pending();
        assert_eq!(cluster.settle().unwrap(), "target");
        assert!(cluster.pending().is_empty());
    }
}

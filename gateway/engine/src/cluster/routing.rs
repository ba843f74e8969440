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

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ring::{Cluster, RoutingKeys, View};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use super::default_routing::{MemberRoutes, RoutePlan, RouteReports, report_routes};

/// A reload stops a receiver just before it starts its successor, and must not look like a removal.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(100);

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
}

/// This node's input to the agreement. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct RoutingAnnouncer {
    local: watch::Sender<LocalRouting>,
    /// By the prefix of their graph. They are published without a delay, so that peers have them
    /// before this node becomes active.
    plans: watch::Sender<BTreeMap<Arc<str>, Vec<RoutePlan>>>,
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

    pub(super) fn set_plans(&self, graph: &Arc<str>, plans: Vec<RoutePlan>) {
        self.plans.send_if_modified(|graphs| {
            let current = graphs.entry(graph.clone()).or_default();
            std::mem::replace(current, plans) != *current
        });
    }

    pub(super) fn plans(&self) -> Vec<RoutePlan> {
        self.plans.borrow().values().flatten().cloned().collect()
    }

    pub(super) fn has_plan(&self, matches: impl FnMut(&RoutePlan) -> bool) -> bool {
        self.plans.borrow().values().flatten().any(matches)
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
        let mut wanted = BTreeMap::new();
        locals.mark_changed();
        loop {
            tokio::select! {
                biased;
                Ok(()) = plans.changed() => {}
                Ok(()) = locals.changed() => {
                    sleep(ANNOUNCE_DELAY).await;
                    let local = locals.borrow_and_update();
                    wanted = local.wanted.iter().map(|entry| (**entry).clone()).collect();
                }
                changed = views.changed() => if changed.is_err() {
                    return;
                },
            }

            let view = views.borrow_and_update().clone();
            let reports = RoutingReports::read(&view);
            let report = RoutingReport {
                wanted: wanted.clone(),
                agreed: reports.choose_all(view.me()),
                measured: if is_balancing {
                    locals.borrow().measured.clone()
                } else {
                    reports.pending()
                },
                routes: report_routes(plans.borrow().values().flatten()),
            };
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

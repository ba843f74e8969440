//! Tracks which rules each member has, because a gauge is partial while some member lacks its rule.
//!
//! Each instance exchanges its rules once with each member, so a settled cluster makes no calls.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use aggregate::{RuleChanges, RuleId};
use engine::{
    batch::{Refusal, RefusalCause, Signal},
    cluster::{Json, PeerError, PeerService, RequestMemory},
    stateful::StatefulRuntime,
};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use support::clock;
use tokio::time::{Instant, sleep, timeout};

use super::{Aggregator, TICK, continuity::Continuity, journal, presence::Presence};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a removed component waits for the last input of the other members.
const LAST_INPUT_WAIT: Duration = Duration::from_secs(5);

/// How long a change is kept, in milliseconds. The longest window has closed by then.
const CHANGE_RETENTION: i64 = 3 * 60 * 60 * 1000;

type RuleIds = BTreeSet<RuleId>;

/// What is known about another member.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MemberRules {
    Reported(RuleIds),
    /// It runs the component in 0.3.0.
    Unknown,
    LacksComponent,
}

#[derive(Serialize, Deserialize)]
pub(super) struct RuleReport {
    member: String,
    rules: RuleIds,
}

/// The rules of all members. It survives reloads.
#[derive(Default)]
pub(super) struct RuleCensus(Mutex<CensusState>);

#[derive(Default)]
struct CensusState {
    own: RuleIds,
    /// The new rules of this node, until it has called the other members.
    unconfirmed: RuleIds,
    members: HashMap<String, MemberRules>,
    /// The rules that any member had at the last update.
    in_use: RuleIds,
    changes: Arc<RuleChanges>,
}

impl CensusState {
    fn update(&mut self, now: i64) {
        let none = RuleIds::new();
        let reported = self.members.values().filter_map(|member| match member {
            MemberRules::Reported(rules) => Some(rules),
            MemberRules::Unknown => None,
            MemberRules::LacksComponent => Some(&none),
        });
        let sets = BTreeSet::from_iter(reported.chain([&self.own]));

        // If each of two members has a rule that the other lacks, that may be an edit. Its outputs
        // then get the input of both.
        let mut partial = self.unconfirmed.clone();
        for fewer in &sets {
            for more in sets.iter().filter(|more| fewer.is_subset(more)) {
                partial.extend(more.difference(fewer));
            }
        }
        let in_use = RuleIds::from_iter(sets.into_iter().flatten().copied());

        let changes = Arc::make_mut(&mut self.changes);
        let removed = self.in_use.difference(&in_use).map(|rule| (*rule, now));
        changes.removed_at.extend(removed);
        let is_kept = |time: i64| time > now - CHANGE_RETENTION;
        changes
            .removed_at
            .retain(|rule, time| !in_use.contains(rule) && is_kept(*time));
        for rule in &partial {
            if changes.partial_until.get(rule) != Some(&i64::MAX) {
                changes.partial_since.insert(*rule, now);
            }
        }
        changes.partial_until.retain(|_, until| {
            *until = now.min(*until);
            is_kept(*until)
        });
        changes
            .partial_until
            .extend(partial.into_iter().map(|rule| (rule, i64::MAX)));
        changes
            .partial_since
            .retain(|rule, _| changes.partial_until.contains_key(rule));
        self.in_use = in_use;
    }
}

impl RuleCensus {
    /// Sets this node's rules.
    pub(super) fn start(&self, rules: &[RuleId], continuity: &Continuity, has_peers: bool) {
        let mut state = self.0.lock();
        state.own = rules.iter().copied().collect();
        state.in_use.extend(&continuity.removed);
        if has_peers {
            state.unconfirmed.extend(&continuity.added);
        } else {
            state.members.clear();
            state.unconfirmed.clear();
        }
        state.update(clock::milliseconds());
    }

    pub(super) fn changes(&self) -> Arc<RuleChanges> {
        self.0.lock().changes.clone()
    }

    /// The rules that some member lacks, or may lack.
    pub(super) fn partial_rules(&self) -> RuleIds {
        let changes = self.changes();
        let partial = changes
            .partial_until
            .iter()
            .filter(|(_, until)| **until == i64::MAX);
        partial.map(|(rule, _)| *rule).collect()
    }

    /// Whether another member has a rule, and so may send input for this node's groups.
    pub(super) fn has_peer_rules(&self) -> bool {
        let has_rules =
            |it: &MemberRules| matches!(it, MemberRules::Reported(rules) if !rules.is_empty());
        self.0.lock().members.values().any(has_rules)
    }

    fn record(&self, member: &str, rules: MemberRules) {
        self.0.lock().members.insert(member.to_owned(), rules);
    }

    /// Sets this node's rules, and returns whether they have changed.
    fn replace_own(&self, rules: RuleIds) -> bool {
        let mut state = self.0.lock();
        std::mem::replace(&mut state.own, rules) != state.own
    }

    fn end_round(&self, peers: &[String]) {
        let mut state = self.0.lock();
        state.members.retain(|member, _| peers.contains(member));
        state.unconfirmed.clear();
        state.update(clock::milliseconds());
    }
}

impl PeerService for RuleCensus {
    const NAME: &'static str = "rules of ";
    const WIRE_SIGNAL: Signal = Signal::Metrics;
    type Request = Json<RuleReport>;
    type Response = RuleIds;

    async fn respond(
        &self,
        Json(report): Json<RuleReport>,
        _: RequestMemory,
    ) -> Result<RuleIds, Refusal> {
        let mut state = self.0.lock();
        let rules = MemberRules::Reported(report.rules);
        state.members.insert(report.member, rules);
        state.update(clock::milliseconds());
        Ok(state.own.clone())
    }
}

/// Keeps the census current, until it is dropped.
pub(super) async fn track_members(runtime: &Arc<StatefulRuntime<Aggregator>>) {
    let aggregator = runtime.processor();
    let (ctx, census) = (
        &aggregator.component.ctx,
        &aggregator.component.state.census,
    );
    let cluster = ctx.services().cluster();
    let _handler = cluster.serve(ctx.id(), census.clone());

    // The members that have this instance's rules, and report changes of their own.
    let mut informed = BTreeSet::new();
    let mut removed_at = census.changes().removed_at.clone();
    // The ring includes this node even without the component, so its groups have no other owner.
    let mut removal_delay = None;
    let mut needed_at = Instant::now();
    loop {
        if !aggregator.component.is_retired() {
            needed_at = Instant::now();
            removal_delay.get_or_insert_with(|| ctx.input().delay_removal());
        }
        removal_delay.take_if(|_| needed_at.elapsed() > LAST_INPUT_WAIT);

        let peers = cluster.active_peers();
        informed.retain(|member| peers.contains(member));
        if census.replace_own(aggregator.applied_rules()) {
            informed.clear();
        }
        let uninformed = Vec::from_iter(peers.iter().filter(|it| !informed.contains(*it)));
        let calls = Vec::from_iter(uninformed.iter().map(|it| aggregator.exchange_rules(it)));
        let responses = join_all(calls).await;
        for (member, response) in uninformed.into_iter().zip(responses) {
            if let Some(rules) = response {
                if rules != MemberRules::LacksComponent {
                    informed.insert(member.clone());
                }
                census.record(member, rules);
            }
        }
        census.end_round(&peers);

        let changes = census.changes();
        if changes.removed_at != removed_at {
            removed_at.clone_from(&changes.removed_at);
            for key in journal::list_queues(ctx) {
                let woken = runtime.update(&key, |_, worker, _| {
                    worker.wake();
                    Ok(())
                });
                // A worker with refused outputs is awake already.
                let _ = woken.await;
            }
        }
        sleep(TICK).await;
    }
}

impl Aggregator {
    /// A removed component applies no rule, but runs until it [is retired](super::Component::is_retired).
    fn applied_rules(&self) -> RuleIds {
        if self.component.is_removed() {
            return RuleIds::new();
        }
        self.component.rules.ids().iter().copied().collect()
    }

    /// Returns `None` if the member did not respond.
    async fn exchange_rules(&self, peer: &str) -> Option<MemberRules> {
        let ctx = &self.component.ctx;
        let cluster = ctx.services().cluster();
        let lacks_handler = |error: &PeerError| matches!(error, PeerError::Refused(it) if it.has_cause(RefusalCause::NoPeerHandler));
        let member = cluster.member()?;
        let report = RuleReport {
            member: member.clone(),
            rules: self.applied_rules(),
        };

        let call = cluster.call::<RuleCensus>(peer, ctx.id(), Json(report));
        match timeout(CALL_TIMEOUT, call).await.ok()? {
            Ok(rules) => return Some(MemberRules::Reported(rules)),
            Err(error) if lacks_handler(&error) => {}
            Err(_) => return None,
        }
        let call = cluster.call::<Presence>(peer, ctx.id(), member.into());
        match timeout(CALL_TIMEOUT, call).await.ok()? {
            Ok(_) => Some(MemberRules::Unknown),
            Err(error) => lacks_handler(&error).then_some(MemberRules::LacksComponent),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn reported(rules: &[RuleId]) -> MemberRules {
        MemberRules::Reported(rules.iter().copied().collect())
    }

    fn observe(state: &mut CensusState, own: &[RuleId], peer: MemberRules, now: i64) {
        state.own = own.iter().copied().collect();
        state.members.insert("peer".into(), peer);
        state.update(now);
    }

    #[test]
    fn rule_is_partial_while_a_member_has_only_fewer_rules() {
        for (peer, partial) in [
            (MemberRules::LacksComponent, &[1, 2][..]),
            (MemberRules::Unknown, &[]),
            (reported(&[1]), &[2]),
            (reported(&[1, 2, 3]), &[3]),
            (reported(&[1, 3]), &[]),
        ] {
            let mut state = CensusState::default();
            observe(&mut state, &[1, 2], peer, 10);
            let until = |time| BTreeMap::from_iter(partial.iter().map(|rule| (*rule, time)));
            state.update(15);
            assert_eq!(state.changes.partial_until, until(i64::MAX));
            assert_eq!(state.changes.partial_since, until(10));

            observe(&mut state, &[1, 2], reported(&[1, 2]), 20);
            state.update(30);
            assert_eq!(state.changes.partial_until, until(20));
            assert_eq!(state.changes.partial_since, until(10));
        }
    }

    #[test]
    fn rule_is_removed_when_the_last_member_drops_it() {
        let mut state = CensusState::default();
        observe(&mut state, &[1], reported(&[1]), 10);
        observe(&mut state, &[], reported(&[1]), 20);
        assert!(state.changes.removed_at.is_empty());
        observe(&mut state, &[], reported(&[]), 30);
        assert_eq!(state.changes.removed_at, BTreeMap::from([(1, 30)]));
        observe(&mut state, &[1], reported(&[]), 40);
        assert!(state.changes.removed_at.is_empty());
    }
}

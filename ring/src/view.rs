//! A snapshot of the cluster from one member's point of view.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use chitchat::ChitchatId;
use tokio::time::Instant;

use crate::{
    Feature, Features, KeyChecksum, KeyCosts, Member, Pins, Ring, RingLayout, State, ZoneId,
    feature::parse_features, liveness::MemberObservation, member,
};

/// The largest supported cluster. Every gossip message lists all members, so traffic grows with the
/// square of the size, and a message needs more datagrams to arrive.
pub const MEMBERS_SUPPORTED: usize = 300;

/// Maximum number of members in a view. This bounds the ring, which has thousands of points per member.
pub const MEMBERS_MAX: usize = 1000;

/// How long a failed member is listed as missing.
const MISSING_RETENTION: Duration = Duration::from_secs(6 * 3600);

/// Maximum number of missing members. The most recent ones are retained.
const MISSING_MAX: usize = 1000;

/// Two generations of a name conflict if the older one still sends heartbeats this long after the
/// newer one appeared. Earlier heartbeats may have been in flight.
const CONFLICT_AFTER: Duration = Duration::from_secs(3);

/// Members that failed without leaving, and when gossip last listed them. They are retained here
/// because chitchat removes them after two minutes.
pub(crate) type MissingMembers = BTreeMap<String, Instant>;

/// A snapshot of the cluster from one member's point of view. If several processes have the same
/// name, the newest one wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    me: String,
    /// By name.
    members: BTreeMap<String, Member>,
    /// Live peers with which gossip has stopped.
    silent: BTreeSet<String>,
    /// Members that became unreachable without leaving.
    missing: Vec<String>,
    /// Names used by more than one live process.
    conflicts: Vec<String>,
    /// The handover reports by name, each with the generation that published it.
    handovers: BTreeMap<String, (u64, String)>,
    conditions: BTreeMap<String, String>,
    zones: BTreeMap<String, String>,
    features: BTreeMap<String, Features>,
    routing: BTreeMap<String, String>,
    superseded: bool,
    left_out: usize,
}

impl View {
    /// Builds the view of `me`, and updates `missing`.
    pub(crate) fn new(
        me: &ChitchatId,
        mut processes: Vec<MemberObservation<'_>>,
        missing: &mut MissingMembers,
    ) -> Self {
        let mut view = Self {
            me: me.node_id.to_string(),
            members: BTreeMap::new(),
            silent: BTreeSet::new(),
            missing: Vec::new(),
            conflicts: Vec::new(),
            handovers: BTreeMap::new(),
            conditions: BTreeMap::new(),
            zones: BTreeMap::new(),
            features: BTreeMap::new(),
            routing: BTreeMap::new(),
            superseded: false,
            left_out: 0,
        };

        // The order decides which members are excluded, so it must be the same on every node.
        processes.sort_unstable_by_key(|process| process.id);
        for process in &processes {
            view.update_handover(process);
        }

        let (alive, dead): (Vec<_>, Vec<_>) =
            processes.into_iter().partition(|process| process.is_alive);
        for generations in alive.chunk_by(|one, next| one.id.node_id == next.id.node_id) {
            if view.members.len() < MEMBERS_MAX {
                view.insert(me, generations);
            } else {
                view.left_out += 1;
            }
        }

        // The newest generation of a name determines whether it left or failed.
        let now = Instant::now();
        for process in dead {
            let name: &str = &process.id.node_id;
            if member::read_state(process.state) == State::Leaving {
                missing.remove(name);
            } else if process.was_alive {
                missing.insert(name.to_owned(), now);
            }
        }

        missing
            .retain(|name, at| now - *at < MISSING_RETENTION && !view.members.contains_key(name));
        if missing.len() > MISSING_MAX {
            let mut times: Vec<Instant> = missing.values().copied().collect();
            times.sort_unstable();
            let oldest = times[times.len() - MISSING_MAX];
            missing.retain(|_, at| *at >= oldest);
        }
        view.missing = missing.keys().cloned().collect();
        view
    }

    /// Replaces the report of an earlier process with the same name, once this one has published its
    /// own. The report of a process that crashed is out of date.
    fn update_handover(&mut self, process: &MemberObservation<'_>) {
        let Some(report) = member::read_handover(process.state) else {
            return;
        };
        let name: &str = &process.id.node_id;
        if process.is_alive || member::read_state(process.state) == State::Leaving {
            let report = (process.id.generation_id, report.to_owned());
            self.handovers.insert(name.to_owned(), report);
        } else if process.was_alive {
            self.handovers.remove(name);
        }
    }

    /// Adds one member, given the live generations of its name in ascending order. The newest wins,
    /// unless it is still joining: it will be refused if an older one is really alive.
    fn insert(&mut self, me: &ChitchatId, generations: &[MemberObservation<'_>]) {
        let mut running: Vec<&MemberObservation<'_>> = Vec::new();
        for newer in generations {
            // An older process at the same address must have ended.
            running
                .retain(|older| older.id.gossip_advertise_addr != newer.id.gossip_advertise_addr);
            running.push(newer);
        }
        let is_conflict = running
            .windows(2)
            .any(|pair| pair[0].last_heartbeat > pair[1].first_seen + CONFLICT_AFTER);
        let members = running
            .iter()
            .map(|process| Member::read(process.id, process.state));
        let rank = |member: &Member| (member.state != State::Joining, member.generation);
        let Some(member) = members.max_by_key(rank) else {
            return;
        };
        self.superseded |= member.name == self.me && member.generation > me.generation_id;
        if member.name != self.me && !running.iter().any(|process| process.is_in_contact) {
            self.silent.insert(member.name.clone());
        }
        if is_conflict {
            self.conflicts.push(member.name.clone());
        }

        let process = running
            .iter()
            .find(|process| process.id.generation_id == member.generation);
        if let Some(condition) = process.and_then(|process| process.state.get(member::CONDITION)) {
            self.conditions
                .insert(member.name.clone(), condition.to_owned());
        }
        if let Some(zone) = process.and_then(|process| member::read_zone(process.state)) {
            self.zones.insert(member.name.clone(), zone.to_owned());
        }
        if let Some(names) = process.and_then(|process| process.state.get(member::FEATURES)) {
            self.features
                .insert(member.name.clone(), parse_features(names));
        }
        if let Some(report) = process.and_then(|process| process.state.get(member::ROUTING)) {
            self.routing.insert(member.name.clone(), report.to_owned());
        }
        self.members.insert(member.name.clone(), member);
    }

    /// The name of the member that holds this view.
    pub fn me(&self) -> &str {
        &self.me
    }

    /// All live members, including joining and leaving ones, sorted by name.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Looks up a live member.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.get(name)
    }

    /// Whether a member is live, and gossip has recently worked in both directions. In a partition,
    /// this turns false before either side removes the other from its view.
    pub fn is_in_contact(&self, name: &str) -> bool {
        self.members.contains_key(name) && !self.silent.contains(name)
    }

    /// The members that own keys.
    pub fn active(&self) -> impl Iterator<Item = &Member> {
        self.members()
            .filter(|member| member.state == State::Active)
    }

    /// Builds the ring of the active members, with the current pins.
    pub fn ring(&self) -> Ring {
        Ring::from_layout(self.layout(&[]))
    }

    /// The layout of the active members other than `excluded`.
    pub fn layout(&self, excluded: &[&str]) -> RingLayout {
        let zones_apply = self.members_without_zone().next().is_none();
        let names = self.active().map(|member| member.name.as_str());
        let members = names.filter(|name| !excluded.contains(name)).map(|name| {
            let zone = self.zone(name).filter(|_| zones_apply);
            (name.to_owned(), zone.map(ZoneId::from_name))
        });
        let is_unanimous = |feature: &Feature| self.members_without(*feature).next().is_none();
        let features = Feature::ALL.into_iter().filter(is_unanimous).collect();
        RingLayout::new(members, self.pins().clone()).with_features(features)
    }

    /// The members that keep a feature from applying, because they do not announce it. Joining and
    /// leaving ones count, because they must agree on the ring too.
    pub fn members_without(&self, feature: Feature) -> impl Iterator<Item = &str> {
        self.known_names().filter(move |name| {
            let announced = self.features.get(*name);
            announced.is_none_or(|features| !features.contains(&feature))
        })
    }

    /// The availability zone of a live member.
    pub fn zone(&self, member: &str) -> Option<&str> {
        self.zones.get(member).map(String::as_str)
    }

    /// The members that keep zones from applying. Joining and leaving ones count, because they must
    /// agree on the ring too.
    pub fn members_without_zone(&self) -> impl Iterator<Item = &str> {
        self.known_names().filter(|name| self.zone(name).is_none())
    }

    /// What a live member has published with [`Cluster::set_routing`](crate::Cluster::set_routing).
    pub fn routing(&self, member: &str) -> Option<&str> {
        self.routing.get(member).map(String::as_str)
    }

    /// The members whose first values have arrived. A heartbeat can arrive before them.
    fn known_names(&self) -> impl Iterator<Item = &str> {
        self.members()
            .filter(|member| member.state != State::Joining || !member.version.is_empty())
            .map(|member| member.name.as_str())
    }

    /// The newest pins that any member has published.
    pub fn pins(&self) -> &Pins {
        static NONE: Pins = Pins::NONE;
        let published = self.members().map(|member| &member.pins);
        published.max().unwrap_or(&NONE)
    }

    /// Whether this is the one member that balances the load by pinning keys.
    pub fn is_balancer(&self) -> bool {
        self.active()
            .next()
            .is_some_and(|first| first.name == self.me)
    }

    /// Whether this member republishes the pins. Two members do, so that the pins survive the loss
    /// of one.
    pub(crate) fn publishes_pins(&self) -> bool {
        self.active().take(2).any(|member| member.name == self.me)
    }

    /// See [`Pins::improved`].
    pub fn improved_pins(&self, spreadable: &KeyCosts) -> Option<Pins> {
        let work = self.active().map(|member| (&*member.name, &member.work));
        Pins::improved(&self.ring(), &work.collect(), spreadable)
    }

    /// See [`Pins::spreading`]. A member that is alone spreads nothing.
    pub fn spreading_pins(&self, spreadable: &KeyCosts) -> Option<Pins> {
        let members = Some(self.active().count() as u64).filter(|count| *count > 1)?;
        let rates = self.active().map(|member| member.work.rate);
        let mean = rates.fold(0, u64::saturating_add) / members;
        self.pins().spreading(spreadable, mean)
    }

    /// The names and handover reports of the live members, and of those that left within about the
    /// last two minutes, each with whether the process that published it is still a member. See
    /// [`Cluster::set_handover`](crate::Cluster::set_handover).
    pub fn handovers(&self) -> impl Iterator<Item = (&str, &str, bool)> {
        self.handovers.iter().map(|(name, (generation, report))| {
            let current = self.member(name).map(|member| member.generation);
            (name.as_str(), report.as_str(), current == Some(*generation))
        })
    }

    /// What a live member has published with [`Cluster::set_condition`](crate::Cluster::set_condition).
    pub fn condition(&self, member: &str) -> Option<&str> {
        self.conditions.get(member).map(String::as_str)
    }

    /// Members that became unreachable without leaving.
    pub fn missing(&self) -> &[String] {
        &self.missing
    }

    /// Names used by more than one live process.
    pub fn conflicts(&self) -> &[String] {
        &self.conflicts
    }

    /// Number of live members above [`MEMBERS_MAX`]. They are the last ones by name, and own
    /// nothing.
    pub fn left_out(&self) -> usize {
        self.left_out
    }

    /// Whether a newer process with this member's name has taken over its keys.
    pub fn is_superseded(&self) -> bool {
        self.superseded
    }

    /// The sum of all members' claims for `subject`.
    pub fn claimed(&self, subject: &str) -> KeyChecksum {
        let claims = self
            .members()
            .filter_map(|member| member.claims.get(subject));
        claims.fold(KeyChecksum::default(), |sum, claim| sum.and(*claim))
    }

    /// The configuration hashes of the active members, if there is more than one.
    pub fn disagreeing_configurations(&self) -> Vec<&str> {
        let mut hashes: Vec<&str> = self.active().map(|member| &*member.configuration).collect();
        hashes.sort_unstable();
        hashes.dedup();
        if hashes.len() < 2 {
            hashes.clear();
        }
        hashes
    }
}

#[cfg(test)]
mod tests {
    use chitchat::NodeState;

    use super::*;
    use crate::{
        RingKey,
        member::{CONFIGURATION, FEATURES, HANDOVER, PINS, STATE, VERSION, WORK},
    };

    type Node = (ChitchatId, NodeState);

    const NOW: Duration = Duration::from_secs(60);

    fn test_node(name: &str, generation: u64, state: State) -> Node {
        let mut values = NodeState::for_test();
        values.set(STATE, state);
        values.set(CONFIGURATION, "same");
        let address = ([127, 0, 0, 1], 7000 + generation as u16).into();
        (
            ChitchatId::new(name.to_owned(), generation, address),
            values,
        )
    }

    /// A process that has been known for a long time.
    fn observe((id, state): &Node, is_alive: bool) -> MemberObservation<'_> {
        MemberObservation {
            id,
            state,
            is_alive,
            is_in_contact: is_alive,
            was_alive: true,
            first_seen: Duration::ZERO,
            last_heartbeat: NOW,
        }
    }

    fn seen_by(
        me: &ChitchatId,
        alive: &[Node],
        dead: &[Node],
        missing: &mut MissingMembers,
    ) -> View {
        let alive = alive.iter().map(|node| observe(node, true));
        let dead = dead.iter().map(|node| observe(node, false));
        View::new(me, alive.chain(dead).collect(), missing)
    }

    fn build_view(alive: &[Node], silent: &[Node]) -> View {
        let me = test_node("a", 1, State::Active).0;
        seen_by(&me, alive, silent, &mut MissingMembers::new())
    }

    #[test]
    fn handover_report_outlasts_a_restart_but_not_a_crash() {
        let reporting = |generation, state, report: &str| {
            let (id, mut values) = test_node("b", generation, state);
            values.set(HANDOVER, report);
            (id, values)
        };
        let report = |alive: &[Node], dead: &[Node]| {
            let view = build_view(alive, dead);
            view.handovers()
                .next()
                .map(|(_, text, is_member)| (text.to_owned(), is_member))
        };
        let left = [reporting(1, State::Leaving, "old")];
        let back = [reporting(2, State::Active, "new")];
        assert_eq!(report(&[], &left).unwrap(), ("old".to_owned(), false));
        let starting = [test_node("b", 2, State::Joining)];
        assert_eq!(report(&starting, &left).unwrap(), ("old".to_owned(), false));
        assert_eq!(report(&back, &left).unwrap(), ("new".to_owned(), true));
        assert_eq!(report(&[], &[left, back].concat()), None);
    }

    #[test]
    fn feature_applies_only_while_every_member_announces_it() {
        let supported = |state, announced: Option<&str>| {
            let mut nodes = [test_node("a", 1, State::Active), test_node("b", 1, state)];
            nodes[0].1.set(FEATURES, "default-routing url-keys");
            nodes[1].1.set(VERSION, "1");
            if let Some(names) = announced {
                nodes[1].1.set(FEATURES, names);
            }
            let layout = build_view(&nodes, &[]).layout(&[]);
            Feature::ALL.map(|feature| layout.supports(feature))
        };
        for state in [State::Joining, State::Active, State::Leaving] {
            assert_eq!(supported(state, None), [false, false]);
            assert_eq!(supported(state, Some("default-routing")), [true, false]);
            let newer = "default-routing url-keys unknown";
            assert_eq!(supported(state, Some(newer)), [true, true]);
        }
    }

    #[test]
    fn only_active_members_own_keys() {
        let view = build_view(
            &[
                test_node("a", 1, State::Active),
                test_node("b", 1, State::Joining),
                test_node("c", 1, State::Leaving),
                test_node("d", 1, State::Active),
            ],
            &[],
        );
        assert_eq!(view.ring().members(), ["a", "d"]);
        assert_eq!(view.members().count(), 4);
        assert!(view.missing().is_empty() && !view.is_superseded());
        assert_eq!(view.disagreeing_configurations(), Vec::<&str>::new());
    }

    #[test]
    fn first_member_balances_and_newest_pins_win() {
        let key = RingKey::from_identity(b"heavy");
        let member = |name, state, pins: String, work: String| {
            let (id, mut values) = test_node(name, 1, state);
            values.set(PINS, pins);
            values.set(WORK, work);
            (id, values)
        };
        let members = |owner| {
            [
                member("a", State::Joining, String::new(), String::new()),
                member(
                    "b",
                    State::Active,
                    format!("2\n{key}, b"),
                    format!("100 {key}:50"),
                ),
                member(
                    "c",
                    State::Active,
                    format!("3\n{key}, {owner}"),
                    "10".to_owned(),
                ),
                member("d", State::Active, "rubbish".to_owned(), "10".to_owned()),
            ]
        };
        let view_from = |me: usize, owner| {
            let members = members(owner);
            seen_by(&members[me].0, &members, &[], &mut MissingMembers::new())
        };

        assert_eq!(view_from(0, "c").ring().owner(key), Some("c"));
        let publishes = [0, 1, 2, 3].map(|me| view_from(me, "c").publishes_pins());
        assert_eq!(publishes, [false, true, true, false]);
        let balances = [0, 1, 2, 3].map(|me| view_from(me, "c").is_balancer());
        assert_eq!(balances, [false, true, false, false]);

        // The key has already moved off b, the overloaded member.
        assert_eq!(view_from(0, "c").improved_pins(&KeyCosts::new()), None);
        let better = view_from(0, "b").improved_pins(&KeyCosts::new()).unwrap();
        assert!(better > *view_from(0, "b").pins());
    }

    #[test]
    fn newest_generation_wins() {
        let restarted = build_view(
            &[
                test_node("a", 1, State::Active),
                test_node("b", 3, State::Active),
                test_node("b", 2, State::Active),
            ],
            &[],
        );
        assert_eq!(
            restarted.member("b").map(|member| member.generation),
            Some(3)
        );
        assert_eq!(restarted.conflicts(), ["b"]);
        assert!(!restarted.is_superseded());
        let me_too = build_view(
            &[
                test_node("a", 1, State::Active),
                test_node("a", 2, State::Active),
            ],
            &[],
        );
        assert!(me_too.is_superseded());
        // A second process started by mistake is refused before it becomes active.
        let by_mistake = build_view(
            &[
                test_node("a", 1, State::Active),
                test_node("a", 2, State::Joining),
            ],
            &[],
        );
        assert!(!by_mistake.is_superseded());
        assert_eq!(by_mistake.ring().members(), ["a"]);
    }

    #[test]
    fn recently_crashed_process_is_not_a_conflict() {
        let nodes = [
            test_node("b", 2, State::Active),
            test_node("b", 3, State::Active),
        ];
        let conflicts = |first_seen| {
            let processes = nodes.iter().map(|node| MemberObservation {
                first_seen,
                ..observe(node, true)
            });
            let me = test_node("a", 1, State::Active).0;
            View::new(&me, processes.collect(), &mut MissingMembers::new()).conflicts
        };
        assert_eq!(conflicts(NOW), Vec::<String>::new());
        assert_eq!(conflicts(Duration::ZERO), ["b"]);
    }

    #[test]
    fn member_that_was_never_alive_is_not_missing() {
        let me = test_node("a", 1, State::Active);
        let new = test_node("b", 1, State::Joining);
        let new = MemberObservation {
            was_alive: false,
            ..observe(&new, false)
        };
        let view = View::new(
            &me.0,
            vec![observe(&me, true), new],
            &mut MissingMembers::new(),
        );
        assert!(view.missing().is_empty());
    }

    #[test]
    fn members_above_the_limit_are_counted() {
        let name = |number| format!("member-{number:04}");
        let nodes = (0..MEMBERS_MAX + 3).map(|number| test_node(&name(number), 1, State::Active));
        let view = build_view(&nodes.collect::<Vec<_>>(), &[]);
        assert_eq!((view.members().count(), view.left_out()), (MEMBERS_MAX, 3));
        assert!(view.member(&name(MEMBERS_MAX)).is_none());
    }

    #[test]
    fn member_is_missing_until_it_returns_or_leaves() {
        let me = test_node("a", 1, State::Active);
        let mut missed = MissingMembers::new();
        let mut missing = |alive: &[Node], silent: &[Node]| {
            let alive: Vec<Node> = alive.iter().chain([&me]).cloned().collect();
            let view = seen_by(&me.0, &alive, silent, &mut missed);
            view.missing().join(" ")
        };
        let dead = ["b", "c"].map(|name| test_node(name, 1, State::Active));
        assert_eq!(missing(&[], &dead), "b c");
        assert_eq!(missing(&[], &[]), "b c", "chitchat has removed them");
        assert_eq!(missing(&[test_node("b", 2, State::Active)], &[]), "c");
        // It crashed once, and left after its next start.
        let [_, died] = dead;
        assert_eq!(missing(&[], &[test_node("c", 2, State::Leaving), died]), "");
    }

    #[test]
    fn differing_configurations_are_reported() {
        let mut other = test_node("b", 1, State::Active);
        other.1.set(CONFIGURATION, "another");
        let view = build_view(&[test_node("a", 1, State::Active), other], &[]);
        assert_eq!(view.disagreeing_configurations(), ["another", "same"]);
    }

    #[test]
    fn zones_apply_only_while_every_member_has_one() {
        let zones_with = |state, values: &[(&str, &str)]| {
            let mut first = test_node("a", 1, State::Active);
            first.1.set(member::ZONE, "east");
            let mut second = test_node("b", 1, state);
            for (key, value) in values {
                second.1.set(*key, *value);
            }
            build_view(&[first, second], &[]).layout(&[]).zones().len()
        };
        assert_eq!(zones_with(State::Active, &[(member::ZONE, "west")]), 2);
        assert_eq!(zones_with(State::Active, &[(member::ZONE, "")]), 0);
        for state in [State::Joining, State::Active, State::Leaving] {
            assert_eq!(zones_with(state, &[(VERSION, "1")]), 0);
        }
        assert_eq!(
            zones_with(State::Joining, &[]),
            1,
            "its values are in transit"
        );
    }
}

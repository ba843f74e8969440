//! Forty services with tiny shares, which send each batch to the next of five nodes.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    assert_near,
    cluster::{BUDGET, SimulatedCluster, SimulatedSender, name},
    measure, sender,
};

const OBJECTS: [&str; 10] = [
    "order", "cart", "invoice", "session", "coupon", "parcel", "refund", "review", "address",
    "wallet",
];
const VERBS: [&str; 5] = ["load", "store", "verify", "renew", "delete"];

/// One of 200 kinds of lines: four outcomes for each verb and object.
fn render<const IS_JSON: bool>(kind: u64, index: u64) -> String {
    let (verb, object) = (VERBS[kind as usize / 40], OBJECTS[kind as usize / 4 % 10]);
    let (user, number) = (name(pick(index, 1, 4096)), pick(index, 2, 5000));
    let (level, message) = match kind % 4 {
        0 => (
            "ERROR",
            format!("could not {verb} the {object} of {user}, retrying in {number} ms"),
        ),
        1 => ("INFO", format!("{user} asked to {verb} {object} {number}")),
        2 => (
            "WARN",
            format!("slow attempt to {verb} a {object} for user {user} took {number} ms"),
        ),
        _ => (
            "ERROR",
            format!("{object} {number} is corrupt: refusing to {verb} it"),
        ),
    };
    if IS_JSON {
        let fields = format!(r#""user": "{user}", "request": "r{index}z""#);
        format!(r#"{{"ts": 1800000000.123, "level": "{level}", "msg": "{message}", {fields}}}"#)
    } else {
        let source = format!("[http-exec-7] c.shop.{object}Service [r{index}z]");
        format!("2027-01-15 08:00:00 {level} {source} - {message}")
    }
}

fn pick(index: u64, seed: u64, choices: u64) -> u64 {
    xxh3_64_with_seed(&index.to_le_bytes(), seed) % choices
}

fn ordinary<const IS_JSON: bool>(index: u64) -> String {
    render::<IS_JSON>(pick(index, 3, 200), index)
}

/// Node 0 is down from second 90 to 95.
fn in_turn(first: usize) -> impl Fn(i64) -> (usize, i64) {
    move |second| {
        let node = (first + second as usize) % 5;
        let is_down = node == 0 && (90..95).contains(&second);
        (node + usize::from(is_down), second)
    }
}

/// The first sender has the rare errors of the noisy service. They reach each node just before the
/// flood, when the flood's previous batch is oldest.
fn spread_cluster<const IS_JSON: bool>() -> SimulatedCluster {
    let rare = |index| render::<IS_JSON>(pick(index, 4, 50) * 4 + 3, index);
    let noisy = [
        sender("checkout", 0.005, rare)
            .routed(in_turn(0))
            .with_phase_ticks(8),
        sender("checkout", 2.0, |index| render::<IS_JSON>(0, index))
            .routed(in_turn(0))
            .with_phase_ticks(5),
    ];
    let others = (0..39).map(|index| {
        let budgets = if index < 9 { 0.015 } else { 0.045 };
        let line = [ordinary::<false>, ordinary::<true>][index % 2];
        let sender = sender(&format!("app{index}"), budgets, line);
        sender
            .routed(in_turn(index))
            .with_phase_ticks(index as i64 * 7 % 10)
    });
    let senders = noisy.into_iter().chain(others);
    let mut cluster = SimulatedCluster::new(
        5,
        senders
            .map(|sender| sender.every(1).without_times())
            .collect(),
    );
    cluster.budget = 30_000.0;
    cluster
}

#[test]
fn first_lines_of_many_services_soon_fit_the_budget() {
    let mut cluster = spread_cluster::<false>();
    let budgets = cluster.budget / BUDGET;
    let kept = measure(&mut cluster, 11, 10) / budgets;
    assert!((0.5..1.0).contains(&kept), "{kept}");
}

#[test]
fn rare_errors_survive_a_flood_with_a_tiny_share_on_each_node() {
    for mut cluster in [spread_cluster::<false>(), spread_cluster::<true>()] {
        let budgets = cluster.budget / BUDGET;
        assert_near(measure(&mut cluster, 60, 30), budgets, 0.05);
        for _ in 0..5 {
            cluster.restart(0);
            cluster.run(1);
        }
        assert_near(measure(&mut cluster, 25, 30), budgets, 0.05);
        assert!(cluster.senders[0].is_untouched());
        assert!(
            cluster.senders[2..11]
                .iter()
                .all(SimulatedSender::is_untouched)
        );
    }
}

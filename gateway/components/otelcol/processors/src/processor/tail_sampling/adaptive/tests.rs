//! Tests of budgets and recorded probabilities, with seeded traffic in simulated time.

use std::collections::{BTreeSet, VecDeque};

use protos::otlp::trace::v1::Span;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use support::testing::decode;

use super::{
    super::Arguments,
    SamplingKey,
    simulation::{Simulation, assert_each_minute},
};

/// Formats a policy or sub-policy.
fn block(parent: &str, kind: &str, arguments: &str) -> String {
    format!(
        "{parent} {{\nname = \"{parent}-{kind}\"\ntype = \"{kind}\"\n{kind} {{\n{arguments}\n}}\n}}\n"
    )
}

fn adaptive(parent: &str, budget: u32) -> String {
    block(parent, "adaptive", &format!("spans_per_second = {budget}"))
}

fn errors(parent: &str) -> String {
    block(parent, "status_code", "status_codes = [\"ERROR\"]")
}

fn quarter(parent: &str) -> String {
    block(parent, "probabilistic", "sampling_percentage = 25")
}

fn new_key(hash: u64) -> SamplingKey {
    SamplingKey {
        hash,
        service: 1 << 60,
        label: "".into(),
        threshold: None,
    }
}

/// Sends about `200 * factor` traces with 50 keys of skewed frequency.
fn send_skewed(simulation: &mut Simulation, factor: f64) {
    let spans = (1..=50)
        .flat_map(|rank| {
            simulation.new_traces(&format!("key-{rank}."), factor * 45.0 / f64::from(rank))
        })
        .collect();
    simulation.send(spans);
}

/// Keeps half of the traces, as a consistent sampler in an SDK does.
fn head_sample(mut spans: Vec<Span>) -> Vec<Span> {
    spans.retain(|span| span.trace_id[9] >= 0x80);
    for span in &mut spans {
        span.trace_state = "ot=th:8".to_owned();
    }
    spans
}

#[test]
fn budget_and_weights_hold_through_a_burst_scaling_and_a_restart() {
    let mut simulation = Simulation::new(&adaptive("policy", 100));
    for second in 0..240 {
        match second {
            0 => simulation.resize(3),
            130 => simulation.resize(5),
            160 => simulation.resize(2),
            190 => simulation.restart(),
            _ => {}
        }
        send_skewed(
            &mut simulation,
            if (60..90).contains(&second) {
                10.0
            } else {
                1.0
            },
        );
        simulation.tick();
    }

    simulation.assert_budget("", 0..240, 100.0);
    for prefix in ["", "key-1.", "key-7.", "key-50."] {
        simulation.assert_weighted_count(prefix, simulation.results_of(prefix).count());
    }
}

#[test]
fn rare_keys_are_kept_when_another_reaches_fifty_times_the_budget() {
    let mut simulation = Simulation::new(&adaptive("policy", 30));
    simulation.resize(3);
    for second in 0..90 {
        simulation.send_traces(
            "busy",
            if (30..60).contains(&second) {
                1500.0
            } else {
                150.0
            },
        );
        // The level is 18.
        simulation.send_traces("half-level", 9.0);
        simulation.send_traces(&format!("rare-{}", second % 10), 3.0);
        simulation.tick();
    }

    simulation.assert_budget("", 0..90, 30.0);
    assert!(simulation.sampled_fraction("half-level") >= 0.99);
    assert!(simulation.sampled_fraction("rare") >= 0.99);
}

#[test]
fn rare_keys_are_kept_although_a_node_sees_few_of_their_traces() {
    let mut simulation = Simulation::new(&adaptive("policy", 2000));
    let controller = &mut simulation.sampler().controllers[0];
    let mut random = SmallRng::seed_from_u64(1);
    // Ten spans, on one of five nodes.
    let trace_spans = 50.0;

    let mut rare_probabilities = Vec::new();
    for _ in 0..300 {
        let mut ranks = Vec::new();
        for rank in 1..=200 {
            let traces_per_second = 15_000.0 / (rank * rank) as f64 / trace_spans;
            let mut time = 0.0;
            loop {
                time -= random.random::<f64>().ln() / traces_per_second;
                if time > 1.0 {
                    break;
                }
                ranks.push(controller.count_trace(&new_key(rank), trace_spans));
            }
        }
        controller.finish_step(1.0, 2000);

        for rank in ranks {
            let probability = controller.probability(rank);
            controller.spend(probability * trace_spans);
            // The level is 72, and rank 21 has 34 spans per second.
            if rank >= 21 {
                rare_probabilities.push(probability);
            }
        }
    }

    let mean_probability = rare_probabilities.iter().sum::<f64>() / rare_probabilities.len() as f64;
    assert!(mean_probability >= 0.99, "{mean_probability}");
}

#[test]
fn budget_holds_when_many_small_keys_appear_at_once() {
    let mut simulation = Simulation::new(&adaptive("policy", 50));
    for second in 0..80 {
        simulation.send_traces("old", 60.0);
        if second >= 60 {
            for index in 0..100 {
                simulation.send_traces(&format!("new-{index}"), 5.0);
            }
        }
        simulation.tick();
    }
    simulation.assert_budget("", 0..80, 50.0);
}

#[test]
fn periodic_batches_are_not_bursts() {
    for (period, steady_rate) in [(5, 0.0), (5, 2.0), (10, 0.0)] {
        let mut simulation = Simulation::new(&adaptive("policy", 50));
        for second in 0..120 {
            if second % period == 0 {
                send_skewed(&mut simulation, f64::from(period) / 2.0);
            }
            simulation.send_traces("steady", steady_rate);
            simulation.tick();
        }
        simulation.assert_budget("", 15..120, 50.0);
    }
}

#[test]
fn tenant_within_its_budget_keeps_everything_from_the_first_batch() {
    let mut simulation = Simulation::new(&adaptive("policy", 50));
    for second in 0..60 {
        simulation.send_traces("batched", if second % 5 == 0 { 200.0 } else { 0.0 });
        simulation.send_traces("steady", 2.0);
        simulation.tick();
    }
    assert_eq!(simulation.sampled_fraction(""), 1.0);
}

#[test]
fn replayed_backlog_gets_the_same_decisions_as_live_traffic() {
    let [live, replayed] = [true, false].map(|is_live| {
        let mut simulation = Simulation::new(&adaptive("policy", 50));
        for _ in 0..30 {
            send_skewed(&mut simulation, 1.0);
            if is_live {
                simulation.tick();
            } else {
                simulation.second += 1;
            }
        }
        simulation.tick();
        simulation
            .results
            .into_iter()
            .map(|span| span.trace_state)
            .collect::<Vec<_>>()
    });
    assert!(live == replayed);
}

#[test]
fn adopted_traces_do_not_use_the_live_budget() {
    let mut simulation = Simulation::new(&adaptive("policy", 50));
    for second in 100..170 {
        if second == 130 {
            simulation.second = 0;
            simulation.send_traces("adopted", 5000.0);
        }
        simulation.second = second;
        simulation.send_traces("live", 100.0);
        simulation.tick();
    }

    simulation.assert_budget("live", 100..170, 50.0);
    simulation.assert_weighted_count("adopted", 5000);
}

#[test]
fn recovered_traces_that_newer_ones_overtook_are_not_a_burst() {
    for (rate, expected) in [(40.0, 1.0..=1.0), (200.0, 0.22..=0.28)] {
        let mut simulation = Simulation::new(&adaptive("policy", 50));
        for second in (0..30).chain([40]) {
            simulation.second = second;
            simulation.send_traces("key", rate);
            simulation.tick();
        }

        simulation.results.clear();
        for second in 30..40 {
            simulation.second = second;
            simulation.send_traces("key", rate);
        }
        simulation.second = 41;
        simulation.tick();

        let fraction = simulation.sampled_fraction("key");
        assert!(expected.contains(&fraction), "{fraction}");
    }
}

#[test]
fn budget_holds_after_the_clock_is_set_back() {
    let mut simulation = Simulation::new(&adaptive("policy", 50));
    simulation.second = 3600;
    simulation.send_traces("before", 10.0);
    simulation.tick();

    simulation.second = 0;
    for _ in 0..60 {
        simulation.send_traces("after", 200.0);
        simulation.tick();
    }
    simulation.assert_budget("after", 0..60, 50.0);
}

#[test]
fn late_spans_count_and_get_the_threshold_of_their_trace() {
    let mut simulation = Simulation::new(&adaptive("policy", 60));
    let mut late = VecDeque::from(vec![Vec::new(); 3]);
    for _ in 0..90 {
        let mut spans = simulation.new_traces("root", 100.0);
        simulation.send(spans.clone());
        spans
            .iter_mut()
            .for_each(|span| span.name = "late".to_owned());
        late.push_back(spans);
        simulation.send(late.pop_front().unwrap());
        simulation.tick();
    }

    simulation.assert_budget("", 0..90, 60.0);
    for (root, late) in simulation
        .results_of("root")
        .zip(simulation.results_of("late"))
    {
        assert_eq!(root.trace_state, late.trace_state);
    }
}

#[test]
fn errors_are_outside_the_budget_and_weights_include_head_sampling() {
    let mut simulation = Simulation::new(&format!(
        "sample_on_first_match = true\n{}{}",
        adaptive("policy", 40),
        errors("policy")
    ));
    for _ in 0..60 {
        for (name, count) in [("ok", 400.0), ("error", 100.0)] {
            let spans = simulation.new_traces(name, count);
            simulation.send(head_sample(spans));
        }
        simulation.tick();
    }

    simulation.assert_budget("ok", 0..60, 40.0);
    simulation.assert_weighted_count("ok", 24_000);
    assert!(
        simulation
            .results_of("error")
            .all(|span| span.weight() == 2.0)
    );
}

#[test]
fn policy_inside_and_has_its_own_budget() {
    let operands = adaptive("and_sub_policy", 60) + &errors("and_sub_policy");
    let mut simulation =
        Simulation::new(&(block("policy", "and", &operands) + &adaptive("policy", 60)));
    for _ in 0..60 {
        simulation.send_traces("ok", 100.0);
        simulation.send_traces("error", 100.0);
        simulation.tick();
    }

    simulation.assert_budget("error", 0..60, 60.0);
    simulation.assert_budget("ok", 0..60, 30.0);
    simulation.assert_weighted_count("error", 6000);
}

#[test]
fn million_keys_stay_within_max_keys_and_the_budget() {
    let mut simulation = Simulation::new(&adaptive("policy", 500));
    let controller = &mut simulation.sampler().controllers[0];
    let mut random = SmallRng::seed_from_u64(1);

    let mut sampled = Vec::new();
    for second in 0..250 {
        let rare = controller.count_trace(&new_key(u64::MAX), 5.0);
        let mut hashes = vec![rare];
        hashes.extend(
            (0..4000).map(|index| controller.count_trace(&new_key(second * 4000 + index), 5.0)),
        );
        controller.finish_step(1.0, 500);

        hashes.retain(|hash| random.random_bool(controller.probability(*hash)));
        let spans = 5.0 * hashes.len() as f64;
        controller.spend(spans);
        sampled.push(spans);

        assert!(controller.snapshot().keys.len() <= 2001);
        assert!(second < 60 || hashes.contains(&rare));
    }
    assert_each_minute(&sampled, 500.0);
}

#[test]
fn key_comes_from_the_root_or_else_the_earliest_span_and_expires() {
    let keys = "spans_per_second = 100\nkeys = [`name`, `span.kind`, `ParseJSON(name)`]";
    let mut simulation = Simulation::new(&block("policy", "adaptive", keys));
    let new_span = |trace, name: &str, start| Span {
        trace_id: vec![trace; 16],
        parent_span_id: if name == "root" {
            Vec::new()
        } else {
            vec![1; 8]
        },
        name: name.to_owned(),
        start_time_unix_nano: start,
        ..Span::default()
    };
    let list_labels = |simulation: &mut Simulation| -> Vec<String> {
        simulation.sampler().controllers[0]
            .key_rates()
            .iter()
            .map(|(label, ..)| (*label).to_owned())
            .collect()
    };

    simulation.send(vec![
        new_span(1, "child", 2),
        new_span(2, "later", 5),
        new_span(2, "earliest", 4),
    ]);
    simulation.send(vec![
        new_span(1, "root", 3),
        new_span(1, "child", 1),
        new_span(2, "later", 6),
    ]);
    simulation.tick();
    assert_eq!(
        list_labels(&mut simulation),
        ["shop, root, 0, ", "shop, earliest, 0, "]
    );

    for _ in 0..130 {
        simulation.send_traces(&"€".repeat(1000), 1.0);
        simulation.tick();
    }
    assert_eq!(
        list_labels(&mut simulation),
        [format!("shop, {}, , ", "€".repeat(40))]
    );
}

#[test]
fn recorded_threshold_is_the_lowest_known_one() {
    let bucket = |parent| block(parent, "rate_limiting", "spans_per_second = 1000");
    for (records, policies, expected) in [
        (false, quarter("policy"), &["ot=th:8"][..]),
        (true, quarter("policy"), &["ot=th:c"]),
        (true, quarter("policy") + &errors("policy"), &["ot=th:8"]),
        (true, bucket("policy"), &[""]),
        (
            true,
            bucket("policy") + &quarter("policy"),
            &["", "ot=th:c"],
        ),
        (
            true,
            block(
                "policy",
                "and",
                &(errors("and_sub_policy") + &quarter("and_sub_policy")),
            ),
            &["ot=th:c"],
        ),
        (
            true,
            block(
                "policy",
                "and",
                &(quarter("and_sub_policy") + &bucket("and_sub_policy")),
            ),
            &[""],
        ),
        (
            true,
            block("policy", "not", &quarter("not_sub_policy")),
            &[""],
        ),
        (
            true,
            block("policy", "drop", &quarter("drop_sub_policy")) + &quarter("policy"),
            &[""],
        ),
    ] {
        let mut simulation =
            Simulation::new(&format!("record_probability = {records}\n{policies}"));
        let spans = simulation.new_traces("error", 200.0);
        simulation.send(head_sample(spans));
        simulation.tick();

        let states: BTreeSet<_> = simulation
            .results
            .iter()
            .filter_map(|span| span.trace_state.as_deref())
            .collect();
        assert_eq!(Vec::from_iter(states), expected, "{policies}");
    }
}

#[test]
fn weights_hold_after_a_head_sampler_that_keeps_low_trace_ids() {
    let mut simulation = Simulation::new(&adaptive("policy", 100));
    for _ in 0..60 {
        let mut spans = simulation.new_traces("key", 300.0);
        for span in &mut spans {
            span.trace_id[8..10].fill(0);
            span.trace_state.clear();
        }
        simulation.send(spans);
        simulation.tick();
    }

    simulation.assert_budget("", 0..60, 100.0);
    simulation.assert_weighted_count("", 18_000);
    for state in simulation
        .results
        .iter()
        .filter_map(|span| span.trace_state.as_deref())
    {
        let (randomness, threshold) = state
            .strip_prefix("ot=rv:")
            .unwrap()
            .split_once(";th:")
            .unwrap();
        assert!(randomness >= threshold, "{state}");
    }
}

#[test]
fn explicit_randomness_replaces_the_trace_id() {
    let mut simulation =
        Simulation::new(&format!("record_probability = true\n{}", quarter("policy")));
    for (randomness, expected) in [("bfffffffffffff", 0.0), ("c0000000000000", 1.0)] {
        let mut spans = simulation.new_traces(randomness, 50.0);
        spans
            .iter_mut()
            .for_each(|span| span.trace_state = format!("ot=rv:{randomness}"));
        simulation.send(spans);
        simulation.tick();
        assert_eq!(simulation.sampled_fraction(randomness), expected);
    }
}

#[test]
fn invalid_adaptive_policies_are_refused() {
    let inverted = adaptive("not_sub_policy", 1);
    let composite = "max_total_spans_per_second = 1\npolicy_order = []\n".to_owned()
        + &block(
            "composite_sub_policy",
            "and",
            &adaptive("and_sub_policy", 1),
        );

    for (blocks, expected) in [
        (adaptive("policy", 0), "greater than 0"),
        (
            block("policy", "adaptive", "spans_per_second = 1\nmax_keys = 0"),
            "greater than 0",
        ),
        (
            block("policy", "adaptive", "spans_per_second = 1\nkeys = [`nme`]"),
            "did you mean name",
        ),
        (
            adaptive("policy", 1) + "record_probability = false",
            "cannot be false",
        ),
        (block("policy", "not", &inverted), "inside a \"not\""),
        (
            block("policy", "and", &block("and_sub_policy", "not", &inverted)),
            "inside a \"not\"",
        ),
        (
            block("policy", "drop", &adaptive("drop_sub_policy", 1)),
            "inside a \"drop\"",
        ),
        (
            block("policy", "composite", &composite),
            "inside a \"composite\"",
        ),
        (
            block("policy", "and", &adaptive("and_sub_policy", 1).repeat(2)),
            "duplicate adaptive",
        ),
    ] {
        let error = decode::<Arguments>(&format!("{blocks}\noutput {{ }}"))
            .and_then(|arguments| arguments.policies().map_err(|error| error.to_string()))
            .unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn remainder_is_sampled_by_conditions_but_not_by_the_budget() {
    let mut simulation = Simulation::new(&(adaptive("policy", 10) + &errors("policy")));
    let roots = simulation.new_traces("root", 400.0);
    simulation.send(roots.clone());
    simulation.tick();

    let mut remainders = simulation.new_traces("error", 200.0);
    remainders.extend(simulation.new_traces("child", 200.0));
    for (span, root) in remainders.iter_mut().zip(roots) {
        span.trace_id = root.trace_id;
    }
    simulation.second = 0;
    simulation.send(remainders);
    simulation.second = 1;
    simulation.tick();

    assert_eq!(simulation.sampled_fraction("error"), 1.0);
    for (root, child) in simulation
        .results_of("root")
        .skip(200)
        .zip(simulation.results_of("child"))
    {
        assert_eq!(root.trace_state, child.trace_state);
    }
}

#[test]
fn service_with_ids_in_its_span_names_does_not_starve_another() {
    for (keys, flood_start, shop_start) in [
        ("", 0, 0),
        ("", 30, 0),
        ("", 0, 30),
        ("keys = [`name`]", 0, 0),
    ] {
        let arguments = format!("spans_per_second = 50\n{keys}");
        let mut simulation = Simulation::new(&block("policy", "adaptive", &arguments));
        let start: usize = flood_start + shop_start;
        for second in 0..start + 60 {
            if second == start {
                simulation.results.clear();
            } else if second == start + 40 {
                simulation.restart();
            }
            if second >= flood_start {
                simulation.service = "flood";
                let spans = (0..100)
                    .flat_map(|index| simulation.new_traces(&format!("id-{second}-{index}"), 1.0))
                    .collect();
                simulation.send(spans);
            }
            if second >= shop_start {
                simulation.service = "shop";
                simulation.send_traces("main", 48.0);
                simulation.send_traces("rare", 1.0);
            }
            simulation.tick();
        }

        // Half of the budget is half of the traces of `main`.
        let kept = ["main", "rare", "id"].map(|prefix| simulation.sampled_fraction(prefix));
        assert!(
            kept[0] >= 0.45 && kept[1] == 1.0 && kept[2] >= 0.05,
            "{keys} {flood_start} {shop_start}: {kept:?}"
        );
        simulation.assert_budget("", start..start + 60, 50.0);
        simulation.assert_weighted_count("main", 48 * 60);
    }
}

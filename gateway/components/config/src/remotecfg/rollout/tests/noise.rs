//! The rates of false rejections and of missed faults under random traffic.

use std::f64::consts::TAU;

use rand::{Rng, SeedableRng, rngs::StdRng};

use super::*;

/// From 0.03 to 100 items a second on average. About every two minutes, the rate changes to between
/// a third of that and three times as much, or to a burst or a silence. Up to 1% are rejected.
fn noisy_traffic(seed: u64) -> impl FnMut() -> (u64, u64) + Send {
    let mut rng = StdRng::seed_from_u64(seed);
    let mean = 10_f64.powf(rng.random_range(-1.5..2.0));
    let rejected_share: f64 = rng.random_range(0.0..0.01);
    let mut factor = 1.0;
    move || {
        if rng.random_ratio(1, 120) {
            factor = match rng.random_range(0..20) {
                0 => 0.0,
                1 => 10.0,
                _ => 3_f64.powf(rng.random_range(-1.0..1.0)),
            };
        }
        let items = (mean * factor + rng.random::<f64>()).floor();
        (
            items as u64,
            (items * rejected_share + rng.random::<f64>()) as u64,
        )
    }
}

#[tokio::test(start_paused = true)]
async fn at_most_one_percent_of_good_changes_are_rejected() {
    let mut rejected = Vec::new();
    for seed in 0..1000 {
        let mut edge = SimulatedEdge::start(noisy_traffic(seed)).await;
        if edge.apply("better").await != Verified {
            rejected.push(edge.status.borrow().reason.clone());
        }
    }
    println!("{} of 1000 good changes were rejected", rejected.len());
    assert!(rejected.len() <= 10, "{rejected:#?}");
}

#[tokio::test(start_paused = true)]
async fn noise_does_not_hide_bad_changes() {
    for seed in 0..50 {
        for fault in ["filter", "endpoint"] {
            let mut noise = noisy_traffic(seed);
            let mut edge = SimulatedEdge::start(move || (noise().0 + 1, 0)).await;
            assert_eq!(edge.apply(fault).await, Failed, "{fault} {seed}");
        }
    }
}

/// One of five kinds of source, with 0.1 to 300 items a second. This model checks the rules. Tune
/// them only on [`noisy_traffic`], or its result is no longer an independent estimate.
fn held_out_traffic(seed: u64) -> Traffic {
    let mut rng = StdRng::seed_from_u64(seed);
    let kind = rng.random_range(0..5);
    let mean = 10_f64.powf(rng.random_range(-1.0..2.5));
    let cycle = f64::from(rng.random_range(2..60_u32) * 60);
    let mut time = f64::from(rng.random_range(0..3600_u32));
    let (mut level, mut is_on, mut next_switch) = (0.0_f64, rng.random_bool(0.5), 0.0);
    Box::new(move || {
        time += 1.0;
        let factor = match kind {
            // A scrape each minute, of which 2% fail.
            0 => 60.0 * f64::from(time % 60.0 == 0.0 && rng.random_bool(0.98)),
            // Log-normal drift, with a standard deviation of 1 and a memory of ten minutes.
            1 => {
                level += rng.random_range(-0.1..0.1_f64) - level / 600.0;
                level.exp()
            }
            // Sessions and pauses of at least 30 seconds, with Pareto-distributed lengths.
            2 => {
                if time >= next_switch {
                    is_on = !is_on;
                    next_switch = time + 30.0 / (1.0 - rng.random::<f64>()).powf(1.0 / 1.2);
                }
                2.0 * f64::from(is_on)
            }
            // A periodic job of one minute, with a trickle between its runs.
            3 => 0.05 + cycle / 60.0 * f64::from(time % cycle < 60.0),
            // A wave of 4 to 120 minutes.
            _ => 1.0 + 0.9 * (TAU * time / (2.0 * cycle)).sin(),
        };
        let items = (mean * factor + rng.random::<f64>()).floor();
        (items as u64, (items * 0.001 + rng.random::<f64>()) as u64)
    })
}

/// About every 20 minutes, one of ten sources has a problem that lasts three minutes on average.
async fn inject_problems(model: Arc<Mutex<EdgeModel>>, seed: u64) {
    use ProblemKind::{BadInput, NoMatch, TargetDown, TargetFailed};

    let mut rng = StdRng::seed_from_u64(!seed);
    loop {
        sleep(Duration::from_secs(30)).await;
        let mut model = model.lock();
        model.faults.retain(|_| rng.random_ratio(5, 6));
        if rng.random_ratio(1, 40) {
            let kind = [BadInput, NoMatch, TargetDown, TargetFailed][rng.random_range(0..4_usize)];
            model.faults.push((rng.random_range(0..10), kind));
        }
    }
}

async fn check_false_rejections(traffic: fn(u64) -> Traffic) {
    let (mut rejected, mut repeated) = (Vec::new(), 0);
    for seed in 0..1000 {
        let sources = (0..10).map(|index| traffic(seed * 10 + index)).collect();
        let mut edge = SimulatedEdge::with_sources("good", sources).await;
        let _problems =
            AbortOnDropHandle::new(tokio::spawn(inject_problems(edge.model.clone(), seed)));
        sleep(Duration::from_secs(seed % 300)).await;
        if edge.apply("better").await != Verified {
            rejected.push(edge.reason());
        } else if edge.loads().len() > 2 {
            repeated += 1;
        }
    }
    println!(
        "of 1000 good changes, {} were rejected and {repeated} passed a later trial",
        rejected.len()
    );
    assert!(rejected.len() <= 10, "{rejected:#?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn ten_noisy_sources_cause_at_most_one_percent_of_false_rejections() {
    check_false_rejections(|seed| Box::new(noisy_traffic(seed))).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn ten_held_out_sources_cause_at_most_one_percent_of_false_rejections() {
    check_false_rejections(held_out_traffic).await;
}

#[tokio::test(start_paused = true)]
async fn nine_noisy_sources_do_not_hide_a_dead_one() {
    for seed in 0..30 {
        let mut noise = noisy_traffic(seed * 10);
        let mut sources: Vec<Traffic> = vec![Box::new(move || (noise().0 + 1, 0))];
        for index in 1..10 {
            sources.push(Box::new(noisy_traffic(seed * 10 + index)));
        }
        let mut edge = SimulatedEdge::with_sources("good", sources).await;
        assert_eq!(edge.apply("port").await, Failed, "{seed}");
    }
}

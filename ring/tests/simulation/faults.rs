//! Network faults.

use std::{net::SocketAddr, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use crate::{
    network::SimulatedNetwork,
    nodes::{CONVERGE_WITHIN, SimulatedNodes, address, join},
    size_from_env,
};

const FAULTS_PER_SEED: u16 = 3;

#[tokio::test(start_paused = true)]
async fn members_converge_after_random_faults() {
    let mut slowest = Duration::ZERO;
    for seed in 0..size_from_env("RING_SEEDS", 8) {
        println!("seed {seed}");
        slowest = slowest.max(run_faults(seed).await);
    }
    println!("slowest convergence: {slowest:?}");
}

async fn run_faults(seed: u64) -> Duration {
    let mut random = StdRng::seed_from_u64(seed);
    let network = SimulatedNetwork::new(seed);
    let size = random.random_range(3..8);
    let mut nodes = SimulatedNodes::start(&network, size).await;
    let mut slowest = nodes.converge("the start").await;

    for fault in 1..=FAULTS_PER_SEED {
        let kind = random.random_range(0..6);
        let addresses = nodes.addresses();
        let (one, other) = addresses.split_at(random.random_range(1..addresses.len()));
        let victim = random.random_range(0..size);
        let lost = network.with(|links| links.lost_messages);

        let event = match kind {
            0 => {
                network.block(one, other);
                network.block(other, one);
                "a partition"
            }
            1 => {
                network.block(one, other);
                "a one-way partition"
            }
            2 => {
                network.with(|links| links.loss = 0.3);
                "packet loss"
            }
            3 => {
                network.with(|links| {
                    links.loss = 0.1;
                    links.duplication = 0.3;
                    links.delay_max = Duration::from_millis(900);
                });
                "delayed, duplicated and reordered messages"
            }
            4 => {
                let address = nodes.kill(victim);
                slowest = slowest.max(nodes.converge("a kill").await);
                nodes.add(victim, address).await;
                "a restart"
            }
            _ => {
                nodes.kill(victim);
                nodes.add(victim, address(100 * fault + victim)).await;
                "a restart at another address"
            }
        };

        if kind < 4 {
            sleep(Duration::from_millis(random.random_range(3_000..20_000))).await;
            let is_effective = network.with(|links| links.lost_messages) > lost;
            assert!(is_effective, "{event} lost no message");
            network.heal();
        }
        slowest = slowest.max(nodes.converge(event).await);
    }
    slowest
}

/// The partition outlasts chitchat's memory of dead members, so only the seeds can heal it.
#[tokio::test(start_paused = true)]
async fn minority_is_detected_and_a_long_partition_heals() {
    let network = SimulatedNetwork::new(1);
    let nodes = SimulatedNodes::start(&network, 5).await;
    nodes.converge("the start").await;
    let addresses: Vec<SocketAddr> = nodes.addresses();
    let (few, many) = addresses.split_at(2);
    network.block(few, many);
    network.block(many, few);
    for duration in [CONVERGE_WITHIN, Duration::from_secs(130)] {
        sleep(duration).await;
        let missing: Vec<usize> = nodes.views().map(|view| view.missing().len()).collect();
        assert_eq!(missing, [3, 3, 2, 2, 2]);
    }
    assert_eq!(nodes.cluster(0).health().digest_entries, 2);
    network.heal();
    nodes.converge("the partition").await;
    assert!(nodes.views().all(|view| view.missing().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn short_outage_removes_no_member() {
    let network = SimulatedNetwork::new(1);
    let nodes = SimulatedNodes::start(&network, 5).await;
    nodes.converge("the start").await;
    nodes.assert_stable(CONVERGE_WITHIN).await;
    network.with(|links| links.loss = 1.0);
    nodes.assert_stable(Duration::from_secs(3)).await;
    network.heal();
    nodes.assert_stable(CONVERGE_WITHIN).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_process_does_not_consider_its_peers_dead() {
    let nodes = SimulatedNodes::start(&SimulatedNetwork::new(1), 5).await;
    nodes.converge("the start").await;
    // No task runs while the clock jumps.
    tokio::time::advance(Duration::from_secs(30)).await;
    nodes.assert_stable(CONVERGE_WITHIN).await;
}

/// DNS may return no address at first, or one on which nothing listens.
#[tokio::test(start_paused = true)]
async fn isolated_member_joins_through_a_later_address() {
    let network = SimulatedNetwork::new(1);
    let mut nodes = SimulatedNodes::start(&network, 2).await;
    nodes.converge("the start").await;
    for (number, seeds) in [(2, vec![]), (3, vec![address(500)])] {
        let cluster = join(&network, number, address(number), seeds).await;
        assert_eq!(cluster.views().borrow().members().count(), 1);
        cluster.greet(address(501));
        cluster.greet(address(1));
        nodes.members.insert(number, (address(number), cluster));
    }
    nodes.converge("the handshake").await;
}

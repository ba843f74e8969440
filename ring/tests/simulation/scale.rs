//! Clusters whose gossip messages need several datagrams.
//!
//! `RING_MEMBERS=300 cargo test --release -p ring --test simulation scale -- --nocapture` runs the
//! largest supported size and prints the convergence times.

use std::time::Duration;

use crate::{
    network::SimulatedNetwork,
    nodes::{SimulatedNodes, address},
    size_from_env,
};

#[tokio::test(start_paused = true)]
async fn large_cluster_converges_with_one_percent_loss() {
    const IDLE_SECONDS: u8 = 4;
    let size = size_from_env("RING_MEMBERS", 30_u16);
    let network = SimulatedNetwork::new(1);
    network.with(|links| links.loss = 0.01);
    let mut nodes = SimulatedNodes::start(&network, size).await;
    let start = nodes.converge("the start").await;
    network.with(|links| links.sent_bytes = 0);
    let idle = Duration::from_secs(IDLE_SECONDS.into());
    nodes.assert_stable(idle).await;
    let sent = network.with(|links| links.sent_bytes);
    let rate = sent / usize::from(size) / usize::from(IDLE_SECONDS);
    nodes.kill(size - 1);
    let failure = nodes.converge("a kill").await;
    nodes.add(size, address(size)).await;
    let join = nodes.converge("a join").await;
    println!(
        "{size} members: start {start:?}, failure {failure:?}, join {join:?}, {rate} B/s each"
    );
}

#[tokio::test(start_paused = true)]
async fn large_cluster_converges_after_a_rolling_restart() {
    let size = size_from_env("RING_MEMBERS", 30_u16);
    let network = SimulatedNetwork::new(1);
    network.with(|links| links.loss = 0.01);
    let mut nodes = SimulatedNodes::start(&network, size).await;
    nodes.converge("the start").await;
    let numbers: Vec<u16> = (0..size).collect();
    for batch in numbers.chunks(numbers.len().div_ceil(3)) {
        for number in batch {
            nodes.kill(*number);
        }
        // Pods get a new address when they are replaced.
        nodes.add_all(batch, |number| address(1000 + number)).await;
        nodes.converge("a batch of restarts").await;
    }
    assert!(nodes.views().all(|view| view.conflicts().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn thirty_members_tolerate_losing_a_third_of_all_datagrams() {
    let network = SimulatedNetwork::new(1);
    let nodes = SimulatedNodes::start(&network, 30).await;
    nodes.converge("the start").await;
    nodes.assert_stable(Duration::from_secs(2)).await;
    network.with(|links| links.loss = 0.33);
    nodes.assert_stable(Duration::from_secs(12)).await;
}

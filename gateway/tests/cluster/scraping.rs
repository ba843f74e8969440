//! What happens to targets when nodes come and go.

use std::time::Duration;

use ring::{Ring, RingKey};
use tokio::time::sleep;

use crate::{
    nodes::{Cluster, Node, PATIENCE, until},
    targets::Targets,
};

const TARGETS: usize = 40;

fn configuration(targets: &Targets) -> String {
    asked_every("1s", targets)
}

fn asked_every(interval: &str, targets: &Targets) -> String {
    let list = targets.list();
    format!(
        "prometheus.scrape \"shared\" {{\n\ttargets = [\n{list}\t]\n\tforward_to = \
         [prometheus.echo.out.receiver]\n\tscrape_interval = \"{interval}\"\n\tscrape_timeout = \"1s\"\n\n\
         \tclustering {{\n\t\tenabled = true\n\t}}\n}}\n\nprometheus.echo \"out\" {{ }}\n"
    )
}

async fn shares(nodes: &[Node]) -> Vec<f64> {
    let mut shares = Vec::new();
    for node in nodes {
        shares.push(node.targets().await);
    }
    shares
}

/// Waits until these nodes have all targets among them, none twice, and each some.
async fn shared_out(nodes: &[Node]) {
    until("the nodes have all targets among them", async || {
        let shares = shares(nodes).await;
        shares.iter().sum::<f64>() == TARGETS as f64 && shares.iter().all(|share| *share > 0.0)
    })
    .await;
}

/// Looks for some intervals whether each target is asked once in each.
async fn each_is_asked_once(targets: &Targets) {
    const INTERVALS: u64 = 4;
    targets.take();
    sleep(Duration::from_secs(INTERVALS)).await;
    for (number, asked) in targets.take().into_iter().enumerate() {
        let expected = INTERVALS - 1..=INTERVALS + 1;
        assert!(
            expected.contains(&asked),
            "target {number} was asked {asked} times"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_shared_out_and_handed_over() {
    let targets = Targets::start(TARGETS).await;
    let cluster = Cluster::new(3, &configuration(&targets));
    let mut nodes = cluster.start(&[]).await;
    shared_out(&nodes).await;
    each_is_asked_once(&targets).await;

    let peers: serde_json::Value =
        serde_json::from_str(&nodes[0].get("/api/v0/web/peers").await).unwrap();
    let peers = peers.as_array().unwrap();
    assert_eq!(peers.len(), 3, "{peers:?}");
    assert!(peers.iter().all(|peer| peer["state"] == "participant"));
    assert_eq!(
        peers.iter().filter(|peer| peer["isSelf"] == true).count(),
        1
    );

    // One is killed: the two that are left have its targets, and know that it is missing.
    let mut killed = nodes.pop().unwrap();
    killed.process.kill().await.unwrap();
    shared_out(&nodes).await;
    each_is_asked_once(&targets).await;
    for node in &nodes {
        let standing = node.standing().await;
        assert_eq!(
            standing["missing"],
            serde_json::json!(["node-2"]),
            "{standing}"
        );
        assert_eq!(standing["minority"], false);
        assert_eq!(node.metric("corten_cluster_missing_peers").await, 1.0);
    }

    // One is told to end: it hands over, and says of no series that it has ended.
    let mut leaving = nodes.pop().unwrap();
    leaving.process.terminate(PATIENCE).await.unwrap();
    let said = leaving.said();
    assert!(said.contains("answered_total"), "{said}");
    assert!(!said.contains("NaN"), "{said}");
    shared_out(&nodes).await;
    each_is_asked_once(&targets).await;

    // It comes back, and another that was not there before.
    nodes.push(cluster.launch(1, "node-1", &[]));
    nodes.push(cluster.launch(2, "node-3", &[]));
    for node in &mut nodes {
        node.ready().await;
    }
    shared_out(&nodes).await;
    each_is_asked_once(&targets).await;
    // Longer than it may look wrong before it is said to be.
    sleep(Duration::from_secs(12)).await;
    for node in &nodes {
        let metrics = node.get("/metrics").await;
        for name in [
            "corten_cluster_targets_unowned",
            "corten_cluster_targets_multiply_owned",
        ] {
            assert!(
                metrics.contains(&format!("{name}{{")),
                "{name} is not shown"
            );
            assert_eq!(node.metric(name).await, 0.0, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_that_ends_while_its_target_moves_is_said_to_have_ended_once() {
    let targets = Targets::start(TARGETS).await;
    // Long enough that most series are gone before their old node asks again.
    let cluster = Cluster::new(2, &asked_every("5s", &targets));
    let mut nodes = cluster.start(&[]).await;
    shared_out(&nodes).await;
    until("each target was asked", async || {
        let lines = lines_of(&nodes, "passing", "");
        lines.iter().all(|lines| *lines > 0)
    })
    .await;
    let moving = nodes[1].targets().await;
    assert!(moving > 0.0);
    targets.end_passing();
    nodes[1].process.terminate(PATIENCE).await.unwrap();
    until("the end of each series is said", async || {
        let ends = lines_of(&nodes, "passing", " NaN ");
        ends.iter().all(|ends| *ends > 0)
    })
    .await;
    // Who would say it twice would do so at the next scrape.
    sleep(Duration::from_secs(6)).await;
    let said: Vec<String> = nodes.iter().map(Node::said).collect();
    let ends = lines_of(&nodes, "passing", " NaN ");
    assert_eq!(ends, [1; TARGETS], "{}", said.join("\n---\n"));
    assert_eq!(lines_of(&nodes, "answered_total", " NaN "), [0; TARGETS]);
}

/// For each target, how many lines all nodes have written of a series with these words.
fn lines_of(nodes: &[Node], name: &str, words: &str) -> Vec<usize> {
    let said: String = nodes.iter().map(Node::said).collect();
    let lines: Vec<&str> = said
        .lines()
        .filter(|line| line.starts_with(name) && line.contains(words))
        .collect();
    let of = |number: usize| {
        let label = format!("number=\"{number}\"");
        lines.iter().filter(|line| line.contains(&label)).count()
    };
    (0..TARGETS).map(of).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_cluster_waits_and_a_name_is_taken_once() {
    let targets = Targets::start(TARGETS).await;
    let cluster = Cluster::new(3, &configuration(&targets));
    let flags = ["--cluster.wait-for-size=2"];
    let mut nodes = vec![cluster.launch(0, "a", &flags)];
    nodes[0].ready().await;
    until("the cluster is seen to be too small", async || {
        nodes[0].said().contains("--cluster.wait-for-size")
            || nodes[0].standing().await["admitted"] == false
    })
    .await;
    targets.take();
    sleep(Duration::from_secs(3)).await;
    assert!(targets.take().iter().all(|asked| *asked == 0));
    assert_eq!(nodes[0].metric("cluster_ready_for_traffic").await, 0.0);
    assert_eq!(nodes[0].metric("cluster_minimum_size").await, 2.0);

    nodes.push(cluster.launch(1, "b", &flags));
    nodes[1].ready().await;
    shared_out(&nodes).await;

    let mut twin = cluster.launch(2, "b", &flags);
    until("the twin ends", async || {
        matches!(twin.process.exited(), Ok(Some(_)))
    })
    .await;
    let said = twin.said();
    assert!(said.contains("already has a member named \"b\""), "{said}");
    shared_out(&nodes).await;
}

/// Waits until these nodes among them have all targets as if the others did not exist.
async fn alone_with_all(nodes: &[&Node]) {
    until("a part of the cluster has all targets", async || {
        let mut sum = 0.0;
        for node in nodes {
            sum += node.targets().await;
        }
        sum == TARGETS as f64
    })
    .await;
}

/// Waits until everybody agrees after a cut.
async fn healed(nodes: &[Node]) {
    until("nobody misses anybody", async || {
        let mut is_whole = true;
        for node in nodes {
            let standing = node.standing().await;
            is_whole &= standing["missing"] == serde_json::json!([]);
            is_whole &= standing["minority"] == false;
        }
        is_whole
    })
    .await;
    shared_out(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_that_are_cut_off_go_on_and_agree_afterwards() {
    let targets = Targets::start(TARGETS).await;
    let mut cluster = Cluster::new(3, &configuration(&targets));
    let net = cluster.with_net().await;
    let nodes = cluster.start(&[]).await;
    shared_out(&nodes).await;

    // One against two: each part asks all targets, and the one knows that it is the smaller.
    net.cut(&[0], &[1, 2]);
    net.cut(&[1, 2], &[0]);
    alone_with_all(&[&nodes[0]]).await;
    alone_with_all(&[&nodes[1], &nodes[2]]).await;
    assert_eq!(nodes[0].metric("corten_cluster_no_quorum").await, 1.0);
    assert_eq!(nodes[1].metric("corten_cluster_no_quorum").await, 0.0);
    assert!(net.heal() > 0);
    healed(&nodes).await;
    each_is_asked_once(&targets).await;

    // One way: what one says is not heard, and nobody is left without an owner afterwards.
    net.cut(&[1], &[0, 2]);
    until("it is not heard any more", async || {
        nodes[0].standing().await["missing"] == serde_json::json!(["node-1"])
    })
    .await;
    assert!(net.heal() > 0);
    healed(&nodes).await;

    // Flapping, a second each.
    for _ in 0..4 {
        net.cut(&[2], &[0, 1]);
        net.cut(&[0, 1], &[2]);
        sleep(Duration::from_secs(1)).await;
        assert!(net.heal() > 0);
        sleep(Duration::from_secs(1)).await;
    }
    healed(&nodes).await;
    each_is_asked_once(&targets).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn profiles_are_asked_for_by_one_node() {
    let targets = Targets::start(TARGETS).await;
    let list = targets
        .list()
        .replace("__metrics_path__", "__profile_path__");
    let others = ["block", "goroutine", "mutex", "process_cpu"]
        .map(|kind| format!("\t\tprofile.{kind} {{\n\t\t\tenabled = false\n\t\t}}\n"))
        .concat();
    let configuration = format!(
        "pyroscope.scrape \"shared\" {{\n\ttargets = [\n{list}\t]\n\tforward_to = []\n\t\
         scrape_interval = \"1s\"\n\n\tprofiling_config {{\n{others}\t}}\n\n\tclustering {{\n\t\t\
         enabled = true\n\t}}\n}}\n"
    );
    let cluster = Cluster::new(3, &configuration);
    let nodes = cluster.start(&[]).await;
    until("the nodes have all targets among them", async || {
        let mut shares = Vec::new();
        for node in &nodes {
            shares.push(node.metric("pyroscope_scrape_targets").await);
        }
        shares.iter().sum::<f64>() == TARGETS as f64 && shares.iter().all(|share| *share > 0.0)
    })
    .await;
    each_is_asked_once(&targets).await;
}

/// The ring gives each node as many targets, and one of them all that are heavy.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_targets_move_to_nodes_that_do_less() {
    const HEAVY: usize = 6;
    let targets = Targets::start(TARGETS).await;
    let cluster = Cluster::new(3, &configuration(&targets));
    let ring = Ring::new((0..3).map(|number| format!("node-{number}")));
    let owner = |number: &usize| {
        let url = format!("http://{}/{number}", targets.address);
        ring.owner_index(RingKey::of(
            format!("prometheus.scrape.shared\n{url}").as_bytes(),
        ))
    };
    let mine = (0..TARGETS).filter(|number| owner(number) == Some(1));
    let heavy: Vec<usize> = mine.take(HEAVY).collect();
    assert_eq!(heavy.len(), HEAVY);
    heavy.iter().for_each(|number| targets.grow(*number, 500));
    let nodes = cluster.start(&["--cluster.balance-interval=2s"]).await;
    shared_out(&nodes).await;
    let shares_before = shares(&nodes).await;
    until(
        "heavy targets have moved, and all do about the same",
        async || {
            let standing = nodes[2].standing().await;
            let peers = standing["peers"].as_array().unwrap();
            let work = peers.iter().map(|peer| peer["workRate"].as_f64().unwrap());
            let busiest = work.clone().fold(0.0, f64::max);
            standing["pinned"].as_u64() > Some(0) && busiest < 1.3 * work.sum::<f64>() / 3.0
        },
    )
    .await;
    // One after the other is asked by another node, at its own time.
    shared_out(&nodes).await;
    let shares_after = shares(&nodes).await;
    assert!(
        shares_after[1] < shares_before[1] && shares_before[1] - shares_after[1] < HEAVY as f64,
        "{shares_before:?} {shares_after:?}"
    );
    each_is_asked_once(&targets).await;
    for node in &nodes {
        assert_eq!(node.metric("corten_cluster_targets_unowned").await, 0.0);
        assert_eq!(
            node.metric("corten_cluster_targets_multiply_owned").await,
            0.0
        );
    }
}

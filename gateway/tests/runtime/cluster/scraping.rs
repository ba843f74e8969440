//! Scrape targets when nodes join and leave.

use ring::{Ring, RingKey};
use test_support::{TIMEOUT, until};

use crate::cluster::{
    nodes::{TestCluster, TestNode, until_active},
    targets::MockTargets,
};

const TARGETS: usize = 40;

fn configuration(targets: &MockTargets) -> String {
    scraped_every("1s", targets)
}

fn scraped_every(interval: &str, targets: &MockTargets) -> String {
    let list = targets.list();
    format!(
        "prometheus.scrape \"shared\" {{\n\ttargets = [\n{list}\t]\n\tforward_to = \
         [prometheus.echo.out.receiver]\n\tscrape_interval = \"{interval}\"\n\tscrape_timeout = \"1s\"\n\
         \tbearer_token = sys.env(\"NODE\")\n\n\
         \tclustering {{\n\t\tenabled = true\n\t}}\n}}\n\nprometheus.echo \"out\" {{ }}\n"
    )
}

async fn count_targets(nodes: &[TestNode]) -> Vec<f64> {
    let mut shares = Vec::new();
    for node in nodes {
        shares.push(node.targets().await);
    }
    shares
}

/// Waits until the nodes' target counts are all positive and add up to the total.
async fn until_sharded(nodes: &[TestNode]) {
    until("the targets are sharded", async || {
        let shares = count_targets(nodes).await;
        shares.iter().sum::<f64>() == TARGETS as f64 && shares.iter().all(|share| *share > 0.0)
    })
    .await;
}

/// Waits until each target's latest scrapes all came from one node. Two owners would alternate.
async fn each_has_one_scraper(targets: &MockTargets) {
    const SCRAPES: usize = 4;
    targets.reset_scrapers();
    until("each target is scraped by exactly one node", async || {
        targets.scrapers().iter().all(|scrapers| {
            let latest = scrapers.last_chunk::<SCRAPES>();
            latest.is_some_and(|latest| latest.iter().all(|node| *node == latest[0]))
        })
    })
    .await;
}

/// Waits until each target has been scraped `count` more times.
async fn after_scrapes(targets: &MockTargets, count: usize) {
    targets.reset_scrapers();
    until("each target is scraped again", async || {
        targets.scrapers().iter().all(|nodes| nodes.len() >= count)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_sharded_and_handed_off() {
    let targets = MockTargets::start(TARGETS).await;
    let cluster = TestCluster::new(3, &configuration(&targets));
    let mut nodes = cluster.start(&[]).await;
    until_sharded(&nodes).await;
    each_has_one_scraper(&targets).await;

    let peers: serde_json::Value =
        serde_json::from_str(&nodes[0].get("/api/v0/web/peers").await).unwrap();
    let peers = peers.as_array().unwrap();
    assert_eq!(peers.len(), 3, "{peers:?}");
    assert!(peers.iter().all(|peer| peer["state"] == "participant"));
    assert_eq!(
        peers.iter().filter(|peer| peer["isSelf"] == true).count(),
        1
    );

    // After a kill, the other two take over the targets and report the node as missing.
    let mut killed = nodes.pop().unwrap();
    killed.process.kill().await.unwrap();
    until_sharded(&nodes).await;
    each_has_one_scraper(&targets).await;
    for node in &nodes {
        let cluster_status = node.cluster_status().await;
        assert_eq!(
            cluster_status["missing"],
            serde_json::json!(["node-2"]),
            "{cluster_status}"
        );
        assert_eq!(cluster_status["minority"], false);
        assert_eq!(node.metric("corten_cluster_missing_peers").await, 1.0);
    }

    // A graceful shutdown hands the targets off without staleness markers.
    let mut leaving = nodes.pop().unwrap();
    leaving.process.terminate(TIMEOUT).await.unwrap();
    let output = leaving.output();
    assert!(output.contains("answered_total"), "{output}");
    // A scrape that times out on a busy host also writes markers, together with `up = 0`.
    for marker in output.lines().filter(|line| line.contains(" NaN ")) {
        let (_, labels_and_sample) = marker.split_once('{').unwrap();
        let failure = format!("up{{{}", labels_and_sample.replace(" NaN ", " 0 "));
        assert!(output.contains(&failure), "{marker} in {output}");
    }
    until_sharded(&nodes).await;
    each_has_one_scraper(&targets).await;

    // The node returns, and a new one joins.
    nodes.push(cluster.launch(1, "node-1", &[]));
    nodes.push(cluster.launch(2, "node-3", &[]));
    for node in &mut nodes {
        node.ready().await;
    }
    until_sharded(&nodes).await;
    each_has_one_scraper(&targets).await;
    // This outlasts the audit's grace period.
    after_scrapes(&targets, 12).await;
    for node in &nodes {
        let metrics = node.get("/metrics").await;
        for name in [
            "corten_cluster_targets_unowned",
            "corten_cluster_targets_multiply_owned",
        ] {
            assert!(metrics.contains(&format!("{name}{{")), "{name} is missing");
            assert_eq!(node.metric(name).await, 0.0, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_leaves_no_target_unscraped() {
    let targets = MockTargets::start(TARGETS).await;
    let original = configuration(&targets);
    let cluster = TestCluster::new(2, &original);
    let nodes = cluster.start(&[]).await;
    let owners = async || {
        each_has_one_scraper(&targets).await;
        let scrapers = targets.scrapers().into_iter();
        scrapers.map(|mut nodes| nodes.pop()).collect::<Vec<_>>()
    };
    until_sharded(&nodes).await;
    let before = owners().await;

    // All targets have shared an instance, and now get one each.
    let renamed = original
        .replace("shared", "renamed")
        .replace("\"number\"", "\"instance\"");
    cluster.set_configuration(&renamed);
    nodes[0].get("/-/reload").await;
    assert_eq!(owners().await, before);

    // Neither node has any of the other's URLs, so each stands in for the other.
    let params = "params = {\"a\" = [\"b\"]}\n\tscrape_interval";
    cluster.set_configuration(&original.replace("scrape_interval", params));
    nodes[0].get("/-/reload").await;
    until("each node scrapes all of its URLs", async || {
        let scrapers = targets.scrapers();
        let has_both = |nodes: &Vec<String>| nodes.iter().any(|node| *node != nodes[0]);
        scrapers.iter().all(has_both) && nodes[1].targets().await == TARGETS as f64
    })
    .await;

    nodes[1].get("/-/reload").await;
    until_sharded(&nodes).await;
    each_has_one_scraper(&targets).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_of_an_environment_variable_leaves_no_target_unscraped() {
    let targets = MockTargets::start(TARGETS).await;
    let all =
        configuration(&targets).replace("targets = [", "targets = {\"none\" = [], \"all\" = [");
    let cluster = TestCluster::new(3, &all.replace("\t]\n", "\t]}[sys.env(\"TARGETS\")]\n"));
    let launch = |index: usize, selection: &str| {
        let environment = vec![("TARGETS".to_owned(), selection.into())];
        cluster.launch_with(index, &format!("node-{index}"), &[], environment)
    };
    let mut nodes: Vec<_> = (0..3).map(|index| launch(index, "none")).collect();
    for node in &mut nodes {
        node.ready().await;
    }

    for index in 0..3 {
        nodes[index].process.terminate(TIMEOUT).await.unwrap();
        nodes[index] = launch(index, "all");
        nodes[index].ready().await;
        until_active(&nodes).await;
        until_sharded(&nodes[..=index]).await;
        each_has_one_scraper(&targets).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_restarts_no_receiver_that_keeps_its_owner() {
    let targets = MockTargets::start(TARGETS).await;
    let address = targets.address;
    // Each receiver sends one request when it starts.
    let receivers = (0..TARGETS).map(|number| {
        format!(
            r#"otelcol.receiver.httpcheck "r{number}" {{
                collection_interval = "1h"
                target {{
                    endpoints    = ["http://{address}/{number}"]
                    bearer_token = sys.env("NODE")
                }}
                clustering {{ enabled = true }}
                output {{ }}
            }}"#
        )
    });
    let cluster = TestCluster::new(2, &receivers.collect::<Vec<_>>().join("\n"));
    let mut nodes = vec![cluster.launch(0, "a", &[])];
    after_scrapes(&targets, 1).await;

    nodes.push(cluster.launch(1, "b", &[]));
    nodes[1].ready().await;
    until_active(&nodes).await;
    let requests_of = |token: &str| {
        targets
            .scrapers()
            .iter()
            .flatten()
            .filter(|it| *it == token)
            .count()
    };
    until(
        "the moved receivers have run, and none is about to",
        async || {
            let components = nodes[0].get("/api/v0/web/components").await;
            requests_of("Bearer b") > 0
                && components.contains("another node runs")
                && !components.contains("waiting for the first scrape")
        },
    )
    .await;
    assert_eq!(requests_of("Bearer a"), TARGETS);
}

/// For each target, the number of output lines of the series `name` that contain `words`.
fn lines_of(nodes: &[TestNode], name: &str, words: &str) -> Vec<usize> {
    let output: String = nodes.iter().map(TestNode::output).collect();
    let lines: Vec<&str> = output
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
async fn small_cluster_waits_and_duplicate_name_is_refused() {
    let targets = MockTargets::start(TARGETS).await;
    let cluster = TestCluster::new(3, &configuration(&targets));
    let flags = ["--cluster.wait-for-size=2"];
    let mut nodes = vec![cluster.launch(0, "a", &flags)];
    nodes[0].ready().await;
    until("the cluster is reported as too small", async || {
        nodes[0].output().contains("--cluster.wait-for-size")
            || nodes[0].cluster_status().await["admitted"] == false
    })
    .await;
    until_active(&nodes).await;
    assert_eq!(nodes[0].targets().await, 0.0);
    assert!(targets.scrapers().iter().all(Vec::is_empty));
    assert_eq!(nodes[0].metric("cluster_ready_for_traffic").await, 0.0);
    assert_eq!(nodes[0].metric("cluster_minimum_size").await, 2.0);

    nodes.push(cluster.launch(1, "b", &flags));
    nodes[1].ready().await;
    until_sharded(&nodes).await;

    let mut twin = cluster.launch(2, "b", &flags);
    until("the duplicate exits", async || {
        matches!(twin.process.exited(), Ok(Some(_)))
    })
    .await;
    let output = twin.output();
    assert!(
        output.contains("already has a member named \"b\""),
        "{output}"
    );
    until_sharded(&nodes).await;
}

/// Waits until these nodes together own all targets.
async fn alone_with_all(nodes: &[&TestNode]) {
    until("one partition owns all targets", async || {
        let mut sum = 0.0;
        for node in nodes {
            sum += node.targets().await;
        }
        sum == TARGETS as f64
    })
    .await;
}

/// Waits until all nodes agree after a partition.
async fn wait_for_agreement(nodes: &[TestNode]) {
    until("no member is missing", async || {
        let mut is_whole = true;
        for node in nodes {
            let cluster_status = node.cluster_status().await;
            is_whole &= cluster_status["missing"] == serde_json::json!([]);
            is_whole &= cluster_status["minority"] == false;
        }
        is_whole
    })
    .await;
    until_sharded(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn profile_targets_are_scraped_by_one_node() {
    let targets = MockTargets::start(TARGETS).await;
    let list = targets
        .list()
        .replace("__metrics_path__", "__profile_path__");
    let others = ["block", "goroutine", "mutex", "process_cpu"]
        .map(|kind| format!("\t\tprofile.{kind} {{\n\t\t\tenabled = false\n\t\t}}\n"))
        .concat();
    let configuration = format!(
        "pyroscope.scrape \"shared\" {{\n\ttargets = [\n{list}\t]\n\tforward_to = []\n\t\
         scrape_interval = \"1s\"\n\tbearer_token = sys.env(\"NODE\")\n\n\t\
         profiling_config {{\n{others}\t}}\n\n\tclustering {{\n\t\t\
         enabled = true\n\t}}\n}}\n"
    );
    let cluster = TestCluster::new(3, &configuration);
    let nodes = cluster.start(&[]).await;
    until("the targets are sharded", async || {
        let mut shares = Vec::new();
        for node in &nodes {
            shares.push(node.metric("pyroscope_scrape_targets").await);
        }
        shares.iter().sum::<f64>() == TARGETS as f64 && shares.iter().all(|share| *share > 0.0)
    })
    .await;
    each_has_one_scraper(&targets).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_scrapes_itself_and_a_dead_node_shows_its_backlog() {
    let down = test_support::free_address();
    let configuration = format!(
        r#"prometheus.exporter.self "own" {{ }}
        prometheus.scrape "own" {{
            targets         = prometheus.exporter.self.own.targets
            forward_to      = [prometheus.remote_write.down.receiver]
            scrape_interval = "1s"
            scrape_timeout  = "1s"
            clustering {{ enabled = true }}
        }}
        prometheus.remote_write "down" {{
            endpoint {{ url = "http://{down}/" }}
        }}"#
    );
    let cluster = TestCluster::new(2, &configuration);
    let mut nodes = cluster.start(&[]).await;
    until_active(&nodes).await;
    until("both nodes report a backlog", async || {
        let status = nodes[0].cluster_status().await;
        status["peers"]
            .as_array()
            .unwrap()
            .iter()
            .all(|peer| peer["pendingBytes"] != 0)
    })
    .await;
    assert_eq!(count_targets(&nodes).await, [1.0, 1.0]);

    nodes.truncate(1);
    until("the killed node shows its backlog", async || {
        let page = nodes[0].get("/clustering").await;
        page.contains("last known backlog is") && !page.contains("backlog is 0 B")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_carry_the_name_of_their_node() {
    let configuration = r#"prometheus.exporter.self "own" { }
        prometheus.scrape "own" {
            targets         = prometheus.exporter.self.own.targets
            forward_to      = [otelcol.receiver.prometheus.convert.receiver]
            scrape_interval = "1s"
            scrape_timeout  = "1s"
        }
        otelcol.receiver.prometheus "convert" {
            output { metrics = [otelcol.connector.count.all.input] }
        }
        otelcol.connector.count "all" {
            output { metrics = [otelcol.exporter.debug.console.input] }
        }
        otelcol.exporter.debug "console" { verbosity = "detailed" }"#;
    let cluster = TestCluster::new(1, configuration);
    let node = cluster.launch(0, "writer", &["--stability.level=experimental"]);
    until("a count has the node's name", async || {
        node.output().contains("collector.instance.id: Str(writer)")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn series_that_ends_during_a_handoff_is_marked_stale_once() {
    let targets = MockTargets::start(TARGETS).await;
    // Long enough that most series disappear before their old owner scrapes again.
    let cluster = TestCluster::new(2, &scraped_every("5s", &targets));
    let mut nodes = cluster.start(&[]).await;
    until_sharded(&nodes).await;
    until("each target has been scraped", async || {
        let lines = lines_of(&nodes, "passing", "");
        lines.iter().all(|lines| *lines > 0)
    })
    .await;
    let moving = nodes[1].targets().await;
    assert!(moving > 0.0);
    targets.end_passing();
    nodes[1].process.terminate(TIMEOUT).await.unwrap();
    until("each series is marked stale", async || {
        let ends = lines_of(&nodes, "passing", " NaN ");
        ends.iter().all(|ends| *ends > 0)
    })
    .await;
    // A second marker would be written by the next scrape.
    after_scrapes(&targets, 2).await;
    let output: Vec<String> = nodes.iter().map(TestNode::output).collect();
    let ends = lines_of(&nodes, "passing", " NaN ");
    assert_eq!(ends, [1; TARGETS], "{}", output.join("\n---\n"));
    assert_eq!(lines_of(&nodes, "answered_total", " NaN "), [0; TARGETS]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn new_owner_catches_up_only_on_missed_scrapes() {
    let targets = MockTargets::start(TARGETS).await;
    let mut cluster = TestCluster::new(3, &scraped_every("15s", &targets));
    // The allowed gap depends on the time that failure detection takes.
    cluster.timeout_scale = 1;
    let mut nodes = cluster.start(&[]).await;
    until_active(&nodes).await;
    until_sharded(&nodes).await;
    after_scrapes(&targets, 1).await;

    // A repeated scrape makes three within one interval. A slow handoff can cause a few.
    targets.forget_older_scrapes();
    nodes[2].process.terminate(TIMEOUT).await.unwrap();
    after_scrapes(&targets, 2).await;
    let spans = targets.spans_of_scrapes(3);
    let repeated = spans.iter().filter(|span| span.as_secs() < 16).count();
    assert!(repeated <= 2, "{spans:?}");

    // A skipped scrape leaves a gap of two intervals.
    nodes[1].process.kill().await.unwrap();
    after_scrapes(&targets, 1).await;
    let gaps = targets.spans_of_scrapes(2);
    assert!(gaps.iter().all(|gap| gap.as_secs() < 29), "{gaps:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn partitions_keep_scraping_and_converge() {
    let targets = MockTargets::start(TARGETS).await;
    let mut cluster = TestCluster::new(3, &configuration(&targets));
    let net = cluster.with_net().await;
    let nodes = cluster.start(&[]).await;
    until_sharded(&nodes).await;

    // Each side scrapes all targets, and the smaller one reports that it has no quorum.
    net.cut(&[0], &[1, 2]);
    net.cut(&[1, 2], &[0]);
    alone_with_all(&[&nodes[0]]).await;
    alone_with_all(&[&nodes[1], &nodes[2]]).await;
    assert_eq!(nodes[0].metric("corten_cluster_no_quorum").await, 1.0);
    assert_eq!(nodes[1].metric("corten_cluster_no_quorum").await, 0.0);
    assert!(net.heal() > 0);
    wait_for_agreement(&nodes).await;
    each_has_one_scraper(&targets).await;

    // A one-way partition leaves no target without an owner afterwards.
    net.cut(&[1], &[0, 2]);
    until("the node is missing", async || {
        nodes[0].cluster_status().await["missing"] == serde_json::json!(["node-1"])
    })
    .await;
    assert!(net.heal() > 0);
    wait_for_agreement(&nodes).await;

    // A flapping link.
    for _ in 0..4 {
        net.cut(&[2], &[0, 1]);
        net.cut(&[0, 1], &[2]);
        net.until_dropped(8).await;
        net.heal();
        net.until_delivered(24).await;
    }
    wait_for_agreement(&nodes).await;
    each_has_one_scraper(&targets).await;
}

/// The ring gives all heavy targets to one node.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn heavy_targets_move_to_less_loaded_nodes() {
    const HEAVY: usize = 6;
    let targets = MockTargets::start(TARGETS).await;
    let cluster = TestCluster::new(3, &configuration(&targets));

    let ring = Ring::new((0..3).map(|number| format!("node-{number}")));
    let owner = |number: &usize| {
        let url = format!("http://{}/{number}", targets.address);
        ring.owner_index(RingKey::from_identity(url.as_bytes()))
    };
    // The shares depend on the port, and only the largest is sure to have enough targets.
    let owned_by = |node: usize| -> Vec<usize> {
        (0..TARGETS)
            .filter(|number| owner(number) == Some(node))
            .collect()
    };
    let loaded = (0..3_usize)
        .max_by_key(|node| owned_by(*node).len())
        .unwrap();
    // Taken from the ring, because targets can move before the first metrics request.
    let share_before = owned_by(loaded).len() as f64;
    let heavy: Vec<usize> = owned_by(loaded).into_iter().take(HEAVY).collect();
    assert_eq!(heavy.len(), HEAVY);
    heavy.iter().for_each(|number| targets.grow(*number, 500));

    let nodes = cluster.start(&["--cluster.balance-interval=2s"]).await;
    until_sharded(&nodes).await;

    until(
        "heavy targets have moved and the load is even",
        async || {
            let cluster_status = nodes[2].cluster_status().await;
            let peers = cluster_status["peers"].as_array().unwrap();
            let work = peers.iter().map(|peer| peer["workRate"].as_f64().unwrap());
            let busiest = work.clone().fold(0.0, f64::max);
            cluster_status["pinned"].as_u64() > Some(0) && busiest < 1.3 * work.sum::<f64>() / 3.0
        },
    )
    .await;
    // The targets move one by one, each at its own scrape time.
    until("the loaded node has released a target", async || {
        nodes[loaded].targets().await < share_before
    })
    .await;
    until_sharded(&nodes).await;

    let shares_after = count_targets(&nodes).await;
    assert!(
        shares_after[loaded] < share_before && share_before - shares_after[loaded] < HEAVY as f64,
        "node {loaded} had {share_before} targets: {shares_after:?}"
    );
    each_has_one_scraper(&targets).await;
    for node in &nodes {
        assert_eq!(node.metric("corten_cluster_targets_unowned").await, 0.0);
        assert_eq!(
            node.metric("corten_cluster_targets_multiply_owned").await,
            0.0
        );
    }
}

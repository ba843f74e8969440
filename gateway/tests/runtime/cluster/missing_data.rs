//! With random rules, the *Why missing?* page of a cluster reports for each series and endpoint what
//! its backend has stored.

use std::net::SocketAddr;

use loadtest::ports;
use rand::{Rng, SeedableRng, rngs::StdRng};
use test_support::wait_until;

use crate::{
    blocks::missing_data::{encode_query, write_series},
    cluster::{
        aggregation::start_backend,
        nodes::{TestCluster, until_active},
    },
};

const NODES: usize = 3;
const TENANTS: [&str; 2] = ["bank", "shop"];
const TARGETS: usize = 50;
const METRICS: [&str; 3] = ["errors_total", "orders_total", "requests_total"];

/// A rule that drops one metric of about a third of the targets.
fn drop_rule(random: &mut StdRng) -> String {
    let metric = METRICS[random.random_range(0..METRICS.len())];
    let pods = (0..TARGETS).filter(|_| random.random_bool(0.3));
    let pods = Vec::from_iter(pods.map(|pod| pod.to_string())).join("|");
    format!(
        r#"{{
            source_labels = ["__name__", "pod"]
            regex         = "{metric};({pods})"
            action        = "drop"
        }}"#
    )
}

fn configuration(random: &mut StdRng, backends: &[SocketAddr]) -> String {
    let [early, late, first, second] = [(); 4].map(|()| drop_rule(random));
    let aggregated = METRICS[random.random_range(0..METRICS.len())];
    let tenant = TENANTS[random.random_range(0..TENANTS.len())];
    let (first_backend, second_backend) = (backends[0], backends[1]);
    format!(
        r#"prometheus.receive_http "in" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port    = encoding.from_json(sys.env("PORT"))
            }}
            tenant {{ }}
            forward_to = [prometheus.relabel.trim.receiver]
        }}
        prometheus.relabel "trim" {{
            rule {early}
            rule {late}
            forward_to = [prometheus.aggregate.sums.receiver]
        }}
        prometheus.aggregate "sums" {{
            rule {{
                match   = "{aggregated}"
                type    = "counter"
                without = ["pod"]
                tenants = ["{tenant}"]
            }}
            forward_to = [prometheus.remote_write.out.receiver]
        }}
        prometheus.remote_write "out" {{
            endpoint {{
                url = "http://{first_backend}"
                write_relabel_config {first}
            }}
            endpoint {{
                url = "http://{second_backend}"
                write_relabel_config {second}
            }}
        }}"#
    )
}

/// Whether the page reports that the data arrives at an endpoint, or `None` unless it has exactly
/// one verdict for it, with evidence.
fn read_verdict(page: &str, endpoint: usize) -> Option<bool> {
    let name = format!("endpoint {} (", endpoint + 1);
    let rows = Vec::from_iter(page.split("<li>").filter(|row| row.contains(&name)));
    match rows[..] {
        [row] if row.contains("It was seen at this destination.") => Some(true),
        [row] if row.contains("<p>Rule ") => Some(false),
        _ => None,
    }
}

#[tokio::test]
async fn verdicts_agree_with_the_backends() {
    let mut random = StdRng::seed_from_u64(7);
    let addresses = ports::free(NODES + 2).unwrap();
    let (receivers, backends) = addresses.split_at(NODES);
    let stores = [
        start_backend(backends[0]).await,
        start_backend(backends[1]).await,
    ];
    let cluster = TestCluster::new(NODES, &configuration(&mut random, backends));
    let mut nodes = Vec::from_iter(receivers.iter().enumerate().map(|(index, address)| {
        let environment = vec![("PORT".to_owned(), address.port().to_string().into())];
        cluster.launch_with(index, &format!("node-{index}"), &[], environment)
    }));
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;

    for pod in 0..TARGETS {
        let series =
            METRICS.map(|name| vec![("__name__", name.to_owned()), ("pod", pod.to_string())]);
        write_series(receivers[pod % NODES], TENANTS[pod % 2], &series).await;
    }

    // A verdict that the series arrives is confirmed once the backend has it. The others are
    // confirmed last, when every stored series is accounted for.
    let mut arriving = [Vec::new(), Vec::new()];
    let mut causes = String::new();
    for (pod, name) in (0..TARGETS).flat_map(|pod| METRICS.map(|name| (pod, name))) {
        let labels = format!(r#"{{__name__="{name}", pod="{pod}"}}"#);
        let path = format!("/missing?q={}", encode_query(&labels));
        let node = &nodes[random.random_range(0..NODES)];
        let mut page = String::new();
        let has_verdicts = wait_until(async || {
            page = node.get(&path).await;
            read_verdict(&page, 0).is_some() && read_verdict(&page, 1).is_some()
        })
        .await;
        assert!(has_verdicts, "{labels}: {page}");
        for (endpoint, series) in arriving.iter_mut().enumerate() {
            if read_verdict(&page, endpoint) == Some(true) {
                series.push(labels.clone());
            }
        }
        causes.push_str(&page);
    }

    for (store, mut expected) in stores.iter().zip(arriving) {
        expected.sort();
        let inputs = || {
            Vec::from_iter(
                store
                    .lock()
                    .keys()
                    .filter(|it| it.contains("pod="))
                    .cloned(),
            )
        };
        wait_until(async || inputs().len() >= expected.len()).await;
        assert_eq!(inputs(), expected);
    }
    for cause in [
        "relabel.trim drops",
        "aggregate.sums aggregates",
        "remote_write.out drops",
    ] {
        assert!(causes.contains(cause), "no verdict has {cause:?}");
    }
}

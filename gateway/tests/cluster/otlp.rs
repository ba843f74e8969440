//! What comes in over OTLP goes to the nodes that own it, and nothing is lost when one is killed.

use std::{sync::Arc, time::Duration};

use loadtest::{
    Check, Oracle, Signal,
    backend::{Backend, Options},
    client::{Protocol, Target},
    generate::{Generator, Profile},
    load::{Gauge, Load},
    ports,
};
use tokio::{sync::watch, task::JoinSet, time::sleep};

use crate::nodes::{Cluster, Node, until};

const CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
	grpc {
		endpoint = sys.env("GRPC")
	}

	clustering {
		enabled = true
	}

	output {
		logs    = [otelcol.exporter.otlphttp.out.input]
		metrics = [otelcol.exporter.otlphttp.out.input]
		traces  = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint = "http://" + sys.env("BACKEND")

		tls {
			insecure = true
		}
	}

	retry_on_failure {
		initial_interval = "100ms"
		max_interval     = "1s"
	}
}
"#;

const NODES: usize = 3;

/// How long the applications send before something happens, and after it.
const ACT: Duration = Duration::from_secs(3);

async fn forwarded(nodes: &[Node]) -> Vec<f64> {
    let mut forwarded = Vec::new();
    for node in nodes {
        forwarded.push(node.metric("corten_cluster_forwarded_items_total").await);
    }
    forwarded
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_go_to_their_owners_and_a_killed_one_loses_nothing() {
    let free = ports::free(NODES + 1).unwrap();
    let (backend, grpc) = free.split_first().unwrap();
    let oracle = Oracle::new(7, &["http"]);
    let _backend = Backend::start(Options {
        protocol: Protocol::Http,
        address: *backend,
        check: Check::Verify,
        destination: oracle.destination("http"),
    })
    .await
    .unwrap();
    let cluster = Cluster::new(NODES, CONFIGURATION);
    let environment = |place: usize| {
        [("GRPC", grpc[place]), ("BACKEND", *backend)]
            .map(|(name, address)| (name.to_owned(), address.to_string().into()))
    };
    let launch = |place| {
        let name = format!("node-{place}");
        cluster.launch_with(place, &name, &[], environment(place).into())
    };
    let mut nodes: Vec<Node> = (0..NODES).map(launch).collect();
    for node in &mut nodes {
        node.ready().await;
    }
    until("all are active", async || {
        let standing = nodes[0].standing().await;
        let peers = standing["peers"].as_array().unwrap();
        peers
            .iter()
            .filter(|peer| peer["state"] == "participant")
            .count()
            == NODES
    })
    .await;

    let (stop, stopped) = watch::channel(false);
    let mut loads = JoinSet::new();
    let mut gauges = Vec::new();
    for (place, signal) in (0..NODES).flat_map(|place| Signal::ALL.map(|signal| (place, signal))) {
        let profile = Profile {
            seed: place as u64,
            ..Profile::new(signal, 50)
        };
        let generator = Arc::new(Generator::new(profile));
        let load = Load {
            pace: Some(500.0),
            in_flight: 2,
            ..Load::new(Target::new(Protocol::Grpc, grpc[place].to_string()))
        };
        let (oracle, gauge, stopped) =
            (oracle.clone(), Arc::new(Gauge::default()), stopped.clone());
        gauges.push(gauge.clone());
        loads.spawn(async move { load.run(&generator, &oracle, &gauge, &stopped).await });
    }
    sleep(ACT).await;
    let before = forwarded(&nodes).await;
    assert!(before.iter().all(|items| *items > 0.0), "{before:?}");

    // A node is killed under the load, and comes back with what it had acknowledged to its peers.
    nodes[1].process.kill().await.unwrap();
    sleep(ACT).await;
    nodes[1].process.restart().unwrap();
    nodes[1].ready().await;
    sleep(ACT).await;

    stop.send_replace(true);
    while let Some(load) = loads.join_next().await {
        load.unwrap().unwrap();
    }
    for gauge in &gauges {
        assert_eq!(gauge.refusal(), None);
    }
    until("everything has arrived", async || {
        oracle.outstanding("http") == 0
    })
    .await;
    let verdict = oracle.verdicts().pop().unwrap();
    let tally = verdict.total();
    assert!(tally.acked > 0);
    assert_eq!(
        (tally.missing, tally.corrupted, tally.invented),
        (0, 0, 0),
        "{tally:?}"
    );
    assert_eq!(verdict.undecodable, 0);
}

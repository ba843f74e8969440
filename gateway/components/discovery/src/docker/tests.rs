//! Tests with container lists in the Docker API's format.

use docker_client::DockerAddress;
use engine::graph;
use serde_json::{Value, json};
use support::testing::warnings;

use super::*;

fn docker_arguments(match_first_network: bool) -> Arguments {
    let text = format!("host = \"unix:///d.sock\"\nmatch_first_network = {match_first_network}\n");
    let source = syntax::SourceFile::new("t", format!("d {{\n{text}}}\n"));
    let (file, _) = syntax::parse(&source);
    let library = graph::standard_library();
    let scope = syntax::Object::default();
    let evaluator = syntax::Evaluator::new(&source, &scope, &library);
    let block = file.body.blocks().next().unwrap();
    syntax::decode(block, &evaluator).0.unwrap()
}

fn sample_networks() -> Value {
    json!([
        {
            "Id": "n1", "Name": "front", "Scope": "local", "Internal": false, "Ingress": false,
            "Labels": { "com.example/tier": "1" },
        },
        { "Id": "n2", "Name": "back", "Scope": "swarm", "Internal": true, "Ingress": true },
    ])
}

/// Returns each target's labels without the `__meta_docker_` prefix.
fn discover_targets(containers: Value, match_first_network: bool) -> Vec<Value> {
    let containers: Vec<_> = serde_json::from_value(containers).unwrap();
    let networks: Vec<_> = serde_json::from_value(sample_networks()).unwrap();
    let mut targets = labels::container_targets(
        &docker_arguments(match_first_network),
        &containers,
        &networks,
    );
    targets.sort();
    let shown = |target: &Target| {
        let pairs = target.iter().map(|(name, value)| {
            let name = name.strip_prefix("__meta_docker_").unwrap_or(name);
            (name.to_owned(), Value::from(value))
        });
        Value::Object(pairs.collect())
    };
    targets.iter().map(shown).collect()
}

#[test]
fn each_tcp_port_in_the_first_network_is_a_target() {
    let containers = json!([{
        "Id": "c1", "Names": ["/web", "/other"], "Image": "i",
        "Labels": { "a.b": "c" },
        "Ports": [
            { "PrivatePort": 80, "Type": "tcp" },
            { "PrivatePort": 443, "PublicPort": 8443, "IP": "0.0.0.0", "Type": "tcp" },
            { "PrivatePort": 53, "Type": "udp" },
        ],
        "HostConfig": { "NetworkMode": "back" },
        "NetworkSettings": { "Networks": {
            "front": { "NetworkID": "n1", "IPAddress": "10.0.1.2" },
            "back": { "NetworkID": "n2", "IPAddress": "10.0.2.2" },
        } },
    }]);

    let labels_with = |more: Value| {
        let mut labels = json!({
            "container_id": "c1", "container_name": "/web", "container_network_mode": "back",
            "container_label_a_b": "c", "network_id": "n2", "network_name": "back",
            "network_scope": "swarm", "network_internal": "true", "network_ingress": "true",
            "network_ip": "10.0.2.2",
        });
        let more = more.as_object().unwrap().clone();
        labels.as_object_mut().unwrap().extend(more);
        labels
    };

    let expected = [
        labels_with(json!({
            "__address__": "10.0.2.2:443", "port_private": "443", "port_public": "8443",
            "port_public_ip": "0.0.0.0",
        })),
        labels_with(json!({ "__address__": "10.0.2.2:80", "port_private": "80" })),
    ];
    assert_eq!(discover_targets(containers.clone(), true), expected);

    let all = discover_targets(containers, false);
    assert_eq!(all.len(), 4);
    assert_eq!(all[0]["__address__"], "10.0.1.2:443");
    assert_eq!(all[0]["network_label_com_example_tier"], "1");
}

#[test]
fn containers_without_ports_or_own_network_get_an_address() {
    let network =
        |ip: &str| json!({ "Networks": { "front": { "NetworkID": "n1", "IPAddress": ip } } });
    let containers = json!([
        {
            "Id": "quiet", "Names": ["/quiet"], "Ports": [{ "PrivatePort": 53, "Type": "udp" }],
            "HostConfig": { "NetworkMode": "front" }, "NetworkSettings": network("10.0.1.3"),
        },
        {
            "Id": "guest", "Names": ["/guest"], "Ports": [],
            "HostConfig": { "NetworkMode": "container:quiet" },
            "NetworkSettings": { "Networks": {} },
        },
        {
            "Id": "host", "Names": ["/host"], "Ports": null,
            "HostConfig": { "NetworkMode": "host" },
            "NetworkSettings": { "Networks": { "host": { "NetworkID": "n9", "IPAddress": "" } } },
        },
        { "Id": "nameless", "Names": [], "NetworkSettings": network("10.0.1.4") },
        // A container that refers to itself has no network.
        {
            "Id": "loop", "Names": ["/loop"], "HostConfig": { "NetworkMode": "container:loop" },
            "NetworkSettings": { "Networks": {} },
        },
    ]);

    let targets = discover_targets(containers, true);
    let addresses: Vec<_> = targets
        .iter()
        .map(|target| {
            (
                target["container_id"].as_str(),
                target["__address__"].as_str(),
            )
        })
        .collect();
    let expected = [
        (Some("guest"), Some("10.0.1.3:80")),
        (Some("quiet"), Some("10.0.1.3:80")),
        (Some("host"), Some("localhost")),
    ];
    assert_eq!(addresses, expected);
    assert_eq!(targets[0]["network_name"], "front");
    assert_eq!(targets[2]["network_ip"], "");
}

#[test]
fn host_needs_a_supported_scheme() {
    let unix = DockerAddress::Unix("/var/run/docker.sock".to_owned());
    assert_eq!(
        DockerAddress::parse("unix:///var/run/docker.sock").unwrap(),
        unix
    );
    assert_eq!(
        DockerAddress::parse("tcp://h:2375/").unwrap(),
        DockerAddress::Tcp("h:2375".to_owned())
    );
    assert!(matches!(
        DockerAddress::parse("https://h"),
        Ok(DockerAddress::Http(_))
    ));

    for (text, expected) in [
        ("", "requires a scheme"),
        ("/var/run/docker.sock", "requires a scheme"),
        ("unix://", "has no socket path"),
        (
            "npipe:////./pipe/docker_engine",
            "\"npipe\", which is not supported",
        ),
        ("ssh://h", "not supported"),
        ("http://h/base", "has a path"),
        ("tcp://", "is not a valid URL"),
        ("http://u:p@h", "basic_auth"),
    ] {
        let error = DockerAddress::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn http_client_arguments_warn_with_a_socket() {
    let warnings_for =
        |host: &str| warnings::<Arguments>(&format!("host = {host:?}\nenable_http2 = true"));
    assert_eq!(warnings_for("http://localhost:2375"), [""; 0]);
    let why = "enable_http2 has no effect unless host starts with http:// or https://";
    assert_eq!(warnings_for("unix:///var/run/docker.sock"), [why]);
}

#[tokio::test]
async fn values_outside_dockers_schema_are_accepted() {
    let list = json!([{
        "Id": "a", "State": "stopped", "Mounts": [{ "Type": "devpts" }], "Labels": null,
        "Ports": [{ "PrivatePort": 53, "Type": "tcp,udp" }],
    }]);
    let details = json!({ "State": { "Status": "stopped", "Running": false } });
    let error = json!({ "message": "storage is locked" });
    let ping = (404, json!({}));
    let responses = [
        ping,
        (200, list),
        (200, details),
        (404, json!({})),
        (500, error),
    ];
    let responses = responses.map(|(status, body)| (status, body.to_string()));
    let address = support::testing::mock_server(responses.to_vec()).await;
    let variable = |name: &str| (name == "DOCKER_HOST").then(|| format!("tcp://{address}"));
    let client = DockerClient::from_variables(variable, Duration::from_secs(60)).unwrap();

    let containers = client.list_containers(ContainerQuery::default()).await;
    assert_eq!(containers.unwrap()[0].state.as_deref(), Some("stopped"));
    let details = client.inspect_container("a").await.unwrap().unwrap();
    assert_eq!(details.state.unwrap().running, Some(false));
    assert!(client.inspect_container("b").await.unwrap().is_none());
    let error = client.list_networks().await.unwrap_err().to_string();
    assert!(error.ends_with("Error: storage is locked"), "{error}");
}

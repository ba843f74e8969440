//! Tests of each role on a small cluster.

use std::collections::BTreeMap;

use kubernetes::watch::{Cacheable, Objects, keyed};
use serde_json::{Value, json};

use super::*;

fn parse_objects<K: Cacheable>(objects: Value) -> Objects<K> {
    let objects: Vec<K::Object> = serde_json::from_value(objects).unwrap();
    objects.into_iter().map(keyed::<K>).collect()
}

/// A pod with two containers with a port, one without, and an init container.
fn sample_pod() -> Value {
    json!({
        "metadata": {
            "name": "web-1", "namespace": "shop", "uid": "u1",
            "labels": { "app.kubernetes.io/name": "web" }, "annotations": { "note": "a b" },
            "ownerReferences": [
                { "apiVersion": "v1", "kind": "Other", "name": "x", "uid": "1" },
                { "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "2",
                  "controller": true },
            ],
        },
        "spec": {
            "nodeName": "n1",
            "containers": [
                { "name": "main", "image": "web:1",
                  "ports": [{ "name": "http", "containerPort": 8080, "protocol": "TCP" }] },
                { "name": "extra", "image": "metrics:1",
                  "ports": [{ "containerPort": 9100, "protocol": "TCP" }] },
                { "name": "quiet", "image": "quiet:1" },
            ],
            "initContainers": [{ "name": "before", "image": "init:1" }],
        },
        "status": {
            "phase": "Running", "podIP": "10.1.0.1", "hostIP": "10.0.0.1",
            "conditions": [{ "type": "Ready", "status": "True" }],
            "containerStatuses": [{
                "name": "main", "containerID": "containerd://c1", "image": "web:1", "imageID": "",
                "ready": true, "restartCount": 0,
            }],
        },
    })
}

fn sample_node() -> Value {
    json!({
        "metadata": { "name": "n1", "labels": { "zone": "a" } },
        "spec": { "providerID": "cloud://n1" },
        "status": {
            "addresses": [
                { "type": "Hostname", "address": "n1.local" },
                { "type": "InternalIP", "address": "10.0.0.1" },
                { "type": "InternalIP", "address": "fd00::1" },
            ],
            "conditions": [{ "type": "DiskPressure", "status": "False" }],
            "daemonEndpoints": { "kubeletEndpoint": { "Port": 10250 } },
        },
    })
}

fn sample_service() -> Value {
    json!({
        "metadata": { "name": "web", "namespace": "shop", "annotations": { "scrape": "yes" } },
        "spec": {
            "type": "LoadBalancer", "clusterIP": "10.2.0.1", "loadBalancerIP": "192.0.2.1",
            "ports": [{ "name": "http", "port": 80, "protocol": "TCP" }],
        },
    })
}

fn sample_namespace() -> Value {
    json!({ "metadata": { "name": "shop", "labels": { "team": "red" } } })
}

fn sample_cluster() -> ClusterObjects {
    ClusterObjects {
        pods: parse_objects(json!([sample_pod()])),
        services: parse_objects(json!([sample_service()])),
        ..ClusterObjects::default()
    }
}

fn with_metadata(world: ClusterObjects) -> ClusterObjects {
    ClusterObjects {
        nodes: Some(parse_objects(json!([sample_node()]))),
        namespaces: Some(parse_objects(json!([sample_namespace()]))),
        ..world
    }
}

type LabelMap = BTreeMap<String, String>;

/// Returns the targets sorted by address, without the `__meta_kubernetes_` prefix.
fn sorted_targets(role: DiscoveryRole, world: &ClusterObjects) -> Vec<LabelMap> {
    let mut targets = role.targets(world);
    targets.sort();
    let shown = |target: &Target| -> LabelMap {
        let labels = target.iter().map(|(name, value)| {
            let name = name.strip_prefix("__meta_kubernetes_").unwrap_or(name);
            (name.to_owned(), value.to_owned())
        });
        labels.collect()
    };
    targets.iter().map(shown).collect()
}

fn label_map(labels: &[(&str, &str)]) -> LabelMap {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    labels.iter().map(owned).collect()
}

/// The pod's labels on every target that it backs.
const OF_POD: [(&str, &str); 13] = [
    ("pod_name", "web-1"),
    ("pod_ip", "10.1.0.1"),
    ("pod_ready", "true"),
    ("pod_phase", "Running"),
    ("pod_node_name", "n1"),
    ("pod_host_ip", "10.0.0.1"),
    ("pod_uid", "u1"),
    ("pod_controller_kind", "ReplicaSet"),
    ("pod_controller_name", "web"),
    ("pod_label_app_kubernetes_io_name", "web"),
    ("pod_labelpresent_app_kubernetes_io_name", "true"),
    ("pod_annotation_note", "a b"),
    ("pod_annotationpresent_note", "true"),
];

const OF_SERVICE: [(&str, &str); 3] = [
    ("service_name", "web"),
    ("service_annotation_scrape", "yes"),
    ("service_annotationpresent_scrape", "true"),
];

fn merge_labels(parts: &[&[(&str, &str)]]) -> LabelMap {
    label_map(&parts.concat())
}

#[test]
fn node_target_uses_preferred_address() {
    let targets = sorted_targets(DiscoveryRole::Node, &with_metadata(sample_cluster()));
    let expected = label_map(&[
        ("__address__", "10.0.0.1:10250"),
        ("instance", "n1"),
        ("node_name", "n1"),
        ("node_provider_id", "cloud://n1"),
        ("node_condition_diskpressure", "false"),
        ("node_label_zone", "a"),
        ("node_labelpresent_zone", "true"),
        ("node_address_Hostname", "n1.local"),
        ("node_address_InternalIP", "10.0.0.1"),
    ]);
    assert_eq!(targets, [expected]);
    let nowhere = json!([{ "metadata": { "name": "n2" }, "status": {} }]);
    let world = ClusterObjects {
        nodes: Some(parse_objects(nowhere)),
        ..ClusterObjects::default()
    };
    assert!(sorted_targets(DiscoveryRole::Node, &world).is_empty());
}

#[test]
fn service_has_one_target_per_port() {
    let common = [
        ("__address__", "web.shop.svc:80"),
        ("namespace", "shop"),
        ("service_type", "LoadBalancer"),
        ("service_cluster_ip", "10.2.0.1"),
        ("service_loadbalancer_ip", "192.0.2.1"),
        ("service_port_name", "http"),
        ("service_port_number", "80"),
        ("service_port_protocol", "TCP"),
    ];
    let expected = merge_labels(&[&common, &OF_SERVICE]);
    assert_eq!(
        sorted_targets(DiscoveryRole::Service, &sample_cluster()),
        [expected]
    );

    let team = [
        ("namespace_label_team", "red"),
        ("namespace_labelpresent_team", "true"),
    ];
    let with_team = merge_labels(&[&common, &OF_SERVICE, &team]);
    assert_eq!(
        sorted_targets(DiscoveryRole::Service, &with_metadata(sample_cluster())),
        [with_team]
    );

    let mut external = sample_service();
    external["spec"]["type"] = "ExternalName".into();
    external["spec"]["externalName"] = "web.example.com".into();
    let world = ClusterObjects {
        services: parse_objects(json!([external])),
        ..ClusterObjects::default()
    };
    let targets = sorted_targets(DiscoveryRole::Service, &world).remove(0);
    assert_eq!(targets["service_external_name"], "web.example.com");
    assert!(!targets.contains_key("service_cluster_ip"));
}

#[test]
fn pod_has_one_target_per_container_port() {
    let targets = sorted_targets(DiscoveryRole::Pod, &sample_cluster());
    let addresses: Vec<_> = targets
        .iter()
        .map(|target| (&*target["__address__"], &*target["pod_container_name"]))
        .collect();
    assert_eq!(
        addresses,
        [
            ("10.1.0.1", "before"),
            ("10.1.0.1", "quiet"),
            ("10.1.0.1:8080", "main"),
            ("10.1.0.1:9100", "extra"),
        ]
    );
    let of_container = [
        ("__address__", "10.1.0.1:8080"),
        ("namespace", "shop"),
        ("pod_container_name", "main"),
        ("pod_container_id", "containerd://c1"),
        ("pod_container_image", "web:1"),
        ("pod_container_init", "false"),
        ("pod_container_port_name", "http"),
        ("pod_container_port_number", "8080"),
        ("pod_container_port_protocol", "TCP"),
    ];
    assert_eq!(targets[2], merge_labels(&[&of_container, &OF_POD]));
    assert_eq!(targets[0]["pod_container_init"], "true");
    assert_eq!(targets[0]["pod_container_id"], "");

    let attached = sorted_targets(DiscoveryRole::Pod, &with_metadata(sample_cluster()));
    assert_eq!(attached.len(), 4);
    assert_eq!(attached[0]["node_label_zone"], "a");
    assert_eq!(attached[0]["node_name"], "n1");
    assert_eq!(attached[0]["namespace_label_team"], "red");
    // The node selector excludes the pod's node.
    let elsewhere = ClusterObjects {
        nodes: Some(Objects::new()),
        ..sample_cluster()
    };
    assert!(sorted_targets(DiscoveryRole::Pod, &elsewhere).is_empty());
    let mut starting = sample_pod();
    starting["status"]["podIP"] = Value::Null;
    let starting = ClusterObjects {
        pods: parse_objects(json!([starting])),
        ..ClusterObjects::default()
    };
    assert!(sorted_targets(DiscoveryRole::Pod, &starting).is_empty());
}

#[test]
fn endpoints_include_other_pod_ports() {
    let reference = json!({ "kind": "Pod", "namespace": "shop", "name": "web-1" });
    let endpoints = json!([{
        "metadata": { "name": "web", "namespace": "shop", "labels": { "a": "b" } },
        "subsets": [{
            "ports": [{ "name": "http", "port": 8080, "protocol": "TCP" }],
            "addresses": [{ "ip": "10.1.0.1", "nodeName": "n1", "targetRef": reference }],
            "notReadyAddresses": [{ "ip": "10.1.0.9", "hostname": "late",
                "targetRef": { "kind": "Node", "name": "n1" } }],
        }],
    }]);
    let world = ClusterObjects {
        endpoints: parse_objects(endpoints),
        ..sample_cluster()
    };
    let targets = sorted_targets(DiscoveryRole::Endpoints, &world);
    let common = [
        ("namespace", "shop"),
        ("endpoints_name", "web"),
        ("endpoints_label_a", "b"),
        ("endpoints_labelpresent_a", "true"),
    ];
    let address = [
        ("__address__", "10.1.0.1:8080"),
        ("endpoint_port_name", "http"),
        ("endpoint_port_protocol", "TCP"),
        ("endpoint_ready", "true"),
        ("endpoint_node_name", "n1"),
        ("endpoint_address_target_kind", "Pod"),
        ("endpoint_address_target_name", "web-1"),
        ("pod_container_name", "main"),
        ("pod_container_image", "web:1"),
        ("pod_container_init", "false"),
        ("pod_container_port_name", "http"),
        ("pod_container_port_number", "8080"),
        ("pod_container_port_protocol", "TCP"),
    ];
    assert_eq!(targets.len(), 3);
    assert_eq!(
        targets[0],
        merge_labels(&[&common, &address, &OF_POD, &OF_SERVICE])
    );
    let other = [
        ("__address__", "10.1.0.1:9100"),
        ("pod_container_name", "extra"),
        ("pod_container_image", "metrics:1"),
        ("pod_container_init", "false"),
        ("pod_container_port_name", ""),
        ("pod_container_port_number", "9100"),
        ("pod_container_port_protocol", "TCP"),
    ];
    assert_eq!(
        targets[1],
        merge_labels(&[&common, &other, &OF_POD, &OF_SERVICE])
    );
    assert_eq!(targets[2]["endpoint_ready"], "false");
    assert_eq!(targets[2]["endpoint_hostname"], "late");

    let attached = sorted_targets(DiscoveryRole::Endpoints, &with_metadata(world));
    let zones: Vec<_> = attached
        .iter()
        .map(|target| target.get("node_label_zone").map(String::as_str))
        .collect();
    assert_eq!(zones, [Some("a"), None, Some("a")]);
}

#[test]
fn secondary_ip_family_slices_are_skipped() {
    let slice = |family: &str, address: &str| {
        json!({
            "metadata": { "name": format!("web-{family}"), "namespace": "shop",
                "labels": { "kubernetes.io/service-name": "web" } },
            "addressType": family,
            "ports": [{ "name": "http", "port": 8080, "protocol": "TCP", "appProtocol": "h2c" }],
            "endpoints": [{
                "addresses": [address], "nodeName": "n1", "zone": "z1", "hostname": "h",
                "conditions": { "ready": true, "terminating": false },
                "deprecatedTopology": { "kubernetes.io/hostname": "n1" },
                "targetRef": { "kind": "Pod", "namespace": "shop", "name": "web-1" },
            }],
        })
    };

    let mut dual = sample_service();
    dual["spec"]["ipFamilyPolicy"] = "PreferDualStack".into();
    dual["spec"]["ipFamilies"] = json!(["IPv4", "IPv6"]);
    let slices = json!([slice("IPv4", "10.1.0.1"), slice("IPv6", "fd00::1")]);
    let single = ClusterObjects {
        slices: parse_objects(slices.clone()),
        ..sample_cluster()
    };
    assert_eq!(
        sorted_targets(DiscoveryRole::EndpointSlice, &single).len(),
        4
    );

    let world = ClusterObjects {
        slices: parse_objects(slices),
        services: parse_objects(json!([dual])),
        ..sample_cluster()
    };
    let targets = sorted_targets(DiscoveryRole::EndpointSlice, &world);
    let own = [
        ("__address__", "10.1.0.1:8080"),
        ("namespace", "shop"),
        ("endpointslice_name", "web-IPv4"),
        ("endpointslice_address_type", "IPv4"),
        ("endpointslice_label_kubernetes_io_service_name", "web"),
        (
            "endpointslice_labelpresent_kubernetes_io_service_name",
            "true",
        ),
        ("endpointslice_port_name", "http"),
        ("endpointslice_port", "8080"),
        ("endpointslice_port_protocol", "TCP"),
        ("endpointslice_port_app_protocol", "h2c"),
        ("endpointslice_endpoint_conditions_ready", "true"),
        ("endpointslice_endpoint_conditions_terminating", "false"),
        ("endpointslice_endpoint_hostname", "h"),
        ("endpointslice_endpoint_node_name", "n1"),
        ("endpointslice_endpoint_zone", "z1"),
        (
            "endpointslice_endpoint_topology_kubernetes_io_hostname",
            "n1",
        ),
        (
            "endpointslice_endpoint_topology_present_kubernetes_io_hostname",
            "true",
        ),
        ("endpointslice_address_target_kind", "Pod"),
        ("endpointslice_address_target_name", "web-1"),
        ("pod_container_name", "main"),
        ("pod_container_image", "web:1"),
        ("pod_container_init", "false"),
        ("pod_container_port_name", "http"),
        ("pod_container_port_number", "8080"),
        ("pod_container_port_protocol", "TCP"),
    ];

    assert_eq!(targets.len(), 2);
    assert_eq!(targets[0], merge_labels(&[&own, &OF_POD, &OF_SERVICE]));
    assert_eq!(targets[1]["__address__"], "10.1.0.1:9100");
    assert!(!targets[1].contains_key("endpointslice_port"));
}

#[test]
fn ingress_has_one_target_per_path() {
    let path = |path: Value| {
        json!({ "path": path, "pathType": "Prefix",
            "backend": { "service": { "name": "web", "port": { "number": 80 } } } })
    };
    let ingress = json!([{
        "metadata": { "name": "front", "namespace": "shop" },
        "spec": {
            "ingressClassName": "nginx",
            "tls": [{ "hosts": ["*.example.com"] }],
            "rules": [
                { "host": "shop.example.com", "http": { "paths": [path("/api".into()), path(Value::Null)] } },
                { "host": "a.b.example.com" },
            ],
        },
    }]);

    let world = ClusterObjects {
        ingresses: parse_objects(ingress),
        ..ClusterObjects::default()
    };
    let target = |host, scheme, path| {
        label_map(&[
            ("__address__", host),
            ("namespace", "shop"),
            ("ingress_name", "front"),
            ("ingress_class_name", "nginx"),
            ("ingress_host", host),
            ("ingress_scheme", scheme),
            ("ingress_path", path),
        ])
    };

    assert_eq!(
        sorted_targets(DiscoveryRole::Ingress, &world),
        [
            target("a.b.example.com", "http", "/"),
            target("shop.example.com", "https", "/"),
            target("shop.example.com", "https", "/api"),
        ]
    );
}

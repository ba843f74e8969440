//! Discovery from Consul, Nomad and other sources, against mock servers.

use serde_json::json as value;
use test_support::eventually;

use crate::discovery::graph::{
    MockServer, ReceivedRequest, Target, TestGraph, given, json, status, until_given,
};

/// Runs a discovery component until it has these addresses, and returns its targets.
pub(crate) async fn find(kind: &str, arguments: &str, addresses: &[&str]) -> Vec<Target> {
    let _graph = TestGraph::run(&format!(
        "discovery.{kind} \"x\" {{\n {arguments}\n}}\n\
         test.sink \"{kind}\" {{\n targets = discovery.{kind}.x.targets\n}}"
    ))
    .await;
    until_given(kind, "__address__", addresses).await;
    given(kind)
}

/// A target's labels with this prefix, sorted by name and with the prefix removed.
pub(crate) fn labels(target: &Target, prefix: &str) -> String {
    let own = target.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix(prefix)?;
        Some(format!("{name}={value}"))
    });
    own.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn consul_targets_have_tags_and_health() {
    let instance = |id: &str, address: &str, status: &str| {
        value!({
            "Node": { "Node": "n1", "Address": "10.0.0.1", "Meta": { "a-b": "c" },
                "TaggedAddresses": { "lan": "10.0.0.9" } },
            "Service": { "ID": id, "Service": "web", "Tags": ["blue", "new"], "Address": address,
                "Port": 80, "Meta": { "team": "t" } },
            "Checks": [{ "Status": "passing" }, { "Status": status }],
        })
    };
    let instances = value!([
        instance("1", "", "passing"),
        instance("2", "10.0.0.2", "critical")
    ]);

    let server = MockServer::start(move |request: &ReceivedRequest| {
        if request.header("x-consul-token") != "t0ken" {
            return status(403);
        }
        let (path, query) = request.path.split_once('?').unwrap();
        assert!(
            query.contains("stale") && query.contains("node-meta=a%3Ab"),
            "{query}"
        );
        match path {
            "/v1/agent/self" => json(r#"{"Config": {"Datacenter": "dc1"}}"#),
            "/v1/catalog/services" => {
                json(r#"{"web": ["blue", "new"], "old": ["new"], "consul": []}"#)
            }
            "/v1/health/service/web" if query.contains("tag=blue") => json(instances.to_string()),
            _ => status(500),
        }
    })
    .await;

    let arguments = format!(
        "server = \"{}\"\n token = \"t0ken\"\n tags = [\"blue\"]\n node_meta = {{a = \"b\"}}",
        server.url.strip_prefix("http://").unwrap()
    );
    let targets = find("consul", &arguments, &["10.0.0.1:80", "10.0.0.2:80"]).await;
    assert_eq!(
        labels(&targets[1], "__meta_consul_"),
        "address=10.0.0.1 dc=dc1 health=critical metadata_a_b=c namespace= node=n1 partition= service=web \
         service_address=10.0.0.2 service_id=2 service_metadata_team=t service_port=80 \
         tagged_address_lan=10.0.0.9 tags=,blue,new,"
    );
    assert_eq!(targets[0]["__meta_consul_health"], "passing");
}

#[tokio::test]
async fn discovers_nomad_services() {
    let server = MockServer::start(|request: &ReceivedRequest| match request.path.as_str() {
        "/v1/services?namespace=default&region=global&stale=" => json(
            r#"[{"Namespace": "default", "Services": [{"ServiceName": "web", "Tags": ["a"]}]}]"#,
        ),
        "/v1/service/web?namespace=default&region=global&stale=" => json(
            r#"[{"ID": "i", "ServiceName": "web", "Namespace": "default", "NodeID": "n",
                 "Datacenter": "dc", "Tags": ["a", "b"], "Address": "10.0.0.1", "Port": 8080}]"#,
        ),
        _ => status(404),
    })
    .await;
    let targets = find(
        "nomad",
        &format!("server = \"{}/\"", server.url),
        &["10.0.0.1:8080"],
    )
    .await;
    assert_eq!(
        labels(&targets[0], "__meta_nomad_"),
        "address=10.0.0.1 dc=dc namespace=default node_id=n service=web service_address=10.0.0.1 \
         service_id=i service_port=8080 tags=,a,b,"
    );
}

#[tokio::test]
async fn discovers_kubelet_pods_in_selected_namespaces() {
    let pod = |name: &str, namespace: &str, address: &str| {
        value!({
            "metadata": { "name": name, "namespace": namespace, "labels": { "app": "a" } },
            "spec": { "containers": [{ "name": "c", "image": "i", "ports": [{ "containerPort": 80 }] }] },
            "status": { "podIP": address, "phase": "Running" },
        })
    };
    let pods = value!({ "kind": "PodList", "items": [
        pod("a", "shop", "10.0.0.1"), pod("b", "other", "10.0.0.2"),
    ] });
    let server = MockServer::start(
        move |request: &ReceivedRequest| match request.path.as_str() {
            "/pods" => json(pods.to_string()),
            _ => status(404),
        },
    )
    .await;
    let arguments = format!("url = \"{}\"\n namespaces = [\"shop\"]", server.url);
    let targets = find("kubelet", &arguments, &["10.0.0.1:80"]).await;
    assert_eq!(targets[0]["__meta_kubernetes_pod_label_app"], "a");
}

#[tokio::test]
async fn marathon_targets_use_application_ports() {
    let apps = value!({ "apps": [
        { "id": "/mapped", "labels": { "a.b": "c" }, "tasks": [{ "id": "t1", "host": "h1", "ports": [31000, 31001] }],
          "container": { "docker": { "image": "i" }, "portMappings": [
              { "hostPort": 0, "labels": { "x": "1" } }, { "hostPort": 9000 } ] } },
        { "id": "/inside", "networks": [{ "mode": "container" }],
          "tasks": [{ "id": "t2", "host": "h2", "ipAddresses": [{ "ipAddress": "10.0.0.2" }] }],
          "container": { "portMappings": [{ "containerPort": 80 }] } },
        { "id": "/plain", "tasks": [{ "id": "t3", "host": "h3", "ports": [31002] }] },
    ] });
    let server =
        MockServer::start(
            move |request: &ReceivedRequest| match request.header("authorization") {
                "token=s3cret" => json(apps.to_string()),
                _ => status(401),
            },
        )
        .await;
    let arguments = format!("servers = [\"{}\"]\n auth_token = \"s3cret\"", server.url);
    let expected = ["10.0.0.2:80", "h1:31000", "h1:9000", "h3:31002"];
    let targets = find("marathon", &arguments, &expected).await;
    assert_eq!(server.requests()[0].path, "/v2/apps/?embed=apps.tasks");
    assert_eq!(
        labels(&targets[1], "__meta_marathon_"),
        "app=/mapped app_label_a_b=c image=i port_index=0 port_mapping_label_x=1 task=t1"
    );
}

#[tokio::test]
async fn discovers_puppetdb_resources_by_query() {
    let resources = value!([{
        "certname": "edinburgh", "resource": "r", "type": "Class", "title": "T", "exported": false,
        "tags": ["a", "b"], "file": "f", "environment": "prod",
        "parameters": { "port": 80, "hosts": ["x", "y"], "deep": { "er": true }, "none": "" },
    }]);
    let server = MockServer::start(move |request: &ReceivedRequest| {
        assert_eq!(
            (&*request.path, &*request.body),
            ("/pdb/query/v4", r#"{"query":"q"}"#)
        );
        json(resources.to_string())
    })
    .await;
    let arguments = format!(
        "url = \"{}\"\n query = \"q\"\n include_parameters = true",
        server.url
    );
    let targets = find("puppetdb", &arguments, &["edinburgh:80"]).await;
    assert_eq!(
        labels(&targets[0], "__meta_puppetdb_"),
        "certname=edinburgh environment=prod exported=false file=f parameter_deep_er=true \
         parameter_hosts=x,y parameter_port=80 query=q resource=r tags=,a,b, title=T type=Class"
    );
}

#[tokio::test]
async fn eureka_accepts_single_object_instead_of_list() {
    let apps = value!({ "applications": { "application": { "name": "APP", "instance": {
        "instanceId": "i", "hostName": "h", "ipAddr": "10.0.0.1", "status": "UP", "countryId": 1,
        "port": { "$": 8080, "@enabled": "true" },
        "dataCenterInfo": { "@class": "x", "name": "MyOwn" }, "metadata": { "@class": "y", "a-b": "c" },
    } } } });
    let server = MockServer::start(
        move |request: &ReceivedRequest| match request.path.as_str() {
            "/eureka/apps" => json(apps.to_string()),
            _ => status(404),
        },
    )
    .await;
    let targets = find(
        "eureka",
        &format!("server = \"{}/eureka\"", server.url),
        &["h:8080"],
    )
    .await;
    assert_eq!(targets[0]["instance"], "i");
    assert_eq!(
        labels(&targets[0], "__meta_eureka_app_"),
        "instance_country_id=1 instance_datacenterinfo_name=MyOwn instance_healthcheck_url= \
         instance_homepage_url= instance_hostname=h instance_id=i instance_ip_addr=10.0.0.1 \
         instance_metadata_a_b=c instance_port=8080 instance_port_enabled=true \
         instance_secure_vip_address= instance_status=UP instance_statuspage_url= instance_vip_address= \
         name=APP"
    );
}

#[tokio::test]
async fn discovers_swarm_tasks_services_and_nodes() {
    let server = MockServer::start(|request: &ReceivedRequest| {
        let (path, filters) = request.path.split_once("?filters=").unwrap();
        let response = match path {
            "/nodes" => value!([{ "ID": "n1",
                "Spec": { "Role": "manager", "Availability": "active", "Labels": { "zone": "a" } },
                "Description": { "Hostname": "h", "Platform": { "Architecture": "x86_64", "OS": "linux" },
                    "Engine": { "EngineVersion": "27" } },
                "Status": { "State": "ready", "Addr": "10.0.0.1" },
                "ManagerStatus": { "Leader": true, "Reachability": "reachable", "Addr": "10.0.0.1:2377" } }]),
            "/services" => value!([{ "ID": "s1",
                "Spec": { "Name": "web", "Mode": { "Replicated": { "Replicas": 1 } },
                    "TaskTemplate": { "ContainerSpec": { "Image": "i" } } },
                "Endpoint": { "Ports": [{ "Protocol": "tcp", "PublishedPort": 8080, "PublishMode": "ingress" },
                        { "Protocol": "udp", "PublishedPort": 53 }],
                    "VirtualIPs": [{ "NetworkID": "net", "Addr": "10.1.0.2/24" }] } }]),
            "/tasks" => {
                assert_ne!(filters, "%7B%7D", "they are filtered");
                value!([{ "ID": "t1", "ServiceID": "s1", "NodeID": "n1", "Slot": 1, "DesiredState": "running",
                    "Status": { "State": "running", "ContainerStatus": { "ContainerID": "c" },
                        "PortStatus": { "Ports": [{ "Protocol": "tcp", "PublishedPort": 9000, "PublishMode": "host" }] } },
                    "NetworksAttachments": [{ "Network": { "ID": "net" }, "Addresses": ["10.1.0.3/24"] }] }])
            }
            "/networks" => value!([{ "Id": "net", "Name": "ingress", "Scope": "swarm", "Ingress": true }]),
            _ => return status(404),
        };
        json(response.to_string())
    })
    .await;
    let filter = "filter {\n name = \"desired-state\"\n values = [\"running\"]\n}";
    for (role, expected) in [
        ("nodes", &["10.0.0.1:80"][..]),
        ("services", &["10.1.0.2:8080"]),
        ("tasks", &["10.0.0.1:9000", "10.1.0.3:8080"]),
    ] {
        let arguments = format!("host = \"{}\"\n role = \"{role}\"\n {filter}", server.url);
        let targets = find("dockerswarm", &arguments, expected).await;
        let all = labels(&targets[targets.len() - 1], "__meta_dockerswarm_");
        let some = match role {
            "nodes" => "node_manager_leader=true node_manager_reachability=reachable node_platform",
            "services" => {
                "network_scope=swarm service_endpoint_port_name= service_endpoint_port_publish_mode=ingress"
            }
            _ => {
                "service_mode=replicated service_name=web task_container_id=c task_desired_state=running"
            }
        };
        assert!(all.contains(some), "{all}\nnot: {some}");
    }
}

/// The AWS credentials for these tests.
const KEYS: &str = "access_key = \"ME\"\n secret_key = \"s3cret\"";

#[tokio::test]
async fn ec2_discovery_follows_pagination() {
    const INSTANCES: &str = "<item><ownerId>42</ownerId><instancesSet>
        <item><instanceId>i-1</instanceId><imageId>ami-1</imageId><instanceType>m7g.large</instanceType>
          <instanceState><code>16</code><name>running</name></instanceState><architecture>arm64</architecture>
          <placement><availabilityZone>eu-west-1a</availabilityZone></placement>
          <privateDnsName>ip-10-0-0-1</privateDnsName><privateIpAddress>10.0.0.1</privateIpAddress>
          <dnsName>ec2-1</dnsName><ipAddress>1.2.3.4</ipAddress><subnetId>s-1</subnetId><vpcId>v-1</vpcId>
          <tagSet><item><key>team/name</key><value>a &amp; b</value></item></tagSet><networkInterfaceSet>
            <item><subnetId>s-1</subnetId><attachment><deviceIndex>0</deviceIndex></attachment><ipv6AddressesSet/></item>
            <item><subnetId>s-2</subnetId><attachment><deviceIndex>1</deviceIndex></attachment><ipv6AddressesSet>
              <item><ipv6Address>fd00::1</ipv6Address><isPrimaryIpv6>false</isPrimaryIpv6></item>
              <item><ipv6Address>fd00::2</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item>
            </ipv6AddressesSet></item>
          </networkInterfaceSet></item>
        <item><instanceId>i-2</instanceId><instanceState><name>terminated</name></instanceState></item>
        </instancesSet></item>";
    const SECOND: &str = "<item><instancesSet><item><instanceId>i-3</instanceId><vpcId>v-1</vpcId><networkInterfaceSet>
        <item><subnetId>s-1</subnetId><ipv6AddressesSet><item><ipv6Address>fd00::3</ipv6Address></item></ipv6AddressesSet>
        </item></networkInterfaceSet></item></instancesSet></item>";

    let server = MockServer::start(|request: &ReceivedRequest| {
        let credential = "AWS4-HMAC-SHA256 Credential=ME/";
        let authorization = request.header("authorization");
        if !authorization.starts_with(credential) || !authorization.contains("/eu-west-1/ec2/aws4_request") {
            return status(401);
        }
        let filters = "Filter.1.Name=tag%3Ateam&Filter.1.Value.1=a&Filter.1.Value.2=b";
        let page = |instances: &str, next: &str| {
            json(format!(
                "<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><reservationSet>\
                 {instances}</reservationSet><nextToken>{next}</nextToken></DescribeInstancesResponse>"
            ))
        };
        let instances = "Action=DescribeInstances&Version=2016-11-15&MaxResults=1000&";
        match request.body.strip_prefix(instances) {
            Some(rest) if rest == filters => page(INSTANCES, "a/b"),
            Some(rest) if rest == format!("{filters}&NextToken=a%2Fb") => page(SECOND, ""),
            None if request.body == "Action=DescribeAvailabilityZones&Version=2016-11-15" => json(
                "<R><availabilityZoneInfo><item><zoneName>eu-west-1a</zoneName><zoneId>euw1-az2</zoneId></item>\
                 </availabilityZoneInfo></R>",
            ),
            _ => status(400),
        }
    })
    .await;

    let arguments = format!(
        "endpoint = \"{}\"\n region = \"eu-west-1\"\n port = 9100\n {KEYS}\n \
         filter {{\n name = \"tag:team\"\n values = [\"a\", \"b\"]\n}}",
        server.url
    );
    let targets = find("ec2", &arguments, &["10.0.0.1:9100", "[fd00::3]:9100"]).await;
    assert_eq!(
        labels(&targets[0], "__meta_ec2_"),
        "ami=ami-1 architecture=arm64 availability_zone=eu-west-1a availability_zone_id=euw1-az2 \
         default_ipv6_address=fd00::2 instance_id=i-1 instance_state=running instance_type=m7g.large \
         ipv6_addresses=,fd00::1,fd00::2, owner_id=42 primary_ipv6_addresses=,,fd00::2, primary_subnet_id=s-1 \
         private_dns_name=ip-10-0-0-1 private_ip=10.0.0.1 public_dns_name=ec2-1 public_ip=1.2.3.4 region=eu-west-1 \
         subnet_id=,s-1,s-2, tag_team_name=a & b vpc_id=v-1"
    );
}

#[tokio::test]
async fn lightsail_discovery_follows_pagination() {
    let instances = value!([{
        "name": "web", "privateIpAddress": "10.0.0.1", "publicIpAddress": "1.2.3.4", "blueprintId": "debian",
        "bundleId": "nano", "supportCode": "1/i", "ipv6Addresses": ["fd00::1"], "state": { "code": 16, "name": "running" },
        "location": { "availabilityZone": "eu-west-1a" }, "tags": [{ "key": "a-b", "value": "c" }, { "key": "alone" }],
    }]);
    let server = MockServer::start(move |request: &ReceivedRequest| {
        assert_eq!(
            request.header("x-amz-target"),
            "Lightsail_20161128.GetInstances"
        );
        let response = match request.body.as_str() {
            "{}" => value!({ "instances": instances, "nextPageToken": "next" }),
            r#"{"pageToken":"next"}"# => {
                value!({ "instances": [{ "privateIpAddress": "10.0.0.2" }] })
            }
            _ => return status(400),
        };
        json(response.to_string())
    })
    .await;

    let arguments = format!(
        "endpoint = \"{}\"\n region = \"eu-west-1\"\n {KEYS}",
        server.url
    );
    let targets = find("lightsail", &arguments, &["10.0.0.1:80", "10.0.0.2:80"]).await;
    assert_eq!(
        labels(&targets[0], "__meta_lightsail_"),
        "availability_zone=eu-west-1a blueprint_id=debian bundle_id=nano instance_name=web instance_state=running \
         instance_support_code=1/i ipv6_addresses=,fd00::1, private_ip=10.0.0.1 public_ip=1.2.3.4 region=eu-west-1 \
         tag_a_b=c"
    );
}

#[tokio::test]
async fn discovers_own_process() {
    let graph = TestGraph::run(
        "discovery.process \"x\" { }\ntest.sink \"process\" {\n targets = discovery.process.x.targets\n}",
    )
    .await;
    let own = std::process::id().to_string();
    let is_own = |target: &Target| target.get("__process_pid__") == Some(&own);
    eventually(async || given("process").iter().any(is_own)).await;
    let targets = given("process").into_iter().find(is_own).unwrap();
    let program = std::env::current_exe().unwrap();
    assert_eq!(targets["__meta_process_exe"], program.display().to_string());
    assert!(graph.health("discovery.process.x").await.0);
}

use serde_json::json;
use support::testing::{decode, mock_server};

use super::*;

/// Arguments for a server that sends these responses in order.
async fn mock_arguments(role: &str, extra: &str, responses: Vec<(u16, String)>) -> Arguments {
    let address = mock_server(responses).await;
    let account = "region = \"r\"\naccess_key = \"a\"\nsecret_key = \"b\"";
    let concurrency = u8::from(!matches!(role, "ec2" | "lightsail"));
    decode(&format!("role = {role:?}\nendpoint = \"http://{address}\"\nrequest_concurrency = {concurrency}\n{account}\n{extra}")).unwrap()
}

async fn discover_targets(
    role: &str,
    extra: &str,
    responses: Vec<(u16, String)>,
) -> Result<Vec<Target>, ComponentError> {
    AwsDiscovery::new(mock_arguments(role, extra, responses).await)?
        .targets()
        .await
}

fn ok_response(body: impl ToString) -> (u16, String) {
    (200, body.to_string())
}

fn result_response(action: &str, body: &str) -> (u16, String) {
    ok_response(format!(
        "<Response><{action}Result>{body}</{action}Result></Response>"
    ))
}

fn error_response(code: &str) -> (u16, String) {
    (
        400,
        format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"),
    )
}

/// Each expectation is an address followed by `label=value` pairs.
#[track_caller]
fn assert_targets(targets: &[Target], role: &str, expected: &[&str]) {
    assert_eq!(targets.len(), expected.len(), "{targets:?}");
    for (target, expected) in targets.iter().zip(expected) {
        let mut words = expected.split_whitespace();
        assert_eq!(target.get("__address__"), words.next());
        for (name, value) in words.map(|word| word.split_once('=').unwrap()) {
            assert_eq!(
                target.get(&format!("__meta_{role}_{name}")),
                Some(value),
                "{name}"
            );
        }
    }
}

#[tokio::test]
async fn ecs_task_has_the_address_of_its_interface_or_host() {
    let details = json!([{"name": "privateIPv4Address", "value": "10.0.0.1"}, {"name": "networkInterfaceId", "value": "eni"}]);
    let responses = vec![
        ok_response(json!({"clusterArns": [], "nextToken": "2"})),
        ok_response(json!({"clusterArns": ["c"]})),
        ok_response(json!({"clusters": [{"clusterArn": "c", "clusterName": "shop"}]})),
        ok_response(json!({"taskArns": ["1", "2", "3"]})),
        ok_response(json!({"tasks": [
            {"group": "service:web", "attachments": [{"type": "ElasticNetworkInterface", "details": details}]},
            {"containerInstanceArn": "host"},
            {"lastStatus": "PROVISIONING"},
        ]})),
        ok_response(
            json!({"services": [{"serviceName": "web", "tags": [{"key": "a-b", "value": "c"}]}]}),
        ),
        ok_response(
            json!({"containerInstances": [{"containerInstanceArn": "host", "ec2InstanceId": "i"}]}),
        ),
        ok_response(
            "<R><reservationSet><item><instancesSet><item><instanceId>i</instanceId>\
            <privateIpAddress>10.0.0.2</privateIpAddress></item></instancesSet></item></reservationSet></R>",
        ),
        ok_response(
            "<R><networkInterfaceSet><item><networkInterfaceId>eni</networkInterfaceId>\
            <association><publicIp>192.0.2.1</publicIp></association></item></networkInterfaceSet></R>",
        ),
    ];

    let arguments = mock_arguments("ecs", "", responses).await;
    let session = arguments
        .client(ecs::SERVICE, 1)
        .unwrap()
        .session()
        .await
        .unwrap();
    let ec2 = arguments
        .client(ec2::EC2, 1)
        .unwrap()
        .session()
        .await
        .unwrap();

    let targets = ecs::list_targets(&session, &ec2, &arguments).await.unwrap();
    assert_targets(
        &targets,
        "ecs",
        &[
            "10.0.0.1:80 network_mode=awsvpc public_ip=192.0.2.1 service=web tag_service_a_b=c",
            "10.0.0.2:80 network_mode=bridge ec2_instance_id=i cluster=shop",
        ],
    );
}

#[tokio::test]
async fn elasticache_selects_replication_groups_and_serverless_caches() {
    let endpoint = "<Endpoint><Address>cache</Address><Port>6379</Port></Endpoint>";
    let nodes = format!(
        "<CacheClusters><CacheCluster><CacheClusterId>other</CacheClusterId></CacheCluster>\
         <CacheCluster><ReplicationGroupId>group</ReplicationGroupId>\
         <CacheNodes><CacheNode>{endpoint}</CacheNode></CacheNodes></CacheCluster></CacheClusters>"
    );
    let serverless = format!(
        "<ServerlessCaches><member><ServerlessCacheName>carts</ServerlessCacheName>{endpoint}\
         <CreateTime>2026-01-02T03:04:05.678Z</CreateTime>\
         <SubnetIds><SubnetId>a</SubnetId><SubnetId>b</SubnetId></SubnetIds></member></ServerlessCaches>"
    );
    let responses = vec![
        result_response("DescribeCacheClusters", &nodes),
        result_response("DescribeServerlessCaches", &serverless),
        result_response(
            "ListTagsForResource",
            "<TagList><Tag><Key>a</Key><Value>b</Value></Tag></TagList>",
        ),
        error_response("InvalidServerlessCacheStateFault"),
    ];

    let clusters = r#"clusters = ["arn:aws:elasticache:r:1:replicationgroup:group", "carts"]"#;
    assert_targets(
        &discover_targets("elasticache", clusters, responses)
            .await
            .unwrap(),
        "elasticache",
        &[
            "cache:6379 deployment_option=node cache_cluster_tag_a=b",
            "cache:6379 serverless_cache_subnet_id_1=b serverless_cache_create_time=2026-01-02T03:04:05Z",
        ],
    );
}

#[tokio::test]
async fn msk_lists_brokers_and_controllers_of_provisioned_clusters() {
    let responses = vec![
        ok_response(
            json!({"clusterInfoList": [{"clusterType": "SERVERLESS"}, {"clusterType": "PROVISIONED", "tags": {"a": "b"}}]}),
        ),
        ok_response(
            json!({"nodeInfoList": [{"brokerNodeInfo": {"brokerId": 1.0, "endpoints": ["b"]}}], "nextToken": "2"}),
        ),
        ok_response(json!({"nodeInfoList": [{"controllerNodeInfo": {"endpoints": ["c"]}}]})),
    ];
    assert_targets(
        &discover_targets("msk", "port = 11001", responses)
            .await
            .unwrap(),
        "msk",
        &[
            "b:11001 node_type=BROKER broker_id=1 cluster_tag_a=b",
            "c:11001 node_type=CONTROLLER controller_endpoint_index=0",
        ],
    );
}

#[tokio::test]
async fn rds_omits_instances_without_an_address() {
    let clusters = "<DBClusters><DBCluster><Engine>aurora</Engine></DBCluster></DBClusters>";
    let instances = "<DBInstances><DBInstance><Engine>aurora</Engine></DBInstance>\
        <DBInstance><Endpoint><Address>db</Address><Port>5432</Port></Endpoint></DBInstance></DBInstances>";
    let responses = vec![
        result_response("DescribeDBClusters", clusters),
        result_response("DescribeDBInstances", instances),
    ];
    assert_targets(
        &discover_targets("rds", "", responses).await.unwrap(),
        "rds",
        &["db:80 cluster_engine=aurora instance_endpoint_port=5432"],
    );
}

#[tokio::test]
async fn errors_name_their_cause() {
    for (responses, cause) in [
        (
            vec![error_response("AccessDenied")],
            "for DescribeDBClusters: AccessDenied",
        ),
        (vec![ok_response("<a>")], "invalid RDS response"),
        (
            vec![result_response("DescribeDBClusters", "<Marker>1</Marker>"); 2],
            "same page token",
        ),
    ] {
        let error = discover_targets("rds", "", responses)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(cause), "{error}");
    }
    let error = decode::<Arguments>("role = \"ec2\"\nclusters = [\"a\"]").unwrap_err();
    assert!(error.contains("requires the role ecs"), "{error}");
}

#[tokio::test]
async fn unrelated_pages_and_endless_listings_are_errors() {
    let html = "<html><body>maintenance</body></html>";
    for (role, page, cause) in [
        ("ec2", html, "no list of reservations"),
        ("rds", html, "no result"),
        ("elasticache", html, "no result"),
        (
            "ec2",
            "<R><reservationSet/><nextToken>1</nextToken></R>",
            "same page token",
        ),
        ("lightsail", r#"{"nextPageToken": "1"}"#, "same page token"),
    ] {
        let error = discover_targets(role, "", vec![ok_response(page); 3])
            .await
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{role}: {error}");
    }
}

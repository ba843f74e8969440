use std::{collections::HashMap, fs, path::Path};

use axum::{Router, http::StatusCode, response::IntoResponse};
use http::{HeaderMap, Method, Uri};
use protos::otlp::{
    ExportTraceServiceRequest, Message,
    common::v1::{AnyValue, KeyValue, any_value::Value},
    resource::v1::Resource as OtlpResource,
    trace::v1::ResourceSpans,
};
use support::testing::decode;
use syntax::stdlib::Environment;

use super::*;

/// Fake environment variables and host name.
struct FakeEnvironment(HashMap<&'static str, String>);

impl Environment for FakeEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }

    fn hostname(&self) -> Option<String> {
        Some("web-1".to_owned())
    }
}

/// A fake host environment.
#[derive(Default)]
struct FakeHost {
    variables: &'static [(&'static str, &'static str)],
    files: &'static [(&'static str, &'static str)],
    /// Metadata responses by path and query.
    responses: &'static [(&'static str, &'static str)],
    /// A header that GET requests must have.
    header: Option<(&'static str, &'static str)>,
}

/// Runs detection on a fake host. Returns the attributes and errors.
async fn run_detectors(arguments: &str, host: FakeHost) -> (Vec<(String, String)>, Vec<String>) {
    let arguments: Arguments = decode(&format!("{arguments}\noutput {{ }}")).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mock_address = listener.local_addr().unwrap().to_string();
    let responses = host.responses;
    let header = host.header;
    let handler = move |method: Method, uri: Uri, headers: HeaderMap| async move {
        let wanted = header.filter(|_| method == Method::GET);
        if wanted.is_some_and(|(name, value)| headers.get(name).is_none_or(|found| found != value))
        {
            return StatusCode::UNAUTHORIZED.into_response();
        }
        let path = uri.path_and_query().unwrap().as_str();
        match responses.iter().find(|(known, _)| *known == path) {
            Some((_, text)) => text.into_response(),
            None => StatusCode::NOT_FOUND.into_response(),
        }
    };
    let server = tokio::spawn(async move {
        axum::serve(listener, Router::new().fallback(handler))
            .await
            .unwrap();
    });

    let root = tempfile::tempdir().unwrap();
    for (path, text) in host.files {
        let path = root.path().join(path.trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap_or(Path::new("/"))).unwrap();
        fs::write(path, text).unwrap();
    }
    let variables = host
        .variables
        .iter()
        .map(|(name, value)| (*name, (*value).to_owned()));
    let host_env = HostEnvironment {
        environment: Arc::new(FakeEnvironment(variables.collect())),
        root: root.path().to_owned(),
        mock_address: Some(mock_address),
        ..HostEnvironment::new(Duration::from_secs(5)).unwrap()
    };

    let (found, failures) = arguments.detect(&host_env).await;
    server.abort();
    let texts = found.attributes.iter();
    let texts = texts.map(|(name, value)| (name.clone(), value.view().to_text().into_owned()));
    let mut texts: Vec<_> = texts.collect();
    texts.sort();
    (texts, failures)
}

/// Runs one detector with its default attributes.
async fn detect_defaults(detector: &str, host: FakeHost) -> String {
    let (found, failures) = run_detectors(&format!("detectors = [\"{detector}\"]"), host).await;
    assert_eq!(failures, [""; 0], "{detector}");
    let pairs = found.iter().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn ec2_detects_instance_and_tags() {
    let ec2 = FakeHost {
        responses: &[
            ("/latest/api/token", "t0ken"),
            ("/latest/meta-data/instance-id", "i-1"),
            ("/latest/meta-data/hostname", "ip-10-0-0-1"),
            ("/latest/meta-data/tags/instance", "team\nother"),
            ("/latest/meta-data/tags/instance/team", "shop"),
            ("/latest/meta-data/tags/instance/other", "x"),
            (
                "/latest/dynamic/instance-identity/document",
                r#"{"region": "eu-central-1", "accountId": "42", "availabilityZone": "eu-central-1a",
                    "instanceId": "i-1", "imageId": "ami-1", "instanceType": "m5.large"}"#,
            ),
        ],
        header: Some(("x-aws-ec2-metadata-token", "t0ken")),
        ..FakeHost::default()
    };

    let arguments = "detectors = [\"ec2\"]\nec2 {\ntags = [\"^te\"]\ntags_from_imds = true\n\
                     resource_attributes {\nhost.image.id {\nenabled = false\n}\n}\n}";
    let (found, failures) = run_detectors(arguments, ec2).await;
    assert_eq!(failures, [""; 0]);
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(
        found,
        [
            pair("cloud.account.id", "42"),
            pair("cloud.availability_zone", "eu-central-1a"),
            pair("cloud.platform", "aws_ec2"),
            pair("cloud.provider", "aws"),
            pair("cloud.region", "eu-central-1"),
            pair("ec2.tag.team", "shop"),
            pair("host.id", "i-1"),
            pair("host.name", "ip-10-0-0-1"),
            pair("host.type", "m5.large"),
        ]
    );
}

#[tokio::test]
async fn detectors_match_the_collector() {
    let with_responses = |responses| FakeHost {
        responses,
        ..FakeHost::default()
    };
    let variables = |variables| FakeHost {
        variables,
        ..FakeHost::default()
    };

    let table = [
        (
            "ecs",
            FakeHost {
                variables: &[("ECS_CONTAINER_METADATA_URI_V4", "http://169.254.170.2/v4/1")],
                responses: &[
                    ("/v4/1", r#"{"DockerId": "self"}"#),
                    (
                        "/v4/1/task",
                        r#"{"TaskARN": "arn:aws:ecs:r1:42:task/c1/t1", "Cluster": "c1", "Family": "f",
                            "Revision": "3", "LaunchType": "FARGATE", "Containers": [
                            {"DockerId": "self", "Type": "NORMAL", "KnownStatus": "RUNNING",
                             "LogDriver": "awslogs", "LogOptions": {"awslogs-group": "no"}},
                            {"DockerId": "app", "Type": "NORMAL", "KnownStatus": "RUNNING",
                             "LogDriver": "awslogs", "LogOptions": {"awslogs-group": "g",
                             "awslogs-region": "r1", "awslogs-stream": "s"}}]}"#,
                    ),
                ],
                ..FakeHost::default()
            },
            "aws.ecs.cluster.arn=arn:aws:ecs:r1:42:cluster/c1 aws.ecs.launchtype=fargate \
             aws.ecs.task.arn=arn:aws:ecs:r1:42:task/c1/t1 aws.ecs.task.family=f \
             aws.ecs.task.id=t1 aws.ecs.task.revision=3 \
             aws.log.group.arns=[\"arn:aws:logs:r1:42:log-group:g\"] aws.log.group.names=[\"g\"] \
             aws.log.stream.arns=[\"arn:aws:logs:r1:42:log-group:g:log-stream:s\"] \
             aws.log.stream.names=[\"s\"] cloud.account.id=42 cloud.platform=aws_ecs \
             cloud.provider=aws cloud.region=r1",
        ),
        (
            "eks",
            variables(&[
                ("KUBERNETES_SERVICE_HOST", "10.0.0.1"),
                (
                    "AWS_WEB_IDENTITY_TOKEN_FILE",
                    "/var/run/secrets/eks.amazonaws.com/token",
                ),
            ]),
            "cloud.platform=aws_eks cloud.provider=aws",
        ),
        (
            "lambda",
            variables(&[
                ("AWS_LAMBDA_FUNCTION_NAME", "f"),
                ("AWS_REGION", "r1"),
                ("AWS_LAMBDA_LOG_STREAM_NAME", "s"),
            ]),
            "aws.log.stream.names=[\"s\"] cloud.platform=aws_lambda cloud.provider=aws \
             cloud.region=r1 faas.instance=s faas.name=f",
        ),
        (
            "elasticbeanstalk",
            FakeHost {
                files: &[(
                    "/var/elasticbeanstalk/xray/environment.conf",
                    r#"{"deployment_id": 7, "environment_name": "prod", "version_label": "v1"}"#,
                )],
                ..FakeHost::default()
            },
            "cloud.platform=aws_elastic_beanstalk cloud.provider=aws deployment.environment=prod \
             service.instance.id=7 service.version=v1",
        ),
        (
            "heroku",
            variables(&[
                ("HEROKU_APP_ID", "a"),
                ("HEROKU_DYNO_ID", "d"),
                ("HEROKU_APP_NAME", "n"),
            ]),
            "cloud.provider=heroku heroku.app.id=a service.instance.id=d service.name=n",
        ),
        (
            "env",
            variables(&[("OTEL_RESOURCE_ATTRIBUTES", " a=1, b = x%20y+z ,c=")]),
            "a=1 b=x y z c=",
        ),
        (
            "dynatrace",
            FakeHost {
                files: &[(
                    "/var/lib/dynatrace/enrichment/dt_host_metadata.properties",
                    "dt.entity.host=HOST-1\nother=x\nhost.name=web\nbroken\n",
                )],
                ..FakeHost::default()
            },
            "dt.entity.host=HOST-1 host.name=web",
        ),
        (
            "consul",
            with_responses(&[(
                "/v1/agent/self?",
                r#"{"Config": {"NodeName": "n", "Datacenter": "dc1", "NodeID": "id"}, "Meta": {}}"#,
            )]),
            "cloud.region=dc1 host.id=id host.name=n",
        ),
        (
            "azure",
            FakeHost {
                header: Some(("metadata", "true")),
                ..with_responses(&[(
                    "/metadata/instance/compute?api-version=2020-09-01&format=json",
                    r#"{"location": "westeurope", "name": "vm1", "vmId": "id", "vmSize": "D2",
                        "subscriptionId": "sub", "resourceGroupName": "group", "zone": "1",
                        "osProfile": {"computerName": "web"}}"#,
                )])
            },
            "azure.resourcegroup.name=group azure.vm.name=vm1 azure.vm.size=D2 \
             cloud.account.id=sub cloud.platform=azure.vm cloud.provider=azure \
             cloud.region=westeurope host.id=id host.name=web",
        ),
        (
            "gcp",
            FakeHost {
                header: Some(("metadata-flavor", "Google")),
                ..with_responses(&[
                    ("/computeMetadata/v1/project/project-id", "p"),
                    (
                        "/computeMetadata/v1/instance/machine-type",
                        "projects/1/machineTypes/e2",
                    ),
                    (
                        "/computeMetadata/v1/instance/zone",
                        "projects/1/zones/us-central1-c",
                    ),
                    ("/computeMetadata/v1/instance/id", "77"),
                    ("/computeMetadata/v1/instance/name", "vm"),
                    (
                        "/computeMetadata/v1/instance/attributes/created-by",
                        "projects/1/zones/z/instanceGroupManagers/group",
                    ),
                ])
            },
            "cloud.account.id=p cloud.availability_zone=us-central1-c \
             cloud.platform=gcp_compute_engine cloud.provider=gcp cloud.region=us-central1 \
             gcp.gce.instance_group_manager.name=group gcp.gce.instance_group_manager.zone=z \
             host.id=77 host.name=vm host.type=projects/1/machineTypes/e2",
        ),
        (
            "digitalocean",
            with_responses(&[(
                "/metadata/v1.json",
                r#"{"droplet_id": 5, "hostname": "h", "region": "nyc3"}"#,
            )]),
            "cloud.provider=digitalocean cloud.region=nyc3 host.id=5 host.name=h",
        ),
        (
            "upcloud",
            with_responses(&[(
                "/metadata/v1.json",
                r#"{"cloud_name": "upcloud", "instance_id": "i", "hostname": "h", "region": "fi"}"#,
            )]),
            "cloud.provider=upcloud cloud.region=fi host.id=i host.name=h",
        ),
        (
            "vultr",
            with_responses(&[(
                "/v1.json",
                r#"{"hostname": "h", "instanceid": "1", "region": {"regioncode": "EWR"}}"#,
            )]),
            "cloud.provider=vultr cloud.region=ewr host.id=1 host.name=h",
        ),
        (
            "hetzner",
            with_responses(&[
                ("/hetzner/v1/metadata/hostname", "h"),
                ("/hetzner/v1/metadata/instance-id", "9"),
                ("/hetzner/v1/metadata/region", "eu-central"),
                ("/hetzner/v1/metadata/availability-zone", "fsn1-dc8"),
            ]),
            "cloud.availability_zone=fsn1-dc8 cloud.provider=hetzner cloud.region=eu-central \
             host.id=9 host.name=h",
        ),
        (
            "nova",
            with_responses(&[
                (
                    "/openstack/latest/meta_data.json",
                    r#"{"uuid": "u", "hostname": "h", "availability_zone": "nova"}"#,
                ),
                ("/latest/meta-data/instance-type", "m1.small"),
            ]),
            "cloud.availability_zone=nova cloud.platform=openstack_nova cloud.provider=openstack \
             host.id=u host.name=h host.type=m1.small",
        ),
        (
            "scaleway",
            with_responses(&[(
                "/conf?format=json",
                r#"{"id": "i", "name": "n", "organization": "o", "commercial_type": "DEV1-S",
                    "image": {"id": "ii", "name": "in"}, "location": {"zone_id": "fr-par-1"}}"#,
            )]),
            "cloud.account.id=o cloud.availability_zone=fr-par-1 \
             cloud.platform=scaleway_cloud_compute cloud.provider=scaleway_cloud \
             cloud.region=fr-par host.id=i host.image.id=ii host.image.name=in host.name=n \
             host.type=DEV1-S",
        ),
        (
            "akamai",
            with_responses(&[
                ("/v1/token", r#"["tok"]"#),
                (
                    "/v1/instance",
                    r#"{"id": 3, "label": "n", "region": "us-iad"}"#,
                ),
            ]),
            "cloud.provider=akamai_cloud cloud.region=us-iad host.id=3 host.name=n",
        ),
    ];

    for (detector, host, expected) in table {
        assert_eq!(
            detect_defaults(detector, host).await,
            expected,
            "{detector}"
        );
    }
}

#[tokio::test]
async fn system_detector_reads_host_files() {
    let host = FakeHost {
        files: &[
            (
                "/etc/hosts",
                "127.0.0.1 localhost\n10.0.0.1 web-1.example.com web-1 # us\n",
            ),
            ("/etc/machine-id", "abc\n"),
            (
                "/etc/os-release",
                "NAME=\"Debian GNU/Linux\"\nID=debian\nVERSION_ID=\"13\"\n",
            ),
            ("/etc/debian_version", "13.1\n"),
            (
                "/proc/cpuinfo",
                "vendor_id\t: AuthenticAMD\ncache size\t: 512 KB\n\nvendor_id\t: x\n",
            ),
        ],
        ..FakeHost::default()
    };

    let more = [
        "host.id",
        "os.name",
        "os.version",
        "host.cpu.vendor.id",
        "host.cpu.cache.l2.size",
    ];
    let more = more
        .map(|name| format!("{name} {{\nenabled = true\n}}"))
        .join("\n");
    let arguments =
        format!("detectors = [\"system\"]\nsystem {{\nresource_attributes {{\n{more}\n}}\n}}");
    let (found, failures) = run_detectors(&arguments, host).await;
    assert_eq!(failures, [""; 0]);
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(
        found,
        [
            pair("host.cpu.cache.l2.size", "512"),
            pair("host.cpu.vendor.id", "AuthenticAMD"),
            pair("host.id", "abc"),
            pair("host.name", "web-1.example.com"),
            pair("os.name", "debian"),
            pair("os.type", "linux"),
            pair("os.version", "13.1"),
        ]
    );
}

#[tokio::test]
async fn missing_metadata_is_an_error_only_if_configured() {
    let detectors = "detectors = [\"ec2\", \"env\", \"heroku\"]\ntimeout = \"1500ms\"";
    let host = || FakeHost {
        variables: &[("OTEL_RESOURCE_ATTRIBUTES", "a=1")],
        ..FakeHost::default()
    };
    let (found, failures) = run_detectors(detectors, host()).await;
    assert_eq!((found.len(), failures.len()), (1, 0));
    let strict = format!("{detectors}\nfail_on_missing_metadata = true");
    let (found, failures) = run_detectors(&strict, host()).await;
    assert_eq!(found.len(), 1, "the other detectors' attributes are kept");
    assert!(
        failures.len() == 2 && failures[0].starts_with("ec2: "),
        "{failures:?}"
    );
    let broken = FakeHost {
        variables: &[("OTEL_RESOURCE_ATTRIBUTES", "a")],
        ..FakeHost::default()
    };
    let (_, failures) = run_detectors("timeout = \"100ms\"", broken).await;
    assert!(failures[0].starts_with("env: "), "{failures:?}");
}

#[tokio::test]
async fn first_detector_wins() {
    let host = || FakeHost {
        variables: &[("OTEL_RESOURCE_ATTRIBUTES", "host.name=mine")],
        files: &[("/etc/hosts", "10.0.0.1 web-1.example.com web-1")],
        ..FakeHost::default()
    };
    for (order, name) in [
        ("\"env\", \"system\"", "mine"),
        ("\"system\", \"env\"", "web-1.example.com"),
    ] {
        let (found, _) = run_detectors(&format!("detectors = [{order}]"), host()).await;
        assert_eq!(found[0], ("host.name".to_owned(), name.to_owned()));
    }
}

#[test]
fn errors_and_warnings_name_the_argument() {
    for (arguments, expected) in [
        ("detectors = []", "detectors must not be empty"),
        ("detectors = [\"ec3\"]", "ec2"),
        (
            "azure {\ntags = [\"(\"]\n}",
            "tags contains an invalid regular expression",
        ),
        (
            "ec2 {\nresource_attributes {\nhost.nmae {\nenabled = true\n}\n}\n}",
            "host.name",
        ),
    ] {
        let error = decode::<Arguments>(&format!("{arguments}\noutput {{ }}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    for (arguments, expected) in [
        (
            "detectors = [\"openshift\"]",
            "openshift, which detects nothing",
        ),
        ("ec2 {\ntags = [\"a\"]\n}", "metadata service"),
        (
            "eks {\nresource_attributes {\nk8s.cluster.name {\nenabled = true\n}\n}\n}",
            "k8s.cluster.name, which is not detected",
        ),
    ] {
        let found = support::testing::warnings::<Arguments>(&format!("{arguments}\noutput {{ }}"));
        assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
    }
}

#[test]
fn detected_attributes_are_added_to_resources() {
    let pair = |key: &str, value: &str| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    };
    let resource = |attributes: Vec<KeyValue>, schema_url: &str| ResourceSpans {
        resource: Some(OtlpResource {
            attributes,
            ..OtlpResource::default()
        }),
        schema_url: schema_url.to_owned(),
        ..ResourceSpans::default()
    };

    let before = ExportTraceServiceRequest {
        resource_spans: vec![
            resource(vec![pair("host.name", "old"), pair("a", "b")], "their own"),
            ResourceSpans::default(),
        ],
    };

    let found = DetectedAttributes::conventional([("host.name", "new"), ("os.type", "linux")]);
    for (replaces, name) in [(true, "new"), (false, "old")] {
        let body = before.encode_to_vec();
        let after = add_attributes(
            &found,
            Signal::Traces,
            &body,
            replaces,
            &mut protos::Unmetered,
        )
        .unwrap();
        let expected = ExportTraceServiceRequest {
            resource_spans: vec![
                resource(
                    vec![
                        pair("host.name", name),
                        pair("a", "b"),
                        pair("os.type", "linux"),
                    ],
                    "their own",
                ),
                resource(
                    vec![pair("host.name", "new"), pair("os.type", "linux")],
                    SCHEMA,
                ),
            ],
        };
        assert_eq!(
            ExportTraceServiceRequest::decode(&after[..]).unwrap(),
            expected
        );
        assert_eq!(
            add_attributes(
                &found,
                Signal::Traces,
                &after,
                replaces,
                &mut protos::Unmetered
            ),
            None,
            "nothing to add"
        );
    }
}

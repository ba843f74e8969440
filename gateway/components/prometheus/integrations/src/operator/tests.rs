//! Checks that resources produce the same scrape jobs as in Alloy.

use std::{sync::Arc, time::Duration};

use discovery::kubernetes::DiscoveryRole;
use engine::{
    discovery::Target,
    relabel::{RelabelAction, RelabelRules, RelabelScratch, RuleSettings},
};
use kubernetes::references::{ObjectReference, ReferenceError, ReferenceResolver, ReferenceState};
use prometheus_pipeline::scrape::{self, ScrapeProtocol};
use protos::prometheus::LabelSet;
use serde_json::{Value as Json, json};
use support::testing::decode;
use syntax::Secret;

use super::{
    job::{JobBuilder, JobTargets, ObjectSelector, ScrapeJob},
    lists::DiscoveryConfig,
    monitor::MonitorKind,
    plan::resolve_target,
    podmonitors::PodMonitor,
    probes::Probe,
    rules::RuleList,
    scrapeconfigs::ScrapeConfig,
    servicemonitors::ServiceMonitor,
};

/// A component-level rule, and the rules that each job then starts with.
const RULE: &str = "rule {\n target_label = \"__meta_foo\"\n replacement = \"bar\"\n}";
const BEGIN: [&str; 2] = ["= bar > __meta_foo", "job > __tmp_prometheus_job_name"];

/// Resolves references. Only `login` exists, with a user and a password.
fn find_reference(reference: &ObjectReference) -> ReferenceState {
    let texts = match reference.name.as_str() {
        "login" => Ok([("user", "me"), ("password", "hidden")]),
        _ => Err(ReferenceError::NotFound(reference.clone())),
    };
    let secrets = |texts: [(&str, &str); 2]| {
        let texts = texts.into_iter();
        texts
            .map(|(key, text)| (key.to_owned(), Secret::new(text.to_owned())))
            .collect()
    };
    Some(Arc::new(texts.map(secrets)))
}

/// Builds the jobs of the resource `shop/web`.
fn build_jobs<M: MonitorKind>(arguments: &str, spec: Json) -> (Vec<ScrapeJob>, Vec<String>) {
    let arguments = format!("forward_to = []\n{RULE}\n{arguments}");
    let arguments: M::Arguments = decode(&arguments).unwrap();
    let reader = ReferenceResolver::new("shop", &find_reference);
    let mut builder = JobBuilder::new::<M>(&arguments, ("shop", "web"), reader);
    builder.jobs::<M>(&arguments, &spec)
}

fn build_job<M: MonitorKind>(spec: Json) -> ScrapeJob {
    let (mut jobs, problems) = build_jobs::<M>("", spec);
    assert_eq!(problems, [""; 0]);
    assert_eq!(jobs.len(), 1);
    jobs.remove(0)
}

/// Parses rules in a shorthand: `keep a;b ~ regex`, `a > target`, `a;b ~ regex > target`,
/// `a ~ regex = text > target`, `= text > target`. An at sign expands to `__meta_kubernetes_`.
fn parse_rules<'a>(lines: impl IntoIterator<Item = &'a str>) -> RelabelRules {
    let mut rules = RuleList::default();
    for line in lines {
        let mut settings = RuleSettings::default();
        let (left, target) = line.rsplit_once(" > ").unwrap_or((line, ""));
        settings.target_label = target.to_owned();
        let mut sources = left;
        if let Some(text) = left.strip_prefix("= ") {
            settings.replacement = text.to_owned();
            sources = "";
        }

        for (word, action) in [
            ("keep ", RelabelAction::Keep),
            ("drop ", RelabelAction::Drop),
        ] {
            if let Some(rest) = sources.strip_prefix(word) {
                sources = rest;
                settings.action = action;
            }
        }
        if let Some((names, regex)) = sources.split_once(" ~ ") {
            let (regex, text) = regex.split_once(" = ").unwrap_or((regex, "$1"));
            sources = names;
            settings.regex = regex.to_owned();
            settings.replacement = text.to_owned();
        }

        let sources = sources.split(';').filter(|name| !name.is_empty());
        settings.source_labels = sources
            .map(|name| name.replace('@', "__meta_kubernetes_"))
            .collect();
        rules.add(settings).unwrap();
    }
    rules.done()
}

fn rules_with_prelude<'a>(lines: &'a [&'a str]) -> RelabelRules {
    parse_rules(BEGIN.into_iter().chain(lines.iter().copied()))
}

fn assert_selects(role: DiscoveryRole, namespaces: &[&str], has_nodes: bool, found: &JobTargets) {
    let JobTargets::Objects(found) = found else {
        panic!("{found:?}");
    };
    let expected = ObjectSelector {
        role,
        namespaces: namespaces.iter().map(|name| (*name).to_owned()).collect(),
        selection: found.selection.clone(),
        has_nodes,
    };
    assert_eq!(*found, expected);
}

#[test]
fn minimal_service_monitor_selects_own_namespace() {
    let found = build_job::<ServiceMonitor>(json!({ "endpoints": [{}] }));
    assert_eq!(&*found.name, "serviceMonitor/shop/web/0");
    assert_eq!(found.scrape, scrape::Arguments::default());
    assert_selects(DiscoveryRole::Endpoints, &["shop"], false, &found.source);
    let expected = rules_with_prelude(&[
        "@endpoint_address_target_kind;@endpoint_address_target_name ~ Node;(.*) > node",
        "@endpoint_address_target_kind;@endpoint_address_target_name ~ Pod;(.*) > pod",
        "@namespace > namespace",
        "@service_name > service",
        "@pod_container_name > container",
        "@pod_name > pod",
        "drop @pod_phase ~ (Failed|Succeeded)",
        "@service_name > job",
    ]);
    assert_eq!(found.rules, expected);
    assert!(found.series_rules.is_empty());
}

#[test]
fn service_monitor_with_all_fields() {
    let spec = json!({
        "jobLabel": "app.kubernetes.io/name",
        "targetLabels": ["a", "b/c"],
        "podTargetLabels": ["d"],
        "selector": {
            "matchLabels": { "foo": "bar" },
            "matchExpressions": [
                { "key": "key", "operator": "In", "values": ["v0", "v1"] },
                { "key": "key", "operator": "NotIn", "values": ["v2", "v3"] },
                { "key": "key", "operator": "Exists" },
                { "key": "key2", "operator": "DoesNotExist" },
            ],
        },
        "namespaceSelector": { "matchNames": ["one", "two"] },
        "scrapeProtocols": ["PrometheusProto"],
        "sampleLimit": 101, "targetLimit": 102, "labelLimit": 103,
        "labelNameLengthLimit": 104, "labelValueLengthLimit": 105, "bodySizeLimit": "15MiB",
        "attachMetadata": { "node": true },
        "endpoints": [{
            "port": "metrics", "path": "/foo", "params": { "a": ["b"] }, "scheme": "https",
            "interval": "12m", "scrapeTimeout": "17s",
            "honorLabels": true, "honorTimestamps": false, "filterRunning": false,
            "followRedirects": false, "enableHttp2": false, "proxyUrl": "http://proxy:8080",
            "tlsConfig": { "serverName": "foo.com", "insecureSkipVerify": true },
            "relabelings": [{ "sourceLabels": ["foo"], "targetLabel": "bar" }],
            "metricRelabelings": [{
                "action": "Replace", "sourceLabels": ["foo"], "targetLabel": "bar",
            }],
        }],
    });

    let found = build_job::<ServiceMonitor>(spec);
    assert_selects(
        DiscoveryRole::Endpoints,
        &["one", "two"],
        true,
        &found.source,
    );
    let expected = rules_with_prelude(&[
        "keep @service_label_foo;@service_labelpresent_foo ~ (bar);true",
        "keep @service_label_key;@service_labelpresent_key ~ (v0|v1);true",
        "drop @service_label_key;@service_labelpresent_key ~ (v2|v3);true",
        "keep @service_labelpresent_key ~ true",
        "drop @service_labelpresent_key2 ~ true",
        "keep @endpoint_port_name ~ metrics",
        "@endpoint_address_target_kind;@endpoint_address_target_name ~ Node;(.*) > node",
        "@endpoint_address_target_kind;@endpoint_address_target_name ~ Pod;(.*) > pod",
        "@namespace > namespace",
        "@service_name > service",
        "@pod_container_name > container",
        "@pod_name > pod",
        "@service_label_a ~ (.+) > a",
        "@service_label_b_c ~ (.+) > b_c",
        "@pod_label_d ~ (.+) > d",
        "@service_name > job",
        "@service_label_app_kubernetes_io_name ~ (.+) > job",
        "= metrics > endpoint",
        "foo > bar",
    ]);
    assert_eq!(found.rules, expected);
    assert_eq!(found.series_rules, parse_rules(["foo > bar"]));

    let scrape = &found.scrape;
    let times = (scrape.scrape_interval, scrape.scrape_timeout);
    assert_eq!(times, (Duration::from_secs(720), Duration::from_secs(17)));
    assert_eq!(scrape.scrape_protocols, [ScrapeProtocol::Proto]);
    assert_eq!(
        [
            scrape.sample_limit,
            scrape.target_limit,
            scrape.label_limit,
            scrape.label_name_length_limit,
            scrape.label_value_length_limit,
            scrape.body_size_limit.bytes(),
        ],
        [101, 102, 103, 104, 105, 15 << 20]
    );
    let url_parts = (
        &*scrape.scheme,
        &*scrape.metrics_path,
        &*scrape.params["a"][0],
    );
    assert_eq!(url_parts, ("https", "/foo", "b"));
    assert!(scrape.honor_labels && !scrape.honor_timestamps);

    let client = &scrape.client;
    assert_eq!(client.enable_http2, Some(false));
    assert_eq!(
        (client.follow_redirects, &*client.proxy_url),
        (false, "http://proxy:8080")
    );
    let tls = client.tls_config.as_ref().unwrap();
    assert!(tls.insecure_skip_verify && tls.server_name == "foo.com");
}

#[test]
fn target_port_by_name_or_number_with_endpoint_slices() {
    for (port, keep_rule) in [
        (json!("http"), "keep @pod_container_port_name ~ http"),
        (json!(4242), "keep @pod_container_port_number ~ 4242"),
    ] {
        let spec = json!({ "endpoints": [{ "targetPort": port }] });
        let (found, _) = build_jobs::<ServiceMonitor>("kubernetes_role = \"endpointslice\"", spec);
        assert_selects(
            DiscoveryRole::EndpointSlice,
            &["shop"],
            false,
            &found[0].source,
        );
        let endpoint = format!("= {} > endpoint", port.as_str().unwrap_or("4242"));
        let expected = rules_with_prelude(&[
            keep_rule,
            "@endpointslice_address_target_kind;@endpointslice_address_target_name ~ Node;(.*) > node",
            "@endpointslice_address_target_kind;@endpointslice_address_target_name ~ Pod;(.*) > pod",
            "@namespace > namespace",
            "@service_name > service",
            "@pod_container_name > container",
            "@pod_name > pod",
            "drop @pod_phase ~ (Failed|Succeeded)",
            "@service_name > job",
            &endpoint,
        ]);
        assert_eq!(found[0].rules, expected);
    }
}

#[test]
fn pod_monitor_selects_pods() {
    let spec = json!({
        "jobLabel": "abc",
        "podTargetLabels": ["label_a"],
        "namespaceSelector": { "any": true },
        "selector": { "matchLabels": { "foo": "bar" } },
        "podMetricsEndpoints": [
            { "port": "metrics" },
            { "portNumber": 8080, "filterRunning": false },
            { "targetPort": "8081" },
        ],
    });

    let (found, problems) = build_jobs::<PodMonitor>("", spec);
    assert_eq!(problems, [""; 0]);
    let names: Vec<&str> = found.iter().map(|job| &*job.name).collect();
    assert_eq!(
        names,
        [
            "podMonitor/shop/web/0",
            "podMonitor/shop/web/1",
            "podMonitor/shop/web/2"
        ]
    );

    let ended = "drop @pod_phase ~ (Failed|Succeeded)";
    for (job, before, port, endpoint) in [
        (
            &found[0],
            Some(ended),
            "keep @pod_container_port_name ~ metrics",
            Some("= metrics > endpoint"),
        ),
        (
            &found[1],
            None,
            "keep @pod_container_port_number ~ 8080",
            None,
        ),
        (
            &found[2],
            Some(ended),
            "keep @pod_container_port_name ~ 8081",
            Some("= 8081 > endpoint"),
        ),
    ] {
        assert_selects(DiscoveryRole::Pod, &[], false, &job.source);
        let middle = [
            "keep @pod_label_foo;@pod_labelpresent_foo ~ (bar);true",
            port,
            "@namespace > namespace",
            "@pod_container_name > container",
            "@pod_name > pod",
            "@pod_label_label_a ~ (.+) > label_a",
            "= shop/web > job",
            "@pod_label_abc ~ (.+) > job",
        ];
        let lines = before.into_iter().chain(middle).chain(endpoint);
        assert_eq!(
            job.rules,
            parse_rules(BEGIN.into_iter().chain(lines)),
            "{}",
            job.name
        );
    }
}

#[test]
fn scrape_class_fills_unset_fields() {
    let class = |name: &str, settings: &str| {
        format!(
            "scrape_class {{\n name = \"{name}\"\n {settings}\n authorization {{\n credentials = \"{name}\"\n}}\n \
             tls_config {{\n ca_file = \"/{name}\"\n}}\n attach_metadata {{\n node = true\n}}\n \
             relabel_rule {{\n source_labels = [\"a\"]\n target_label = \"{name}\"\n}}\n \
             metric_relabel_rule {{\n source_labels = [\"b\"]\n target_label = \"{name}\"\n}}\n}}\n"
        )
    };
    let classes = class("mesh", "") + &class("usual", "default = true");
    let rule = |to: &str| json!([{ "sourceLabels": ["own"], "targetLabel": to }]);
    let monitor = |class: &str, of_endpoint: Json| {
        let mut endpoint = json!({ "relabelings": rule("x"), "metricRelabelings": rule("y") });
        let fields = of_endpoint.as_object().cloned().unwrap();
        endpoint.as_object_mut().unwrap().extend(fields);
        let spec = json!({ "scrapeClass": class, "podMetricsEndpoints": [endpoint] });
        build_jobs::<PodMonitor>(&classes, spec)
    };
    for (named, class) in [("mesh", "mesh"), ("", "usual")] {
        let (found, problems) = monitor(named, json!({}));
        assert_eq!(problems, [""; 0]);
        assert_selects(DiscoveryRole::Pod, &["shop"], true, &found[0].source);
        let client = &found[0].scrape.client;
        assert_eq!(
            client.tls_config.as_ref().unwrap().ca_file,
            format!("/{class}")
        );
        let token = client.authorization.as_ref().unwrap().credentials.clone();
        assert_eq!(token, Some(Secret::new(class.to_owned())));
        let expected = rules_with_prelude(&[
            "drop @pod_phase ~ (Failed|Succeeded)",
            "@namespace > namespace",
            "@pod_container_name > container",
            "@pod_name > pod",
            "= shop/web > job",
            &format!("a > {class}"),
            "own > x",
        ]);
        assert_eq!(found[0].rules, expected);
        assert_eq!(
            found[0].series_rules,
            parse_rules(["own > y", &*format!("b > {class}")])
        );
    }

    let own = json!({
        "tlsConfig": { "serverName": "own" },
        "bearerTokenSecret": { "name": "login", "key": "password" },
    });
    let (found, _) = monitor("mesh", own);
    let client = &found[0].scrape.client;
    assert_eq!(client.tls_config.as_ref().unwrap().ca_file, "");
    assert_eq!(client.authorization, None);

    let (found, problems) = monitor("none", json!({}));
    assert!(
        found.is_empty() && problems[0].contains("\"none\""),
        "{problems:?}"
    );
    for (classes, why) in [
        (class("a", "") + &class("a", ""), "duplicate name"),
        (
            class("a", "default = true") + &class("b", "default = true"),
            "only once",
        ),
        ("scrape_class { name = \"\" }".to_owned(), "empty"),
    ] {
        let arguments = format!("forward_to = []\n{classes}");
        let error = decode::<super::arguments::FixedRoleArguments>(&arguments).unwrap_err();
        assert!(format!("{error:?}").contains(why), "{error:?}");
    }
}

#[test]
fn probe_with_static_and_ingress_targets() {
    let spec = json!({
        "prober": { "url": "blackbox:9115", "scheme": "https", "proxyUrl": "http://proxy:1" },
        "module": "http_2xx",
        "interval": "30s", "scrapeTimeout": "15s",
        "targets": { "staticConfig": {
            "static": ["prometheus.io", "promcon.io"],
            "labels": { "static": "label" },
            "relabelingConfigs": [{ "targetLabel": "foo", "replacement": "bar", "action": "replace" }],
        } },
    });
    let found = build_job::<Probe>(spec);
    assert_eq!(&*found.name, "probe/shop/web");
    let expected = rules_with_prelude(&[
        "__address__ > __param_target",
        "__param_target > instance",
        "= blackbox:9115 > __address__",
        "= bar > foo",
    ]);
    assert_eq!(found.rules, expected);
    let target = |address: &str| {
        Target::new([
            ("__address__", address),
            ("namespace", "shop"),
            ("static", "label"),
        ])
    };
    let targets = vec![target("prometheus.io"), target("promcon.io")];
    assert_eq!(found.source, JobTargets::Static(targets));
    let scrape = &found.scrape;
    let url_parts = (
        &*scrape.scheme,
        &*scrape.metrics_path,
        &*scrape.params["module"][0],
    );
    assert_eq!(url_parts, ("https", "/probe", "http_2xx"));
    assert_eq!(scrape.client.proxy_url, "http://proxy:1");
    assert_eq!(scrape.scrape_timeout, Duration::from_secs(15));

    let found = build_job::<Probe>(json!({
        "jobName": "looks", "prober": { "url": "foo.bar", "path": "/x" },
        "targets": { "ingress": { "selector": { "matchLabels": { "foo": "bar" } } } },
    }));
    assert_selects(DiscoveryRole::Ingress, &["shop"], false, &found.source);
    assert_eq!(found.scrape.metrics_path, "/x");
    let expected = rules_with_prelude(&[
        "= looks > job",
        "keep @ingress_label_foo;@ingress_labelpresent_foo ~ (bar);true",
        "@ingress_scheme;__address__;@ingress_path ~ (.+);(.+);(.+) = ${1}://${2}${3} > __param_target",
        "@namespace > namespace",
        "@ingress_name > ingress",
        "__address__ ~ (.+) > __tmp_ingress_address",
        "__param_target > instance",
        "= foo.bar > __address__",
    ]);
    assert_eq!(found.rules, expected);
}

#[test]
fn scrape_config_with_static_and_http_discovery() {
    let spec = json!({
        "scheme": "HTTPS", "enableCompression": false, "scrapeInterval": "5s",
        "metricsPath": "/m",
        "basicAuth": {
            "username": { "name": "login", "key": "user" },
            "password": { "name": "login", "key": "password" },
        },
        "staticConfigs": [{ "targets": ["foo", "bar"], "labels": { "a": "b" } }],
        "httpSDConfigs": [{ "url": "http://lists/targets", "refreshInterval": "1m" }, { "url": "?" }],
        "gceSDConfigs": [{ "project": "a" }],
    });

    let (found, problems) = build_jobs::<ScrapeConfig>("", spec);
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(problems[0].contains("gceSDConfigs is not supported"));
    assert!(
        problems[1].starts_with("httpSDConfigs[1]: url"),
        "{problems:?}"
    );
    let names: Vec<&str> = found.iter().map(|job| &*job.name).collect();
    assert_eq!(
        names,
        [
            "scrapeConfig/shop/web/static/0",
            "scrapeConfig/shop/web/http/0"
        ]
    );

    let from = [
        "= shop > @scrapeconfig_namespace",
        "= web > @scrapeconfig_name",
    ]
    .map(|line| line.replace('@', "__meta_kubernetes_"));
    let from: Vec<&str> = from.iter().map(String::as_str).collect();
    assert_eq!(found[0].rules, rules_with_prelude(&from));
    assert_eq!(found[1].rules, rules_with_prelude(&from));

    let scrape = &found[0].scrape;
    assert_eq!((&*scrape.scheme, &*scrape.metrics_path), ("https", "/m"));
    assert!(!scrape.enable_compression);
    // The default timeout is capped at the interval.
    assert_eq!(scrape.scrape_timeout, Duration::from_secs(5));
    let auth = scrape.client.basic_auth.as_ref().unwrap();
    assert_eq!(
        (&*auth.username, auth.password.as_ref().unwrap().expose()),
        ("me", "hidden")
    );
    assert!(!format!("{:?}", found[0]).contains("hidden"));
}

#[test]
fn scrape_config_with_file_and_kubernetes_discovery() {
    let source = |field: &str, config: Json| {
        let spec = json!({ "jobName": "mine", field: [config] });
        let (mut found, problems) = build_jobs::<ScrapeConfig>("", spec);
        match problems.into_iter().next() {
            Some(problem) => Err(problem),
            None => Ok(found.remove(0)),
        }
    };
    let found = source("fileSDConfigs", json!({ "files": ["/tmp/myfile.json"] })).unwrap();
    assert_eq!(&*found.name, "scrapeConfig/shop/web/file/0");
    let expected = rules_with_prelude(&[
        "= mine > job",
        "= shop > __meta_kubernetes_scrapeconfig_namespace",
        "= web > __meta_kubernetes_scrapeconfig_name",
    ]);
    assert_eq!(found.rules, expected);
    let arguments = "files = [\"/tmp/myfile.json\"]\nrefresh_interval = \"5m\"";
    let list = DiscoveryConfig::Files(decode(arguments).unwrap());
    assert_eq!(found.source, JobTargets::List(Box::new(list)));

    let found = |config: Json| source("kubernetesSDConfigs", config);
    let pods = found(json!({
        "role": "Pod", "namespaces": { "names": ["a", "b"] }, "attachMetadata": { "node": true },
    }));
    assert_selects(DiscoveryRole::Pod, &["a", "b"], true, &pods.unwrap().source);
    assert_selects(
        DiscoveryRole::Node,
        &[],
        true,
        &found(json!({ "role": "Node" })).unwrap().source,
    );
    let service = json!({ "role": "Service", "attachMetadata": { "node": true } });
    assert_selects(
        DiscoveryRole::Service,
        &[],
        false,
        &found(service).unwrap().source,
    );
    for (config, arguments) in [
        (
            json!({ "role": "node", "selectors": [{ "role": "Node", "label": "component=executor" }] }),
            "role = \"node\"\nselectors {\n role = \"node\"\n label = \"component=executor\"\n}",
        ),
        (
            json!({ "role": "EndpointSlice", "namespaces": { "names": ["a"], "ownNamespace": true } }),
            "role = \"endpointslice\"\nnamespaces {\n names = [\"a\"]\n own_namespace = true\n}",
        ),
        (
            json!({
                "role": "Pod", "apiServer": "https://other:6443", "followRedirects": false,
                "authorization": { "credentials": { "name": "login", "key": "password" } },
            }),
            "role = \"pod\"\napi_server = \"https://other:6443\"\nfollow_redirects = false\n\
             authorization {\n type = \"Bearer\"\n credentials = \"hidden\"\n}",
        ),
    ] {
        let list = DiscoveryConfig::Cluster(decode(arguments).unwrap());
        let found = found(config).unwrap().source;
        assert_eq!(found, JobTargets::List(Box::new(list)));
    }
    for (config, words) in [
        (json!({ "role": "Job" }), "kubernetesSDConfigs[0]: role"),
        (
            json!({ "role": "Pod", "selectors": [{ "role": "Node" }] }),
            "\"pod\" does not support selectors for \"node\"",
        ),
        (
            json!({ "role": "Pod", "enableHTTP2": false }),
            "need apiServer",
        ),
        (
            json!({ "role": "Pod", "apiServer": "http://a", "namespaces": { "ownNamespace": true } }),
            "both apiServer and namespaces.ownNamespace",
        ),
        (json!({ "role": "Pod", "apiServer": "a:1:2" }), "api_server"),
    ] {
        let problem = found(config).unwrap_err();
        assert!(problem.contains(words), "{problem}\nnot: {words}");
    }
    let problem = source("fileSDConfigs", json!({ "files": ["/etc/passwd"] })).unwrap_err();
    assert!(problem.contains("does not end with"), "{problem}");
}

#[test]
fn scrape_config_with_consul_dns_and_aws_discovery() {
    let key = |key: &str| json!({ "name": "login", "key": key });
    let source = |field: &str, config: Json| {
        let (mut found, problems) = build_jobs::<ScrapeConfig>("", json!({ field: [config] }));
        assert_eq!(problems, [""; 0]);
        found.remove(0).source
    };
    let consul = json!({
        "server": "consul:8500", "scheme": "HTTPS", "tokenRef": key("password"), "tags": ["a"],
        "refreshInterval": "1m", "followRedirects": false,
    });
    let arguments = "server = \"consul:8500\"\nscheme = \"https\"\ntoken = \"hidden\"\ntags = [\"a\"]\n\
                     refresh_interval = \"1m\"\nfollow_redirects = false";
    let list = DiscoveryConfig::Consul(decode(arguments).unwrap());
    assert_eq!(
        source("consulSDConfigs", consul),
        JobTargets::List(Box::new(list))
    );

    let names = json!({ "names": ["a.example"], "type": "A", "port": 80 });
    let arguments = "names = [\"a.example\"]\ntype = \"A\"\nport = 80";
    let list = DiscoveryConfig::Names(decode(arguments).unwrap());
    assert_eq!(
        source("dnsSDConfigs", names),
        JobTargets::List(Box::new(list))
    );

    let machines = json!({
        "region": "eu-west-1", "accessKey": key("user"), "secretKey": key("password"), "roleARN": "arn:a",
        "port": 9100,
    });
    let arguments = "region = \"eu-west-1\"\naccess_key = \"me\"\nsecret_key = \"hidden\"\nrole_arn = \"arn:a\"\n\
                     port = 9100";
    let list = DiscoveryConfig::Lightsail(decode(arguments).unwrap());
    let found = source("lightSailSDConfigs", machines.clone());
    assert_eq!(found, JobTargets::List(Box::new(list)));
    let mut filtered = machines;
    filtered["filters"] = json!([{ "name": "tag:a", "values": ["b"] }]);
    let arguments = format!("{arguments}\nfilter {{\n name = \"tag:a\"\n values = [\"b\"]\n}}");
    let list = DiscoveryConfig::Ec2(decode(&arguments).unwrap());
    assert_eq!(
        source("ec2SDConfigs", filtered),
        JobTargets::List(Box::new(list))
    );

    for (field, config, words) in [
        (
            "consulSDConfigs",
            json!({ "server": "a", "filter": "b" }),
            "filter is not supported",
        ),
        (
            "dnsSDConfigs",
            json!({ "names": ["a"], "type": "A" }),
            "port is required",
        ),
        (
            "ec2SDConfigs",
            json!({ "accessKey": { "name": "gone", "key": "a" } }),
            "does not exist",
        ),
    ] {
        let (found, problems) = build_jobs::<ScrapeConfig>("", json!({ field: [config] }));
        assert!(
            found.is_empty() && problems[0].contains(words),
            "{problems:?}\nnot: {words}"
        );
    }
}

#[test]
fn invalid_endpoint_rejects_whole_monitor() {
    let file = "uses tlsConfig.caFile, which is disallowed because allow_arbitrary_file_access is \
                false; use tlsConfig.ca instead";
    let secret = json!({ "name": "gone", "key": "token" });
    for (endpoint, words) in [
        (
            json!({ "interval": "often" }),
            "interval: \"often\" is not a valid duration",
        ),
        (
            json!({ "interval": "5s", "scrapeTimeout": "6s" }),
            "the scrape timeout is greater than the scrape interval",
        ),
        (
            json!({ "relabelings": [{ "regex": "(", "targetLabel": "a" }] }),
            "relabelings[0]: regex",
        ),
        (
            json!({ "metricRelabelings": [{ "action": "turn" }] }),
            "metricRelabelings[0]: action",
        ),
        (
            json!({ "bearerTokenSecret": secret }),
            "the secret shop/gone does not exist",
        ),
        (json!({ "tlsConfig": { "caFile": "/etc/passwd" } }), file),
        (json!({ "path": 7 }), "spec.endpoints[1].path: invalid type"),
        (json!({ "scheme": "ftp" }), "scheme must be"),
    ] {
        let spec = json!({ "endpoints": [{ "port": "a" }, endpoint] });
        let (found, problems) = build_jobs::<ServiceMonitor>("", spec);
        assert!(found.is_empty() && problems.len() == 1);
        assert!(problems[0].contains(words), "{problems:?}\nnot: {words}");
    }

    let spec = json!({ "endpoints": [{ "bearerTokenFile": "/token" }] });
    let (found, _) = build_jobs::<ServiceMonitor>("allow_arbitrary_file_access = true", spec);
    assert_eq!(found[0].scrape.client.bearer_token_file, "/token");
}

#[test]
fn defaults_come_from_scrape_block() {
    let block = "scrape {\n default_scrape_interval = \"1h\"\n default_scrape_timeout = \"42s\"\n \
                 default_sample_limit = 7\n scrape_native_histograms = true\n}";
    let (found, _) = build_jobs::<PodMonitor>(block, json!({ "podMetricsEndpoints": [{}] }));
    let scrape = &found[0].scrape;
    let times = (scrape.scrape_interval, scrape.scrape_timeout);
    assert_eq!(times, (Duration::from_secs(3600), Duration::from_secs(42)));
    assert!(scrape.scrape_native_histograms && scrape.sample_limit == 7);
    let spec = json!({ "scrapeProtocols": ["PrometheusText0.0.4"], "podMetricsEndpoints": [{}] });
    let (found, problems) = build_jobs::<PodMonitor>(block, spec);
    assert!(!found[0].scrape.scrape_native_histograms, "{problems:?}");
}

#[test]
fn selector_prefilters_by_object_labels() {
    let (found, _) = build_jobs::<PodMonitor>(
        "",
        json!({
            "podMetricsEndpoints": [{}],
            "selector": {
                "matchLabels": { "app": "web" },
                "matchExpressions": [
                    { "key": "tier", "operator": "NotIn", "values": ["test"] },
                    { "key": "old", "operator": "DoesNotExist" },
                ],
            },
        }),
    );
    let JobTargets::Objects(ObjectSelector { selection, .. }) = &found[0].source else {
        panic!("{found:?}");
    };

    for (labels, expected) in [
        (vec![("app", "web")], true),
        (vec![("app", "web"), ("tier", "prod")], true),
        (vec![("app", "web"), ("tier", "test")], false),
        (vec![("app", "web"), ("old", "")], false),
        (vec![("app", "db")], false),
        (vec![], false),
    ] {
        let value = |wanted: &str| {
            let mut labels = labels.iter();
            labels.find_map(|(name, value)| (*name == wanted).then_some(*value))
        };
        assert_eq!(selection.admits(&value), expected);
    }
}

#[test]
fn target_gets_job_labels() {
    let spec = json!({
        "prober": { "url": "blackbox:9115" }, "module": "tcp",
        "targets": { "staticConfig": {
            "static": ["db:5432"],
            "relabelingConfigs": [
                { "targetLabel": "__scrape_interval__", "replacement": "1h30m" },
                { "action": "labeldrop", "regex": "job" },
            ],
        } },
    });
    let job = build_job::<Probe>(spec);
    let JobTargets::Static(targets) = &job.source else {
        panic!("{job:?}");
    };
    let mut set = LabelSet::new();
    let mut scratch = RelabelScratch::default();
    let target = resolve_target(&job, &targets[0], (&mut set, &mut scratch));
    let target = target.unwrap().unwrap();
    let url = "http://blackbox:9115/probe?module=tcp&target=db%3A5432";
    assert_eq!(target.url.to_string(), url);
    assert_eq!(target.interval, Duration::from_secs(5400));
    let labels = target.labels.iter();
    let labels: Vec<_> = labels.map(|(name, value)| (&**name, &**value)).collect();
    assert_eq!(labels, [("instance", "db:5432"), ("namespace", "shop")]);
}

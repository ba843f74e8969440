//! Converts the service discovery sections of Prometheus and Promtail.

mod clouds;

use std::collections::HashMap;

use crate::{
    body::{BlockBody, GeneratedBlock, quote},
    http_client::{CLIENT, TLS},
    table::{
        Converter, FieldMapping, also, block, blocks, boolean, duration, elsewhere, ignored, map,
        number, sorted_object, text, texts, unsupported,
    },
    yaml::YamlNode,
};

/// A kind of service discovery and its component.
struct DiscoveryKind {
    key: &'static str,
    component: &'static str,
    fields: &'static [FieldMapping],
}

const KINDS: &[DiscoveryKind] = &[
    discovery_kind("aws_sd_configs", "discovery.aws", AWS_ROLES),
    discovery_kind("azure_sd_configs", "discovery.azure", clouds::AZURE),
    discovery_kind("consul_sd_configs", "discovery.consul", CONSUL),
    discovery_kind(
        "consulagent_sd_configs",
        "discovery.consulagent",
        CONSULAGENT,
    ),
    discovery_kind(
        "digitalocean_sd_configs",
        "discovery.digitalocean",
        clouds::DIGITALOCEAN,
    ),
    discovery_kind("dns_sd_configs", "discovery.dns", DNS),
    discovery_kind("docker_sd_configs", "discovery.docker", DOCKER),
    discovery_kind(
        "dockerswarm_sd_configs",
        "discovery.dockerswarm",
        DOCKERSWARM,
    ),
    discovery_kind("ec2_sd_configs", "discovery.ec2", EC2),
    discovery_kind("ecs_sd_configs", "discovery.aws", ECS),
    discovery_kind("elasticache_sd_configs", "discovery.aws", ELASTICACHE),
    discovery_kind("eureka_sd_configs", "discovery.eureka", EUREKA),
    discovery_kind("file_sd_configs", "discovery.file", FILE),
    discovery_kind("gce_sd_configs", "discovery.gce", clouds::GCE),
    discovery_kind("hetzner_sd_configs", "discovery.hetzner", clouds::HETZNER),
    discovery_kind("http_sd_configs", "discovery.http", HTTP),
    discovery_kind("ionos_sd_configs", "discovery.ionos", clouds::IONOS),
    discovery_kind("kubernetes_sd_configs", "discovery.kubernetes", KUBERNETES),
    discovery_kind("kuma_sd_configs", "discovery.kuma", KUMA),
    discovery_kind("lightsail_sd_configs", "discovery.lightsail", AWS),
    discovery_kind("linode_sd_configs", "discovery.linode", clouds::LINODE),
    discovery_kind("marathon_sd_configs", "discovery.marathon", MARATHON),
    discovery_kind("msk_sd_configs", "discovery.aws", MSK),
    discovery_kind("nerve_sd_configs", "discovery.nerve", ZOOKEEPER),
    discovery_kind("nomad_sd_configs", "discovery.nomad", NOMAD),
    discovery_kind("oci_sd_configs", "discovery.oci", clouds::OCI),
    discovery_kind(
        "openstack_sd_configs",
        "discovery.openstack",
        clouds::OPENSTACK,
    ),
    discovery_kind(
        "outscale_sd_configs",
        "discovery.outscale",
        clouds::OUTSCALE,
    ),
    discovery_kind(
        "ovhcloud_sd_configs",
        "discovery.ovhcloud",
        clouds::OVHCLOUD,
    ),
    discovery_kind("puppetdb_sd_configs", "discovery.puppetdb", PUPPETDB),
    discovery_kind("rds_sd_configs", "discovery.aws", RDS),
    discovery_kind(
        "scaleway_sd_configs",
        "discovery.scaleway",
        clouds::SCALEWAY,
    ),
    discovery_kind("serverset_sd_configs", "discovery.serverset", ZOOKEEPER),
    discovery_kind("stackit_sd_configs", "discovery.stackit", clouds::STACKIT),
    discovery_kind("triton_sd_configs", "discovery.triton", clouds::TRITON),
    discovery_kind("uyuni_sd_configs", "discovery.uyuni", UYUNI),
    discovery_kind("vultr_sd_configs", "discovery.vultr", clouds::VULTR),
];

const fn discovery_kind(
    key: &'static str,
    component: &'static str,
    fields: &'static [FieldMapping],
) -> DiscoveryKind {
    DiscoveryKind {
        key,
        component,
        fields,
    }
}

const ALTERNATIVES: &str =
    "provide these targets through `file_sd_configs` or `http_sd_configs` and convert again";

const KIND_KEYS: [FieldMapping; KINDS.len()] = {
    let mut keys = [elsewhere(""); KINDS.len()];
    let mut index = 0;
    while index < KINDS.len() {
        keys[index] = elsewhere(KINDS[index].key);
        index += 1;
    }
    keys
};

/// The service discovery keys of a job.
pub(crate) const KEYS: &[FieldMapping] = &[elsewhere("static_configs"), also(&KIND_KEYS)];

const CONSUL: &[FieldMapping] = &[
    text("server").default("localhost:8500"),
    text("token"),
    text("datacenter"),
    text("namespace"),
    text("partition"),
    text("tag_separator").default(","),
    text("scheme").default("http"),
    text("username"),
    text("password"),
    boolean("allow_stale").default("true"),
    texts("services"),
    texts("tags"),
    map("node_meta"),
    unsupported(
        "health_filter",
        "health filters are not supported; drop unhealthy targets with a relabel rule on `__meta_consul_health`",
    ),
    unsupported(
        "path_prefix",
        "path prefixes are not supported; add the prefix in a proxy and point `server` at it",
    ),
    unsupported(
        "filter",
        "server-side filters are not supported; drop unwanted targets with a rule in `relabel_configs`",
    ),
    duration("refresh_interval").default("30s"),
    also(CLIENT),
];

const CONSULAGENT: &[FieldMapping] = &[
    text("server").default("localhost:8500"),
    text("token"),
    text("datacenter"),
    text("tag_separator").default(","),
    text("scheme").default("http"),
    text("username"),
    text("password"),
    texts("services"),
    texts("tags"),
    ignored("allow_stale", "an agent responds from its local state"),
    unsupported(
        "node_meta",
        "select targets with a relabel rule on `__meta_consulagent_metadata_NAME`",
    ),
    duration("refresh_interval").default("30s"),
    block("tls_config", TLS),
];

const DNS: &[FieldMapping] = &[
    texts("names"),
    duration("refresh_interval").default("30s"),
    text("type").default("SRV"),
    number("port"),
];

const FILTER: &[FieldMapping] = &[text("name"), texts("values")];

/// Docker discovery keys. `loki.source.docker` reuses some of them.
pub(crate) const DOCKER: &[FieldMapping] = &[
    text("host"),
    number("port").default("80"),
    text("host_networking_host").default("localhost"),
    duration("refresh_interval").default("60s"),
    blocks("filters", FILTER).named("filter"),
    also(CLIENT),
    boolean("match_first_network").default("true"),
];

const DOCKERSWARM: &[FieldMapping] = &[
    text("host"),
    text("role"),
    number("port").default("80"),
    blocks("filters", FILTER).named("filter"),
    duration("refresh_interval").default("60s"),
    also(CLIENT),
];

/// Keys shared by the AWS discovery mechanisms.
const AWS: &[FieldMapping] = &[
    text("endpoint"),
    text("region"),
    text("access_key"),
    text("secret_key"),
    text("profile"),
    text("role_arn"),
    text("external_id"),
    duration("refresh_interval").default("60s"),
    number("port").default("80"),
    also(CLIENT),
];

const AWS_ROLES: &[FieldMapping] = &[
    text("role"),
    texts("clusters"),
    also(AWS),
    blocks("filters", FILTER).named("filter"),
];

const AWS_CLUSTERS: &[FieldMapping] =
    &[texts("clusters"), number("request_concurrency"), also(AWS)];

const ECS: &[FieldMapping] = &[text("role").absent("ecs"), also(AWS_CLUSTERS)];
const ELASTICACHE: &[FieldMapping] = &[text("role").absent("elasticache"), also(AWS_CLUSTERS)];
const MSK: &[FieldMapping] = &[text("role").absent("msk"), also(AWS_CLUSTERS)];
const RDS: &[FieldMapping] = &[
    text("role").absent("rds"),
    also(AWS_CLUSTERS),
    blocks("filters", FILTER).named("filter"),
];

const EC2: &[FieldMapping] = &[also(AWS), blocks("filters", FILTER).named("filter")];

const EUREKA: &[FieldMapping] = &[
    text("server"),
    duration("refresh_interval").default("30s"),
    also(CLIENT),
];

const FILE: &[FieldMapping] = &[texts("files"), duration("refresh_interval").default("5m")];

const HTTP: &[FieldMapping] = &[
    also(CLIENT),
    duration("refresh_interval").default("60s"),
    text("url"),
];

const KUBERNETES: &[FieldMapping] = &[
    text("api_server"),
    text("role"),
    text("kubeconfig_file"),
    also(CLIENT),
    block("namespaces", &[boolean("own_namespace"), texts("names")]),
    blocks("selectors", &[text("role"), text("label"), text("field")]),
    block("attach_metadata", &[boolean("node"), boolean("namespace")]),
];

const KUMA: &[FieldMapping] = &[
    text("server"),
    text("client_id"),
    duration("refresh_interval").default("30s").absent("15s"),
    duration("fetch_timeout").default("2m"),
    also(CLIENT),
];

const MARATHON: &[FieldMapping] = &[
    texts("servers"),
    duration("refresh_interval").default("30s"),
    text("auth_token"),
    text("auth_token_file"),
    also(CLIENT),
];

const NOMAD: &[FieldMapping] = &[
    text("server").default("http://localhost:4646"),
    boolean("allow_stale").default("true"),
    text("namespace").default("default"),
    text("region").default("global"),
    text("tag_separator").default(","),
    duration("refresh_interval").default("60s"),
    also(CLIENT),
];

const PUPPETDB: &[FieldMapping] = &[
    text("url"),
    text("query"),
    boolean("include_parameters"),
    number("port").default("80"),
    duration("refresh_interval").default("60s"),
    also(CLIENT),
];

const UYUNI: &[FieldMapping] = &[
    text("server"),
    text("username"),
    text("password"),
    text("entitlement").default("monitoring_entitled"),
    text("separator").default(","),
    duration("refresh_interval").default("60s"),
    also(CLIENT),
];

const ZOOKEEPER: &[FieldMapping] = &[
    texts("servers"),
    texts("paths"),
    duration("timeout").default("10s"),
];

/// Returns a job's discovery components and the expressions for their targets, excluding static
/// targets. `finish` receives each component's name and source.
pub(crate) fn build_components(
    converter: &mut Converter,
    job: &YamlNode,
    label: &str,
    except: Option<&str>,
    mut finish: impl FnMut(&str, &YamlNode, &mut BlockBody),
) -> (Vec<GeneratedBlock>, Vec<String>) {
    let mut blocks = Vec::new();
    let mut targets = Vec::new();
    // Several keys can become the same component.
    let mut counts: HashMap<&str, usize> = HashMap::new();

    for kind in KINDS.iter().filter(|kind| except != Some(kind.key)) {
        let Some(entry) = job.entry(kind.key) else {
            continue;
        };
        let sources = entry.value.elements();
        if sources.is_empty() || !converter.has(kind.component, entry, ALTERNATIVES) {
            continue;
        }

        for source in sources {
            let count = counts.entry(kind.component).or_default();
            let label = numbered_label(label, *count);
            *count += 1;
            let mut body = converter.convert(kind.fields, source);
            finish(kind.component, source, &mut body);
            blocks.push(GeneratedBlock::new(kind.component, &label, body));
            targets.push(format!("{}.{label}.targets", kind.component));
        }
    }

    (blocks, targets)
}

/// Returns a unique label for the nth component generated from one source.
pub(crate) fn numbered_label(label: &str, at: usize) -> String {
    match at {
        0 => label.to_owned(),
        at => format!("{label}_{}", at + 1),
    }
}

/// Returns one object per target in `static_configs`. A group without targets gets `lone`.
pub(crate) fn static_targets(
    converter: &mut Converter,
    job: &YamlNode,
    default_address: Option<&str>,
) -> Vec<String> {
    const GROUP: &[FieldMapping] = &[elsewhere("targets"), elsewhere("labels")];

    let mut target_objects = Vec::new();
    for group in job
        .get("static_configs")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        converter.convert(GROUP, group);

        let targets = group
            .get("targets")
            .map(YamlNode::elements)
            .unwrap_or_default();
        let mut addresses: Vec<_> = targets
            .iter()
            .map(|target| converter.text(target))
            .collect();
        if addresses.is_empty() {
            addresses.extend(default_address.map(quote));
        }

        let labels = group
            .get("labels")
            .map(YamlNode::entries)
            .unwrap_or_default();
        let labels: Vec<_> = labels
            .iter()
            .map(|label| (label.key.clone(), converter.text(&label.value)))
            .collect();

        for address in addresses {
            let address = ("__address__".to_owned(), address);
            let others = labels
                .iter()
                .filter(|(name, _)| *name != address.0)
                .cloned();
            target_objects.push(sorted_object(others.chain([address.clone()]).collect()));
        }
    }

    target_objects
}

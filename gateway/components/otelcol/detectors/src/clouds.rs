//! Detectors for clouds with a simple metadata service.

use engine::graph::ComponentError;
use http::Method;
use otelcol_shared::host_env::HostEnvironment;
use regex::Regex;

use super::{
    detected::{DetectedAttributes, DetectionError, text_at},
    toggles::attribute_catalog,
};

attribute_catalog! {
    Akamai: ["cloud.provider", "cloud.region", "host.id", "host.name"] or [];
    Aks: ["cloud.platform", "cloud.provider"] or ["k8s.cluster.name"];
    AlibabaEcs (can_fail): ["cloud.account.id", "cloud.availability_zone", "cloud.platform", "cloud.provider",
        "cloud.region", "host.id", "host.image.id", "host.name", "host.type"] or [];
    Azure: ["azure.resourcegroup.name", "azure.vm.name", "azure.vm.scaleset.name", "azure.vm.size",
        "cloud.account.id", "cloud.platform", "cloud.provider", "cloud.region", "host.id",
        "host.name"] or ["cloud.availability_zone"];
    Digitalocean: ["cloud.provider", "cloud.region", "host.id", "host.name"] or [];
    Hetzner: ["cloud.availability_zone", "cloud.provider", "cloud.region", "host.id",
        "host.name"] or [];
    Nova: ["cloud.availability_zone", "cloud.platform", "cloud.provider", "cloud.region", "host.id",
        "host.name", "host.type"] or [];
    Oraclecloud: ["cloud.availability_zone", "cloud.platform", "cloud.provider", "cloud.region",
        "host.id", "host.name", "host.type", "k8s.cluster.name", "oracle_cloud.realm"] or [];
    Scaleway: ["cloud.account.id", "cloud.availability_zone", "cloud.platform", "cloud.provider",
        "cloud.region", "host.id", "host.image.id", "host.image.name", "host.name",
        "host.type"] or [];
    TencentCvm (can_fail): ["cloud.account.id", "cloud.availability_zone", "cloud.platform", "cloud.provider",
        "cloud.region", "host.id", "host.image.id", "host.name", "host.type"] or [];
    Upcloud (can_fail): ["cloud.provider", "cloud.region", "host.id", "host.name"] or [];
    Vultr (can_fail): ["cloud.provider", "cloud.region", "host.id", "host.name"] or [];
}

/// The metadata address of most clouds.
const METADATA: &str = "http://169.254.169.254";

type Detected = Result<DetectedAttributes, DetectionError>;

pub(super) async fn akamai(host_env: &HostEnvironment) -> Detected {
    let accept = ("Accept", "application/json");
    let url = format!("{METADATA}/v1/token");
    let headers = [accept, ("Metadata-Token-Expiry-Seconds", "3600")];
    let response = host_env.fetch(Method::PUT, &url, &headers).await?;
    // The response is a JSON array with one string.
    let token = response.trim_matches(['[', ']', '"', ' ']);
    let url = format!("{METADATA}/v1/instance");
    let metadata = host_env
        .json(&url, &[accept, ("Metadata-Token", token)])
        .await?;
    Ok(
        DetectedAttributes::conventional([("cloud.provider", "akamai_cloud")]).pick(
            &metadata,
            &[
                ("cloud.region", "/region"),
                ("host.id", "/id"),
                ("host.name", "/label"),
            ],
        ),
    )
}

pub(super) async fn alibaba_ecs(host_env: &HostEnvironment) -> Detected {
    const PLACE: &str = "http://100.100.100.200/latest";
    let url = format!("{PLACE}/api/token");
    let lifetime = [("X-aliyun-ecs-metadata-token-ttl-seconds", "21600")];
    let token = host_env.fetch(Method::PUT, &url, &lifetime).await?;
    let fixed = [
        ("cloud.provider", "alibaba_cloud"),
        ("cloud.platform", "alibaba_cloud_ecs"),
    ];
    let texts = [
        ("cloud.account.id", "owner-account-id"),
        ("cloud.region", "region-id"),
        ("cloud.availability_zone", "zone-id"),
        ("host.id", "instance-id"),
        ("host.name", "hostname"),
        ("host.image.id", "image-id"),
        ("host.type", "instance/instance-type"),
    ];
    let header = [("X-aliyun-ecs-metadata-token", &*token)];
    fetch_strings(
        host_env,
        &format!("{PLACE}/meta-data/"),
        &header,
        fixed,
        &texts,
    )
    .await
}

pub(super) async fn tencent_cvm(host_env: &HostEnvironment) -> Detected {
    let fixed = [
        ("cloud.provider", "tencent_cloud"),
        ("cloud.platform", "tencent_cloud_cvm"),
    ];
    let texts = [
        ("cloud.account.id", "app-id"),
        ("cloud.region", "placement/region"),
        ("cloud.availability_zone", "placement/zone"),
        ("host.id", "instance-id"),
        ("host.name", "instance-name"),
        ("host.image.id", "instance/image-id"),
        ("host.type", "instance/instance-type"),
    ];
    let base_url = "http://metadata.tencentyun.com/latest/meta-data/";
    fetch_strings(host_env, base_url, &[], fixed, &texts).await
}

/// Fetches one attribute per path below a base URL.
async fn fetch_strings(
    host_env: &HostEnvironment,
    base_url: &str,
    headers: &[(&str, &str)],
    fixed: [(&str, &str); 2],
    texts: &[(&str, &str)],
) -> Detected {
    let mut attributes = DetectedAttributes::conventional(fixed);
    for (name, path) in texts {
        let text = host_env.get(&format!("{base_url}{path}"), headers).await?;
        attributes.add(name, &*text);
    }
    Ok(attributes)
}

/// Fetches Azure's compute metadata.
async fn azure_compute(host_env: &HostEnvironment) -> Result<serde_json::Value, ComponentError> {
    let path = "metadata/instance/compute?api-version=2020-09-01&format=json";
    let url = format!("{METADATA}/{path}");
    host_env.json(&url, &[("Metadata", "true")]).await
}

pub(super) async fn azure(host_env: &HostEnvironment, tags: &[Regex]) -> Detected {
    let metadata = azure_compute(host_env).await?;
    let fixed = [("cloud.provider", "azure"), ("cloud.platform", "azure.vm")];
    let mut attributes = DetectedAttributes::conventional(fixed).pick(
        &metadata,
        &[
            ("cloud.region", "/location"),
            ("host.id", "/vmId"),
            ("cloud.account.id", "/subscriptionId"),
            ("azure.vm.name", "/name"),
            ("azure.vm.size", "/vmSize"),
            ("azure.resourcegroup.name", "/resourceGroupName"),
        ],
    );
    let filled = |pointer| Some(text_at(&metadata, pointer)).filter(|text| !text.is_empty());
    let name = filled("/osProfile/computerName").or_else(|| filled("/name"));
    attributes.add_known("host.name", name);
    attributes.add_known("cloud.availability_zone", filled("/zone"));
    attributes.add_known("azure.vm.scaleset.name", filled("/vmScaleSetName"));
    let list = metadata["tagsList"].as_array().into_iter().flatten();
    let pairs = list.filter_map(|tag| Some((tag["name"].as_str()?, text_at(tag, "/value"))));
    attributes.add_tags("azure.tag.", tags, pairs);
    Ok(attributes)
}

pub(super) async fn aks(host_env: &HostEnvironment) -> Detected {
    if host_env.variable("KUBERNETES_SERVICE_HOST").is_none() {
        return Ok(DetectedAttributes::default());
    }
    let metadata = azure_compute(host_env).await?;
    let group = text_at(&metadata, "/resourceGroupName");
    let fixed = [("cloud.provider", "azure"), ("cloud.platform", "azure.aks")];
    let mut attributes = DetectedAttributes::conventional(fixed);
    attributes.add("k8s.cluster.name", aks_cluster(&group));
    Ok(attributes)
}

/// Extracts the cluster from a node resource group name of the form
/// `MC_<group>_<cluster>_<location>`. Returns the whole name if that is ambiguous.
fn aks_cluster(group: &str) -> &str {
    match group.split('_').collect::<Vec<_>>()[..] {
        [first, _, cluster, _] if first.eq_ignore_ascii_case("mc") => cluster,
        _ => group,
    }
}

pub(super) async fn digitalocean(host_env: &HostEnvironment) -> Detected {
    let metadata = host_env
        .json(&format!("{METADATA}/metadata/v1.json"), &[])
        .await?;
    Ok(
        DetectedAttributes::conventional([("cloud.provider", "digitalocean")]).pick(
            &metadata,
            &[
                ("cloud.region", "/region"),
                ("host.id", "/droplet_id"),
                ("host.name", "/hostname"),
            ],
        ),
    )
}

pub(super) async fn upcloud(host_env: &HostEnvironment) -> Detected {
    let metadata = host_env
        .json(&format!("{METADATA}/metadata/v1.json"), &[])
        .await?;
    Ok(DetectedAttributes::conventional([]).pick(
        &metadata,
        &[
            ("cloud.provider", "/cloud_name"),
            ("cloud.region", "/region"),
            ("host.id", "/instance_id"),
            ("host.name", "/hostname"),
        ],
    ))
}

pub(super) async fn vultr(host_env: &HostEnvironment) -> Detected {
    let metadata = host_env.json(&format!("{METADATA}/v1.json"), &[]).await?;
    let id = match text_at(&metadata, "/instance-v2-id") {
        id if id.is_empty() => text_at(&metadata, "/instanceid"),
        id => id,
    };
    let region = text_at(&metadata, "/region/regioncode").to_lowercase();
    Ok(DetectedAttributes::conventional([
        ("cloud.provider", "vultr"),
        ("cloud.region", &region),
        ("host.id", &id),
        ("host.name", &text_at(&metadata, "/hostname")),
    ]))
}

pub(super) async fn hetzner(host_env: &HostEnvironment) -> Detected {
    let fetch = async |path: &str| {
        let url = format!("{METADATA}/hetzner/v1/metadata/{path}");
        host_env.get(&url, &[]).await
    };
    let name = fetch("hostname").await?;
    if name.is_empty() {
        return Err(DetectionError::Missing(
            "Hetzner metadata has no hostname".to_owned(),
        ));
    }
    Ok(DetectedAttributes::conventional([
        ("cloud.provider", "hetzner"),
        ("host.name", &name),
        ("host.id", &fetch("instance-id").await?),
        ("cloud.region", &fetch("region").await?),
        (
            "cloud.availability_zone",
            &fetch("availability-zone").await?,
        ),
    ]))
}

pub(super) async fn nova(host_env: &HostEnvironment, labels: &[Regex]) -> Detected {
    let metadata = host_env
        .json(&format!("{METADATA}/openstack/latest/meta_data.json"), &[])
        .await?;
    for (pointer, what) in [("/uuid", "id"), ("/hostname", "name")] {
        if text_at(&metadata, pointer).is_empty() {
            return Err(DetectionError::Missing(format!(
                "OpenStack metadata has no instance {what}"
            )));
        }
    }

    let fixed = [
        ("cloud.provider", "openstack"),
        ("cloud.platform", "openstack_nova"),
    ];
    let mut attributes = DetectedAttributes::conventional(fixed).pick(
        &metadata,
        &[
            ("cloud.availability_zone", "/availability_zone"),
            ("host.id", "/uuid"),
            ("host.name", "/hostname"),
        ],
    );

    // Available only if the EC2-compatible API is enabled.
    let kind = host_env
        .get(&format!("{METADATA}/latest/meta-data/instance-type"), &[])
        .await;
    attributes.add_known("host.type", kind.ok().filter(|kind| !kind.is_empty()));
    let meta = metadata["meta"].as_object().into_iter().flatten();
    let pairs = meta.filter_map(|(key, value)| Some((&**key, value.as_str()?.to_owned())));
    attributes.add_tags("openstack.nova.meta.", labels, pairs);
    Ok(attributes)
}

pub(super) async fn oraclecloud(host_env: &HostEnvironment) -> Detected {
    let url = format!("{METADATA}/opc/v2/instance/");
    let metadata = host_env
        .json(&url, &[("Authorization", "Bearer Oracle")])
        .await?;
    let fixed = [
        ("cloud.provider", "oracle_cloud"),
        ("cloud.platform", "oracle_cloud_oke"),
    ];
    Ok(DetectedAttributes::conventional(fixed).pick(
        &metadata,
        &[
            ("cloud.region", "/canonicalRegionName"),
            ("cloud.availability_zone", "/availabilityDomain"),
            ("host.id", "/id"),
            ("host.name", "/displayName"),
            ("host.type", "/shape"),
            ("k8s.cluster.name", "/metadata/oke-cluster-display-name"),
            ("oracle_cloud.realm", "/metadata/realm"),
        ],
    ))
}

pub(super) async fn scaleway(host_env: &HostEnvironment) -> Detected {
    let metadata = host_env
        .json("http://169.254.42.42/conf?format=json", &[])
        .await?;
    let fixed = [
        ("cloud.provider", "scaleway_cloud"),
        ("cloud.platform", "scaleway_cloud_compute"),
    ];
    let mut attributes = DetectedAttributes::conventional(fixed).pick(
        &metadata,
        &[
            ("cloud.account.id", "/organization"),
            ("cloud.availability_zone", "/location/zone_id"),
            ("host.id", "/id"),
            ("host.image.id", "/image/id"),
            ("host.image.name", "/image/name"),
            ("host.name", "/name"),
            ("host.type", "/commercial_type"),
        ],
    );
    let zone = text_at(&metadata, "/location/zone_id");
    attributes.add_known(
        "cloud.region",
        zone.rsplit_once('-').map(|(region, _)| region),
    );
    Ok(attributes)
}

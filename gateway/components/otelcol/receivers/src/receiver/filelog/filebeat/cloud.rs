//! The fields that describe a cloud instance.

use std::time::Duration;

use cloud::ec2_metadata::Ec2MetadataSettings;
use engine::graph::ComponentError;
use futures::future::join_all;
use otelcol_shared::host_env::HostEnvironment;
use serde_json::{Value, json};

use super::{as_text, without_empty};

/// Queries the cloud's metadata service at startup.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct CloudBlock {
    /// The address of the metadata service.
    #[attr(default = "169.254.169.254")]
    host: String,
    /// The providers to query. The first in the list that responds is used.
    #[attr(default = ["aws", "azure", "gcp", "digitalocean", "hetzner", "openstack"])]
    providers: Vec<CloudProvider>,
    /// The timeout of each request.
    #[attr(default = "3s")]
    timeout: Duration,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum CloudProvider {
    Aws,
    Azure,
    Digitalocean,
    Gcp,
    Hetzner,
    Openstack,
}

struct MetadataService {
    environment: HostEnvironment,
    host: String,
}

impl CloudBlock {
    /// Returns the fields, or null outside a cloud.
    pub(super) async fn detect(&self) -> Result<Value, ComponentError> {
        let service = MetadataService {
            environment: HostEnvironment::new(self.timeout)?,
            host: self.host.clone(),
        };
        let mut queries = Vec::new();
        for provider in &self.providers {
            queries.push(service.query(*provider));
        }
        let found = join_all(queries).await.into_iter().flatten().next();
        Ok(without_empty(found.unwrap_or_default()))
    }
}

impl MetadataService {
    async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Option<String> {
        let url = format!("http://{}/{path}", self.host);
        Box::pin(self.environment.get(&url, headers)).await.ok()
    }

    async fn json(&self, path: &str, headers: &[(&str, &str)]) -> Option<Value> {
        self.get(path, headers).await?.parse().ok()
    }

    async fn values<const N: usize>(
        &self,
        directory: &str,
        names: [&str; N],
    ) -> Option<[String; N]> {
        let mut values = Vec::new();
        for name in names {
            values.push(self.get(&format!("{directory}/{name}"), &[]).await?);
        }
        values.try_into().ok()
    }

    async fn query(&self, provider: CloudProvider) -> Option<Value> {
        let (service, mut fields) = match provider {
            CloudProvider::Aws => ("EC2", self.aws().await?),
            CloudProvider::Azure => ("Virtual Machines", self.azure().await?),
            CloudProvider::Digitalocean => ("Droplets", self.digitalocean().await?),
            CloudProvider::Gcp => ("GCE", self.gcp().await?),
            CloudProvider::Hetzner => ("Cloud", self.hetzner().await?),
            CloudProvider::Openstack => ("Nova", self.openstack().await?),
        };
        fields["cloud"]["provider"] = provider.as_str().into();
        fields["cloud"]["service"]["name"] = service.into();
        Some(fields)
    }

    async fn aws(&self) -> Option<Value> {
        let settings = Ec2MetadataSettings {
            endpoint: format!("http://{}", self.host),
            is_disabled: false,
            requires_token: false,
        };
        let client = self.environment.open_ec2_metadata(settings).await.ok()?;
        let document = client.get("dynamic/instance-identity/document").await;
        let instance: Value = document.ok()?.parse().ok()?;
        let directory = "meta-data/tags/instance";
        let mut tags = Value::Null;
        let names = client.get(directory).await.unwrap_or_default();
        for name in names.lines() {
            let value = client.get(&format!("{directory}/{name}")).await.ok();
            tags[name] = value.into();
        }
        Some(json!({ "aws": { "tags": tags }, "cloud": {
            "account": { "id": instance["accountId"] },
            "instance": { "id": instance.get("instanceId")? },
            "image": { "id": instance["imageId"] },
            "machine": { "type": instance["instanceType"] },
            "region": instance["region"],
            "availability_zone": instance["availabilityZone"],
        } }))
    }

    async fn azure(&self) -> Option<Value> {
        let path = "metadata/instance/compute?api-version=2021-02-01";
        let instance = self.json(path, &[("Metadata", "true")]).await?;
        Some(json!({ "cloud": {
            "account": { "id": instance["subscriptionId"] },
            "instance": { "id": instance.get("vmId")?, "name": instance["name"] },
            "machine": { "type": instance["vmSize"] },
            "region": instance["location"],
        } }))
    }

    async fn digitalocean(&self) -> Option<Value> {
        let droplet = self.json("metadata/v1.json", &[]).await?;
        let id = droplet["droplet_id"].as_u64()?.to_string();
        Some(json!({ "cloud": { "instance": { "id": id }, "region": droplet["region"] } }))
    }

    async fn gcp(&self) -> Option<Value> {
        let path = "computeMetadata/v1/?recursive=true&alt=json";
        let all = self.json(path, &[("Metadata-Flavor", "Google")]).await?;
        let instance = &all["instance"];
        let project = &all["project"]["projectId"];
        let [zone, machine] =
            ["zone", "machineType"].map(|key| as_text(&instance[key]).rsplit('/').next());
        Some(json!({ "cloud": {
            "account": { "id": project },
            "project": { "id": project },
            "instance": { "id": instance["id"].as_u64()?.to_string(), "name": instance["name"] },
            "machine": { "type": machine },
            "region": zone?.rsplit_once('-').map(|(region, _)| region),
            "availability_zone": zone,
        } }))
    }

    async fn hetzner(&self) -> Option<Value> {
        let names = ["instance-id", "hostname", "region", "availability-zone"];
        let [id, name, region, zone] = self.values("hetzner/v1/metadata", names).await?;
        Some(json!({ "cloud": {
            "instance": { "id": id, "name": name },
            "region": region,
            "availability_zone": zone,
        } }))
    }

    async fn openstack(&self) -> Option<Value> {
        let names = [
            "instance-id",
            "hostname",
            "instance-type",
            "placement/availability-zone",
        ];
        let [id, name, machine, zone] = self.values("2009-04-04/meta-data", names).await?;
        Some(json!({ "cloud": {
            "instance": { "id": id, "name": name },
            "machine": { "type": machine },
            "availability_zone": zone,
        } }))
    }
}

//! The Google Cloud detector: Compute Engine, GKE, Cloud Run, Cloud Functions and App Engine.

use engine::graph::ComponentError;
use otelcol_shared::host_env::HostEnvironment;

use super::{
    detected::{DetectedAttributes, DetectionError},
    toggles::attribute_catalog,
};

attribute_catalog! {
    Gcp: ["cloud.account.id", "cloud.availability_zone", "cloud.platform", "cloud.provider",
        "cloud.region", "faas.id", "faas.instance", "faas.name", "faas.version",
        "gcp.cloud_run.job.execution", "gcp.cloud_run.job.task_index",
        "gcp.gce.instance.group_manager.name", "gcp.gce.instance.group_manager.region",
        "gcp.gce.instance.group_manager.zone", "host.id", "host.name", "host.type",
        "k8s.cluster.name"] or ["gcp.gce.instance.hostname", "gcp.gce.instance.name"];
}

/// Default address of the metadata server.
const METADATA: &str = "169.254.169.254";

/// The attributes detected so far, and the errors for missing ones.
struct GcpAttributes<'a> {
    host_env: &'a HostEnvironment,
    base_url: String,
    attributes: DetectedAttributes,
    missing: Vec<String>,
}

/// Maps the attribute names in Alloy's blocks to OpenTelemetry's.
pub(super) fn rename_attributes(mut found: DetectedAttributes) -> DetectedAttributes {
    for (name, _) in &mut found.attributes {
        *name = name.replace("instance.group_manager", "instance_group_manager");
    }
    found
}

pub(super) async fn gcp(
    host_env: &HostEnvironment,
    is_required: bool,
) -> Result<DetectedAttributes, DetectionError> {
    let host = host_env
        .variable("GCE_METADATA_HOST")
        .unwrap_or_else(|| METADATA.to_owned());
    let mut machine = GcpAttributes {
        host_env,
        base_url: format!("http://{host}/computeMetadata/v1"),
        attributes: DetectedAttributes::conventional([("cloud.provider", "gcp")]),
        missing: Vec::new(),
    };
    machine.detect().await?;
    match machine.missing.first() {
        Some(why) if is_required => Err(DetectionError::Missing(why.clone())),
        _ => Ok(machine.attributes),
    }
}

impl GcpAttributes<'_> {
    async fn get(&self, path: &str) -> Result<String, ComponentError> {
        let url = format!("{}/{path}", self.base_url);
        self.host_env
            .get(&url, &[("Metadata-Flavor", "Google")])
            .await
    }

    /// Adds the last path segment of a metadata value, which may be a full resource name.
    async fn fetch(&mut self, attribute: &str, path: &str) {
        match self.get(path).await {
            Ok(text) => self
                .attributes
                .add(attribute, text.rsplit('/').next().unwrap_or_default()),
            Err(why) => self.missing.push(why.to_string()),
        }
    }

    /// Adds the value of the first variable that is set.
    fn read(&mut self, attribute: &str, variables: &[&str]) {
        let mut values = variables
            .iter()
            .filter_map(|name| self.host_env.variable(name));
        match values.next() {
            Some(value) => self.attributes.add(attribute, &*value),
            None => self
                .missing
                .push(format!("{} is not set", variables.join(" or "))),
        }
    }

    fn is_set(&self, variable: &str) -> bool {
        self.host_env.variable(variable).is_some()
    }

    async fn detect(&mut self) -> Result<(), ComponentError> {
        let bare_metal = ["BMS_PROJECT_ID", "BMS_REGION", "BMS_INSTANCE_ID"];
        if bare_metal.iter().all(|variable| self.is_set(variable)) {
            self.attributes
                .add("cloud.platform", "gcp_bare_metal_solution");
            for (attribute, variable) in ["cloud.account.id", "cloud.region", "host.name"]
                .into_iter()
                .zip(bare_metal)
            {
                self.read(attribute, &[variable]);
            }
            return Ok(());
        }

        let project = self.get("project/project-id").await?;
        self.attributes.add("cloud.account.id", &*project);
        let location = if self.is_set("KUBERNETES_SERVICE_HOST") {
            self.get("instance/attributes/cluster-location").await.ok()
        } else {
            None
        };

        if let Some(location) = location {
            self.cluster(&location).await;
        } else if self.is_set("FUNCTION_TARGET") {
            self.function("gcp_cloud_functions").await;
        } else if self.is_set("K_CONFIGURATION") || self.is_set("CLOUD_RUN_WORKER_POOL") {
            self.function("gcp_cloud_run").await;
        } else if self.is_set("CLOUD_RUN_JOB") {
            self.job().await;
        } else if self.is_set("GAE_SERVICE") {
            self.application().await;
        } else if let Ok(kind) = self.get("instance/machine-type").await {
            self.attributes.add("host.type", &*kind);
            self.instance().await;
        }
        Ok(())
    }

    async fn cluster(&mut self, location: &str) {
        self.attributes
            .add("cloud.platform", "gcp_kubernetes_engine");
        match location.matches('-').count() {
            1 => self.attributes.add("cloud.region", location),
            _ => self.attributes.add("cloud.availability_zone", location),
        }
        self.fetch("k8s.cluster.name", "instance/attributes/cluster-name")
            .await;
        self.fetch("host.id", "instance/id").await;
        // With Workload Identity, pods cannot read the node name.
        let name = self.get("instance/name").await.ok();
        self.attributes.add_known("host.name", name);
    }

    async fn function(&mut self, platform: &str) {
        self.attributes.add("cloud.platform", platform);
        self.read("faas.name", &["K_SERVICE", "CLOUD_RUN_WORKER_POOL"]);
        self.read("faas.version", &["CLOUD_RUN_REVISION", "K_REVISION"]);
        self.fetch("faas.instance", "instance/id").await;
        self.fetch("cloud.region", "instance/region").await;
    }

    async fn job(&mut self) {
        self.attributes.add("cloud.platform", "gcp_cloud_run");
        self.read("faas.name", &["CLOUD_RUN_JOB"]);
        self.read("gcp.cloud_run.job.execution", &["CLOUD_RUN_EXECUTION"]);
        self.read("gcp.cloud_run.job.task_index", &["CLOUD_RUN_TASK_INDEX"]);
        self.fetch("faas.instance", "instance/id").await;
        self.fetch("cloud.region", "instance/region").await;
    }

    async fn application(&mut self) {
        self.attributes.add("cloud.platform", "gcp_app_engine");
        self.read("faas.name", &["GAE_SERVICE"]);
        self.read("faas.version", &["GAE_VERSION"]);
        self.read("faas.instance", &["GAE_INSTANCE"]);
        if self.host_env.variable("GAE_ENV").as_deref() == Some("standard") {
            self.fetch("cloud.availability_zone", "instance/zone").await;
            self.fetch("cloud.region", "instance/region").await;
        } else {
            self.zone().await;
        }
    }

    async fn instance(&mut self) {
        self.attributes.add("cloud.platform", "gcp_compute_engine");
        self.zone().await;
        self.fetch("host.id", "instance/id").await;
        self.fetch("host.name", "instance/name").await;
        self.fetch("gcp.gce.instance.name", "instance/name").await;
        self.fetch("gcp.gce.instance.hostname", "instance/hostname")
            .await;
        // projects/<project>/zones/<zone>/instanceGroupManagers/<name>, or regions/<region>
        let manager = self
            .get("instance/attributes/created-by")
            .await
            .unwrap_or_default();
        if let ["projects", _, kind, location, "instanceGroupManagers", name] =
            manager.split('/').collect::<Vec<_>>()[..]
        {
            let level = if kind == "zones" { "zone" } else { "region" };
            self.attributes
                .add("gcp.gce.instance.group_manager.name", name);
            self.attributes
                .add(&format!("gcp.gce.instance.group_manager.{level}"), location);
        }
    }

    /// Adds the zone and the region derived from it.
    async fn zone(&mut self) {
        match self.get("instance/zone").await {
            Ok(text) => {
                let zone = text.rsplit('/').next().unwrap_or_default();
                self.attributes.add("cloud.availability_zone", zone);
                let region = zone.rsplit_once('-').map(|(region, _)| region);
                self.attributes.add_known("cloud.region", region);
            }
            Err(why) => self.missing.push(why.to_string()),
        }
    }
}

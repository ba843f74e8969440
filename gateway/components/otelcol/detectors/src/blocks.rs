//! The configuration blocks of the detectors.

use std::time::Duration;

use engine::relabel::search;
use regex::Regex;
use support::ArgumentError;

use super::{
    aws, clouds, gcp,
    kubernetes::{self, AuthType},
    local, system,
    toggles::{AttributeToggles, DetectorBlock},
};

/// One block per detector. A block has no effect unless its detector is listed in `detectors`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DetectorBlocks {
    /// Configures the Akamai detector.
    #[block(default)]
    pub(super) akamai: DetectorBlock<clouds::Akamai>,
    /// Configures the Azure Kubernetes Service detector.
    #[block(default)]
    pub(super) aks: DetectorBlock<clouds::Aks>,
    /// Configures the Alibaba Cloud ECS detector.
    #[block(default)]
    pub(super) alibaba_ecs: DetectorBlock<clouds::AlibabaEcs>,
    /// Configures the Azure virtual machine detector.
    #[block(default)]
    pub(super) azure: AzureBlock,
    /// Configures the Consul detector.
    #[block(default)]
    pub(super) consul: local::ConsulBlock,
    /// Configures the DigitalOcean detector.
    #[block(default)]
    pub(super) digitalocean: DetectorBlock<clouds::Digitalocean>,
    /// Configures the Docker detector.
    #[block(default)]
    pub(super) docker: DetectorBlock<local::DockerEngine>,
    /// Configures the Amazon EC2 detector.
    #[block(default)]
    pub(super) ec2: Ec2Block,
    /// Configures the Amazon ECS detector.
    #[block(default)]
    pub(super) ecs: DetectorBlock<aws::Ecs>,
    /// Configures the Amazon EKS detector.
    #[block(default)]
    pub(super) eks: EksBlock,
    /// Configures the AWS Elastic Beanstalk detector.
    #[block(default)]
    pub(super) elasticbeanstalk: DetectorBlock<aws::Elasticbeanstalk>,
    /// Configures the Google Cloud detector.
    #[block(default)]
    pub(super) gcp: DetectorBlock<gcp::Gcp>,
    /// Configures the Heroku detector.
    #[block(default)]
    pub(super) heroku: DetectorBlock<local::Heroku>,
    /// Configures the Hetzner detector.
    #[block(default)]
    pub(super) hetzner: DetectorBlock<clouds::Hetzner>,
    /// Configures the kubeadm detector.
    #[block(default)]
    pub(super) kubeadm: KubeadmBlock,
    /// Configures the Kubernetes node detector.
    #[block(default)]
    pub(super) kubernetes_node: NodeBlock,
    /// Configures the AWS Lambda detector.
    #[block(default)]
    pub(super) lambda: DetectorBlock<aws::Lambda>,
    /// Configures the OpenStack Nova detector.
    #[block(default)]
    pub(super) nova: NovaBlock,
    /// Configures the Oracle Cloud detector.
    #[block(default)]
    pub(super) oraclecloud: DetectorBlock<clouds::Oraclecloud>,
    /// Configures the Scaleway detector.
    #[block(default)]
    pub(super) scaleway: DetectorBlock<clouds::Scaleway>,
    /// Configures the host and operating system detector.
    #[block(default)]
    pub(super) system: system::SystemBlock,
    /// Configures the Tencent Cloud CVM detector.
    #[block(default)]
    pub(super) tencent_cvm: DetectorBlock<clouds::TencentCvm>,
    /// Configures the UpCloud detector.
    #[block(default)]
    pub(super) upcloud: DetectorBlock<clouds::Upcloud>,
    /// Configures the Vultr detector.
    #[block(default)]
    pub(super) vultr: DetectorBlock<clouds::Vultr>,
}

/// Configures the Azure virtual machine detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct AzureBlock {
    /// Regular expressions for the tags to add as `azure.tag.<name>`.
    #[attr(default)]
    pub(super) tags: Vec<String>,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<clouds::Azure>,
}

/// Configures the Amazon EC2 detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub(super) struct Ec2Block {
    /// Whether an unreachable metadata service is an error.
    #[attr(default = false)]
    pub(super) fail_on_missing_metadata: bool,
    /// Maximum number of attempts per metadata request.
    #[attr(default = 3)]
    pub(super) max_attempts: u32,
    /// Maximum backoff between attempts.
    #[attr(default = "20s")]
    pub(super) max_backoff: Duration,
    /// Regular expressions for the tags to add as `ec2.tag.<name>`.
    #[attr(default)]
    pub(super) tags: Vec<String>,
    /// Whether to read tags from the instance metadata service instead of the EC2 API. Corten
    /// always uses the metadata service, so the instance must allow tags in its metadata.
    #[attr(default = false)]
    pub(super) tags_from_imds: bool,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<aws::Ec2>,
}

/// Configures the Amazon EKS detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub(super) struct EksBlock {
    /// Has no effect: Corten queries the instance metadata service, not the node object.
    #[attr(default = "K8S_NODE_NAME")]
    pub(super) node_from_env_var: String,
    /// Selects the attributes to add. `k8s.cluster.name` is not supported, because it requires the
    /// EC2 API.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<aws::Eks>,
}

/// Configures the kubeadm detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct KubeadmBlock {
    /// How to authenticate to the API server.
    #[attr(default = AuthType::None)]
    pub(super) auth_type: AuthType,
    /// Kubeconfig context to use. Defaults to the current context.
    #[attr(default)]
    pub(super) context: String,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<kubernetes::Kubeadm>,
}

/// Configures the Kubernetes node detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct NodeBlock {
    /// How to authenticate to the API server.
    #[attr(default = AuthType::None)]
    pub(super) auth_type: AuthType,
    /// Kubeconfig context to use. Defaults to the current context.
    #[attr(default)]
    pub(super) context: String,
    /// Environment variable that contains the node name.
    #[attr(default = "K8S_NODE_NAME")]
    pub(super) node_from_env_var: String,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<kubernetes::KubernetesNode>,
}

/// Configures the OpenStack Nova detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct NovaBlock {
    /// Whether an unreachable metadata service is an error.
    #[attr(default = false)]
    pub(super) fail_on_missing_metadata: bool,
    /// Regular expressions for the metadata keys to add as `openstack.nova.meta.<key>`.
    #[attr(default)]
    pub(super) labels: Vec<String>,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<clouds::Nova>,
}

/// Compiles the regular expressions of an argument.
pub(super) fn compile_patterns(
    argument: &'static str,
    sources: &[String],
) -> Result<Vec<Regex>, ArgumentError> {
    let invalid = |error| {
        ArgumentError::new(
            argument,
            format!("contains an invalid regular expression: {error}"),
        )
    };
    sources
        .iter()
        .map(|source| search(source).map_err(invalid))
        .collect()
}

impl AzureBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        compile_patterns("tags", &self.tags).map(drop)
    }
}

impl NovaBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        compile_patterns("labels", &self.labels).map(drop)
    }
}

impl Ec2Block {
    fn check(&self) -> Result<(), ArgumentError> {
        compile_patterns("tags", &self.tags).map(drop)
    }

    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        let why = "are read from the instance metadata service instead of the EC2 API; the instance \
             must allow tags in its metadata";
        let is_requested = !self.tags.is_empty() && !self.tags_from_imds;
        is_requested.then_some(("tags", why))
    }
}

impl EksBlock {
    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        let why = "enables k8s.cluster.name, which is not detected because it requires the EC2 API; \
             set it in OTEL_RESOURCE_ATTRIBUTES and add the env detector";
        let is_requested = self.resource_attributes.has("k8s.cluster.name");
        is_requested.then_some(("resource_attributes", why))
    }
}

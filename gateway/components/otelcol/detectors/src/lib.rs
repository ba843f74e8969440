//! The detectors of `otelcol.processor.resourcedetection`. They run once, so this crate is optimised
//! for size.

mod aws;
mod blocks;
mod clouds;
mod detect;
mod detected;
mod gcp;
mod kubernetes;
mod local;
mod system;
mod toggles;

pub use blocks::DetectorBlocks;
pub use detect::DetectionSettings;
pub use detected::DetectedAttributes;

/// A resource detector.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceDetector {
    /// Akamai's metadata service.
    Akamai,
    /// Azure's metadata service, on AKS.
    Aks,
    /// Alibaba Cloud's metadata service.
    AlibabaEcs,
    /// Azure's metadata service.
    Azure,
    /// A Consul agent.
    Consul,
    /// DigitalOcean's metadata service.
    Digitalocean,
    /// The Docker daemon.
    Docker,
    /// The Dynatrace agent's metadata file.
    Dynatrace,
    /// The instance metadata service of EC2.
    Ec2,
    /// The task metadata endpoint of ECS.
    Ecs,
    /// The Kubernetes API, on EKS.
    Eks,
    /// The X-Ray configuration file on Elastic Beanstalk.
    Elasticbeanstalk,
    /// `OTEL_RESOURCE_ATTRIBUTES`.
    Env,
    /// Google's metadata server.
    Gcp,
    /// Heroku's environment variables.
    Heroku,
    /// Hetzner's metadata service.
    Hetzner,
    /// The kubeadm configuration in the cluster.
    Kubeadm,
    /// The Kubernetes node object.
    KubernetesNode,
    /// Lambda's environment variables.
    Lambda,
    /// OpenStack's metadata service.
    Nova,
    /// Detects nothing: the OpenShift API is not supported.
    Openshift,
    /// Oracle Cloud's metadata service.
    Oraclecloud,
    /// Scaleway's metadata service.
    Scaleway,
    /// The operating system.
    System,
    /// Tencent Cloud's metadata service.
    TencentCvm,
    /// UpCloud's metadata service.
    Upcloud,
    /// Vultr's metadata service.
    Vultr,
}

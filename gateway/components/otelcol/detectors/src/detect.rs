//! Runs the detectors concurrently, retrying each until it succeeds or times out.

use std::time::Duration;

use engine::boxed;
use futures::future::join_all;
use otelcol_shared::host_env::HostEnvironment;
use support::ArgumentError;
use tokio::time::{Instant, sleep, timeout_at};
use transport::backoff::Backoff;

use super::{
    ResourceDetector,
    aws::{self, RetryPolicy},
    blocks::{DetectorBlocks, compile_patterns},
    clouds,
    detected::{DetectedAttributes, DetectionError},
    gcp, kubernetes, local, system,
};

/// Initial backoff after a detector fails. It doubles each time.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The arguments of the component that control detection.
pub struct DetectionSettings<'a> {
    pub detectors: &'a [ResourceDetector],
    pub blocks: &'a DetectorBlocks,
    pub fail_on_missing_metadata: bool,
    pub timeout: Duration,
}

impl DetectionSettings<'_> {
    /// Runs all detectors. Returns the merged attributes and the errors.
    #[boxed]
    pub async fn detect(&self, host_env: &HostEnvironment) -> (DetectedAttributes, Vec<String>) {
        let until = Instant::now() + self.timeout;
        let detections = self
            .detectors
            .iter()
            .map(|one| self.detect_until(*one, host_env, until));
        let mut all = DetectedAttributes::default();
        let mut failures = Vec::new();
        for (detector, result) in self.detectors.iter().zip(join_all(detections).await) {
            match result {
                Ok(attributes) => all.merge(attributes),
                Err(why) => failures.push(format!("{}: {why}", detector.as_str())),
            }
        }
        (all, failures)
    }

    /// Runs one detector, with retries.
    async fn detect_until(
        &self,
        detector: ResourceDetector,
        host_env: &HostEnvironment,
        until: Instant,
    ) -> Result<DetectedAttributes, String> {
        let is_required = self.fail_on_missing_metadata || self.blocks.requires_metadata(detector);
        let mut last = DetectionError::Missing(format!("timed out after {:?}", self.timeout));
        let mut backoff = Backoff::new(RETRY_AFTER, Duration::MAX);

        let detection = timeout_at(until, async {
            loop {
                match self
                    .blocks
                    .detect_once(detector, host_env, is_required)
                    .await
                {
                    Ok(attributes) => return attributes,
                    Err(DetectionError::Missing(why)) if !is_required => {
                        tracing::debug!(
                            detector = detector.as_str(),
                            "metadata is not available: {why}"
                        );
                        return DetectedAttributes::default();
                    }
                    Err(error) => last = error,
                }
                sleep(backoff.next_delay()).await;
            }
        });

        match (detection.await, last) {
            (Ok(attributes), _) => Ok(attributes),
            (Err(_), DetectionError::Missing(_)) if !is_required => {
                Ok(DetectedAttributes::default())
            }
            (Err(_), error) => Err(error.why()),
        }
    }
}

impl DetectorBlocks {
    /// Whether the detector's own block sets `fail_on_missing_metadata`.
    fn requires_metadata(&self, detector: ResourceDetector) -> bool {
        match detector {
            ResourceDetector::AlibabaEcs => self.alibaba_ecs.fail_on_missing_metadata,
            ResourceDetector::Ec2 => self.ec2.fail_on_missing_metadata,
            ResourceDetector::Nova => self.nova.fail_on_missing_metadata,
            ResourceDetector::TencentCvm => self.tencent_cvm.fail_on_missing_metadata,
            ResourceDetector::Upcloud => self.upcloud.fail_on_missing_metadata,
            ResourceDetector::Vultr => self.vultr.fail_on_missing_metadata,
            _ => false,
        }
    }

    /// Runs one detector once and removes the disabled attributes.
    async fn detect_once(
        &self,
        detector: ResourceDetector,
        host_env: &HostEnvironment,
        is_required: bool,
    ) -> Result<DetectedAttributes, DetectionError> {
        let to_detection_error = |error: ArgumentError| DetectionError::Failed(error.to_string());

        Ok(match detector {
            ResourceDetector::Akamai => clouds::akamai(host_env)
                .await?
                .only(&self.akamai.resource_attributes),
            ResourceDetector::Aks => clouds::aks(host_env)
                .await?
                .only(&self.aks.resource_attributes),
            ResourceDetector::AlibabaEcs => {
                let attributes = clouds::alibaba_ecs(host_env).await?;
                attributes.only(&self.alibaba_ecs.resource_attributes)
            }
            ResourceDetector::Azure => {
                let tags =
                    compile_patterns("tags", &self.azure.tags).map_err(to_detection_error)?;
                clouds::azure(host_env, &tags)
                    .await?
                    .only(&self.azure.resource_attributes)
            }
            ResourceDetector::Consul => {
                let attributes = local::consul(host_env, &self.consul).await?;
                attributes.only(&self.consul.resource_attributes)
            }
            ResourceDetector::Digitalocean => {
                let attributes = clouds::digitalocean(host_env).await?;
                attributes.only(&self.digitalocean.resource_attributes)
            }
            ResourceDetector::Docker => local::docker(host_env)
                .await?
                .only(&self.docker.resource_attributes),
            ResourceDetector::Dynatrace => local::dynatrace(host_env)?,
            ResourceDetector::Ec2 => {
                let tags = compile_patterns("tags", &self.ec2.tags).map_err(to_detection_error)?;
                let retry = RetryPolicy {
                    attempts: self.ec2.max_attempts,
                    backoff_max: self.ec2.max_backoff,
                };
                let attributes = aws::ec2(host_env, retry, &tags).await?;
                attributes.only(&self.ec2.resource_attributes)
            }
            ResourceDetector::Ecs => aws::ecs(host_env)
                .await?
                .only(&self.ecs.resource_attributes),
            ResourceDetector::Eks => aws::eks(host_env)
                .await?
                .only(&self.eks.resource_attributes),
            ResourceDetector::Elasticbeanstalk => {
                let attributes = aws::elasticbeanstalk(host_env)?;
                attributes.only(&self.elasticbeanstalk.resource_attributes)
            }
            ResourceDetector::Env => local::env(host_env)?,
            ResourceDetector::Gcp => {
                let attributes = gcp::gcp(host_env, is_required).await?;
                gcp::rename_attributes(attributes.only(&self.gcp.resource_attributes))
            }
            ResourceDetector::Heroku => {
                local::heroku(host_env)?.only(&self.heroku.resource_attributes)
            }
            ResourceDetector::Hetzner => clouds::hetzner(host_env)
                .await?
                .only(&self.hetzner.resource_attributes),
            ResourceDetector::Kubeadm => {
                let block = &self.kubeadm;
                let attributes =
                    kubernetes::detect_kubeadm(host_env, block.auth_type, &block.context).await?;
                attributes.only(&block.resource_attributes)
            }
            ResourceDetector::KubernetesNode => {
                let block = &self.kubernetes_node;
                let context = &block.context;
                let variable = &block.node_from_env_var;
                let attributes =
                    kubernetes::detect_node(host_env, block.auth_type, context, variable).await?;
                attributes.only(&block.resource_attributes)
            }
            ResourceDetector::Lambda => {
                aws::lambda(host_env)?.only(&self.lambda.resource_attributes)
            }
            ResourceDetector::Nova => {
                let labels =
                    compile_patterns("labels", &self.nova.labels).map_err(to_detection_error)?;
                clouds::nova(host_env, &labels)
                    .await?
                    .only(&self.nova.resource_attributes)
            }
            // Validation already warned that it is not supported.
            ResourceDetector::Openshift => DetectedAttributes::default(),
            ResourceDetector::Oraclecloud => {
                let attributes = clouds::oraclecloud(host_env).await?;
                attributes.only(&self.oraclecloud.resource_attributes)
            }
            ResourceDetector::Scaleway => clouds::scaleway(host_env)
                .await?
                .only(&self.scaleway.resource_attributes),
            ResourceDetector::System => {
                let attributes = system::system(host_env, &self.system).await?;
                attributes.only(&self.system.resource_attributes)
            }
            ResourceDetector::TencentCvm => {
                let attributes = clouds::tencent_cvm(host_env).await?;
                attributes.only(&self.tencent_cvm.resource_attributes)
            }
            ResourceDetector::Upcloud => clouds::upcloud(host_env)
                .await?
                .only(&self.upcloud.resource_attributes),
            ResourceDetector::Vultr => clouds::vultr(host_env)
                .await?
                .only(&self.vultr.resource_attributes),
        })
    }
}

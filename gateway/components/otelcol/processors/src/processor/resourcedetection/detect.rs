//! Runs the detectors concurrently, retrying each until it succeeds or times out.

use std::time::Duration;

use futures::future::join_all;
use otelcol_shared::host_env::HostEnvironment;
use support::ArgumentError;
use tokio::time::{Instant, sleep, timeout_at};
use transport::backoff::Backoff;

use super::{
    Arguments, ResourceDetector,
    aws::{self, RetryPolicy},
    blocks::{DetectorBlocks, patterns},
    clouds,
    detected::{DetectedAttributes, DetectionError},
    gcp, kubernetes, local, system,
};

/// Initial backoff after a detector fails. It doubles each time.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Arguments {
    /// Runs all detectors. Returns the merged attributes and the errors.
    pub(super) async fn detect(
        &self,
        host_env: &HostEnvironment,
    ) -> (DetectedAttributes, Vec<String>) {
        let until = Instant::now() + self.timeout;
        let asked = self
            .detectors
            .iter()
            .map(|one| self.detect_until(*one, host_env, until));
        let (mut all, mut failures) = (DetectedAttributes::default(), Vec::new());
        for (detector, answer) in self.detectors.iter().zip(join_all(asked).await) {
            match answer {
                Ok(found) => all.merge(found),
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
        let fails = self.fail_on_missing_metadata || self.blocks.fails(detector);
        let mut last = DetectionError::Missing(format!("timed out after {:?}", self.timeout));
        let mut backoff = Backoff::new(RETRY_AFTER, Duration::MAX);
        let asked = timeout_at(until, async {
            loop {
                match self.blocks.detect_once(detector, host_env, fails).await {
                    Ok(found) => return found,
                    Err(DetectionError::Missing(why)) if !fails => {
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
        match (asked.await, last) {
            (Ok(found), _) => Ok(found),
            (Err(_), DetectionError::Missing(_)) if !fails => Ok(DetectedAttributes::default()),
            (Err(_), error) => Err(error.why()),
        }
    }
}

impl DetectorBlocks {
    /// Whether the detector's own block sets `fail_on_missing_metadata`.
    fn fails(&self, detector: ResourceDetector) -> bool {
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
        fails: bool,
    ) -> Result<DetectedAttributes, DetectionError> {
        let compile = |error: ArgumentError| DetectionError::Failed(error.to_string());
        Ok(match detector {
            ResourceDetector::Akamai => clouds::akamai(host_env)
                .await?
                .only(&self.akamai.resource_attributes),
            ResourceDetector::Aks => clouds::aks(host_env)
                .await?
                .only(&self.aks.resource_attributes),
            ResourceDetector::AlibabaEcs => {
                let found = clouds::alibaba_ecs(host_env).await?;
                found.only(&self.alibaba_ecs.resource_attributes)
            }
            ResourceDetector::Azure => {
                let tags = patterns("tags", &self.azure.tags).map_err(compile)?;
                clouds::azure(host_env, &tags)
                    .await?
                    .only(&self.azure.resource_attributes)
            }
            ResourceDetector::Consul => {
                let found = local::consul(host_env, &self.consul).await?;
                found.only(&self.consul.resource_attributes)
            }
            ResourceDetector::Digitalocean => {
                let found = clouds::digitalocean(host_env).await?;
                found.only(&self.digitalocean.resource_attributes)
            }
            ResourceDetector::Docker => local::docker()
                .await?
                .only(&self.docker.resource_attributes),
            ResourceDetector::Dynatrace => local::dynatrace(host_env)?,
            ResourceDetector::Ec2 => {
                let tags = patterns("tags", &self.ec2.tags).map_err(compile)?;
                let retry = RetryPolicy {
                    attempts: self.ec2.max_attempts,
                    backoff_max: self.ec2.max_backoff,
                };
                let found = aws::ec2(host_env, retry, &tags).await?;
                found.only(&self.ec2.resource_attributes)
            }
            ResourceDetector::Ecs => aws::ecs(host_env)
                .await?
                .only(&self.ecs.resource_attributes),
            ResourceDetector::Eks => aws::eks(host_env)
                .await?
                .only(&self.eks.resource_attributes),
            ResourceDetector::Elasticbeanstalk => {
                let found = aws::elasticbeanstalk(host_env)?;
                found.only(&self.elasticbeanstalk.resource_attributes)
            }
            ResourceDetector::Env => local::env(host_env)?,
            ResourceDetector::Gcp => {
                let found = gcp::gcp(host_env, fails).await?;
                gcp::rename(found.only(&self.gcp.resource_attributes))
            }
            ResourceDetector::Heroku => {
                local::heroku(host_env)?.only(&self.heroku.resource_attributes)
            }
            ResourceDetector::Hetzner => clouds::hetzner(host_env)
                .await?
                .only(&self.hetzner.resource_attributes),
            ResourceDetector::Kubeadm => {
                let block = &self.kubeadm;
                let found = kubernetes::kubeadm(host_env, block.auth_type, &block.context).await?;
                found.only(&block.resource_attributes)
            }
            ResourceDetector::KubernetesNode => {
                let block = &self.kubernetes_node;
                let (context, variable) = (&block.context, &block.node_from_env_var);
                let found = kubernetes::node(host_env, block.auth_type, context, variable).await?;
                found.only(&block.resource_attributes)
            }
            ResourceDetector::Lambda => {
                aws::lambda(host_env)?.only(&self.lambda.resource_attributes)
            }
            ResourceDetector::Nova => {
                let labels = patterns("labels", &self.nova.labels).map_err(compile)?;
                clouds::nova(host_env, &labels)
                    .await?
                    .only(&self.nova.resource_attributes)
            }
            // Validation already warned that it is not supported.
            ResourceDetector::Openshift => DetectedAttributes::default(),
            ResourceDetector::Oraclecloud => {
                let found = clouds::oraclecloud(host_env).await?;
                found.only(&self.oraclecloud.resource_attributes)
            }
            ResourceDetector::Scaleway => clouds::scaleway(host_env)
                .await?
                .only(&self.scaleway.resource_attributes),
            ResourceDetector::System => {
                let found = system::system(host_env, &self.system).await?;
                found.only(&self.system.resource_attributes)
            }
            ResourceDetector::TencentCvm => {
                let found = clouds::tencent_cvm(host_env).await?;
                found.only(&self.tencent_cvm.resource_attributes)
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

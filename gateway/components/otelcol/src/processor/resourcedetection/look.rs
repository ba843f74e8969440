//! Runs the detectors concurrently, retrying each until it succeeds or times out.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Arguments, Detector,
    around::Around,
    aws::{self, Patience},
    blocks::{Blocks, patterns},
    clouds,
    found::{Found, Trouble},
    gcp, kubernetes, local, system,
};

/// Initial backoff after a detector fails. It doubles each time.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Arguments {
    /// Runs all detectors. Returns the merged attributes and the errors.
    pub(super) async fn look(&self, around: &Around) -> (Found, Vec<String>) {
        let until = Instant::now() + self.timeout;
        let asked = self
            .detectors
            .iter()
            .map(|one| self.ask_until(*one, around, until));
        let (mut all, mut failures) = (Found::default(), Vec::new());
        for (detector, answer) in self.detectors.iter().zip(join_all(asked).await) {
            match answer {
                Ok(found) => all.merge(found),
                Err(why) => failures.push(format!("{}: {why}", detector.as_str())),
            }
        }
        (all, failures)
    }

    /// Runs one detector, with retries.
    async fn ask_until(
        &self,
        detector: Detector,
        around: &Around,
        until: Instant,
    ) -> Result<Found, String> {
        let fails = self.fail_on_missing_metadata || self.blocks.fails(detector);
        let late = Trouble::Missing(format!("timed out after {:?}", self.timeout));
        let (mut last, mut pause) = (late, RETRY_AFTER);
        let asked = timeout_at(until, async {
            loop {
                match self.blocks.ask(detector, around, fails).await {
                    Ok(found) => return found,
                    Err(Trouble::Missing(why)) if !fails => {
                        tracing::debug!(
                            detector = detector.as_str(),
                            "metadata is not available: {why}"
                        );
                        return Found::default();
                    }
                    Err(trouble) => last = trouble,
                }
                sleep(pause).await;
                pause *= 2;
            }
        });
        match (asked.await, last) {
            (Ok(found), _) => Ok(found),
            (Err(_), Trouble::Missing(_)) if !fails => Ok(Found::default()),
            (Err(_), trouble) => Err(trouble.why()),
        }
    }
}

impl Blocks {
    /// Whether the detector's own block sets `fail_on_missing_metadata`.
    fn fails(&self, detector: Detector) -> bool {
        match detector {
            Detector::AlibabaEcs => self.alibaba_ecs.fail_on_missing_metadata,
            Detector::Ec2 => self.ec2.fail_on_missing_metadata,
            Detector::Nova => self.nova.fail_on_missing_metadata,
            Detector::TencentCvm => self.tencent_cvm.fail_on_missing_metadata,
            Detector::Upcloud => self.upcloud.fail_on_missing_metadata,
            Detector::Vultr => self.vultr.fail_on_missing_metadata,
            _ => false,
        }
    }

    /// Runs one detector once and removes the disabled attributes.
    async fn ask(
        &self,
        detector: Detector,
        around: &Around,
        fails: bool,
    ) -> Result<Found, Trouble> {
        let compile =
            |(argument, why): (&str, String)| Trouble::Failed(format!("{argument} {why}"));
        Ok(match detector {
            Detector::Akamai => clouds::akamai(around)
                .await?
                .only(&self.akamai.resource_attributes),
            Detector::Aks => clouds::aks(around)
                .await?
                .only(&self.aks.resource_attributes),
            Detector::AlibabaEcs => {
                let found = clouds::alibaba_ecs(around).await?;
                found.only(&self.alibaba_ecs.resource_attributes)
            }
            Detector::Azure => {
                let tags = patterns("tags", &self.azure.tags).map_err(compile)?;
                clouds::azure(around, &tags)
                    .await?
                    .only(&self.azure.resource_attributes)
            }
            Detector::Consul => {
                let found = local::consul(around, &self.consul).await?;
                found.only(&self.consul.resource_attributes)
            }
            Detector::Digitalocean => {
                let found = clouds::digitalocean(around).await?;
                found.only(&self.digitalocean.resource_attributes)
            }
            Detector::Docker => local::docker()
                .await?
                .only(&self.docker.resource_attributes),
            Detector::Dynatrace => local::dynatrace(around)?,
            Detector::Ec2 => {
                let tags = patterns("tags", &self.ec2.tags).map_err(compile)?;
                let patience = Patience {
                    attempts: self.ec2.max_attempts,
                    backoff_max: self.ec2.max_backoff,
                };
                let found = aws::ec2(around, patience, &tags).await?;
                found.only(&self.ec2.resource_attributes)
            }
            Detector::Ecs => aws::ecs(around).await?.only(&self.ecs.resource_attributes),
            Detector::Eks => aws::eks(around).await?.only(&self.eks.resource_attributes),
            Detector::Elasticbeanstalk => {
                let found = aws::elasticbeanstalk(around)?;
                found.only(&self.elasticbeanstalk.resource_attributes)
            }
            Detector::Env => local::env(around)?,
            Detector::Gcp => {
                let found = gcp::gcp(around, fails).await?;
                gcp::rename(found.only(&self.gcp.resource_attributes))
            }
            Detector::Heroku => local::heroku(around)?.only(&self.heroku.resource_attributes),
            Detector::Hetzner => clouds::hetzner(around)
                .await?
                .only(&self.hetzner.resource_attributes),
            Detector::Kubeadm => {
                let block = &self.kubeadm;
                let found = kubernetes::kubeadm(around, block.auth_type, &block.context).await?;
                found.only(&block.resource_attributes)
            }
            Detector::KubernetesNode => {
                let block = &self.kubernetes_node;
                let (context, variable) = (&block.context, &block.node_from_env_var);
                let found = kubernetes::node(around, block.auth_type, context, variable).await?;
                found.only(&block.resource_attributes)
            }
            Detector::Lambda => aws::lambda(around)?.only(&self.lambda.resource_attributes),
            Detector::Nova => {
                let labels = patterns("labels", &self.nova.labels).map_err(compile)?;
                clouds::nova(around, &labels)
                    .await?
                    .only(&self.nova.resource_attributes)
            }
            // Validation already warned that it is not supported.
            Detector::Openshift => Found::default(),
            Detector::Oraclecloud => {
                let found = clouds::oraclecloud(around).await?;
                found.only(&self.oraclecloud.resource_attributes)
            }
            Detector::Scaleway => clouds::scaleway(around)
                .await?
                .only(&self.scaleway.resource_attributes),
            Detector::System => {
                let found = system::system(around, &self.system).await?;
                found.only(&self.system.resource_attributes)
            }
            Detector::TencentCvm => {
                let found = clouds::tencent_cvm(around).await?;
                found.only(&self.tencent_cvm.resource_attributes)
            }
            Detector::Upcloud => clouds::upcloud(around)
                .await?
                .only(&self.upcloud.resource_attributes),
            Detector::Vultr => clouds::vultr(around)
                .await?
                .only(&self.vultr.resource_attributes),
        })
    }
}

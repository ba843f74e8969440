//! The CloudWatch namespaces that support discovery, and the ARN patterns that map their resources
//! to dimensions.

/// Each line has a namespace, its deprecated alias, its resource types in the tagging API (or `-`),
/// and patterns for the end of an ARN:
///
/// - `{InstanceId}` captures a segment without `/` or `:` as that dimension.
/// - `{Name=text*}` captures the rest of the ARN, which must start with `text`.
/// - `{}` skips a segment.
/// - `Dimension~text` captures the whole ARN if it contains `text`.
///
/// Underscores in dimension names mean spaces.
const SERVICES: &str = "\
/aws/sagemaker/Endpoints sagemaker-endpoints sagemaker:endpoint :endpoint/{EndpointName}
/aws/sagemaker/InferenceComponents sagemaker-inference-components sagemaker:inference-component :inference-component/{InferenceComponentName}
/aws/sagemaker/InferenceRecommendationsJobs sagemaker-inf-rec sagemaker:inference-recommendations-job :inference-recommendations-job/{JobName}
/aws/sagemaker/ProcessingJobs sagemaker-processing sagemaker:processing-job
/aws/sagemaker/TrainingJobs sagemaker-training sagemaker:training-job
/aws/sagemaker/TransformJobs sagemaker-transform sagemaker:transform-job
AWS/ACMPrivateCA acm-pca acm-pca:certificate-authority PrivateCAArn~
AWS/AOSS aoss aoss:collection :collection/{CollectionId}
AWS/AmazonMQ mq mq broker:{Broker}:{}
AWS/ApiGateway apigateway apigateway /apis/{ApiId} /apis/{ApiId}/stages/{Stage} /apis/{ApiId}/routes/{Route}
AWS/AppRunner apprunner -
AWS/AppStream appstream appstream :fleet/{FleetName}
AWS/AppSync appsync appsync apis/{GraphQLAPIId}
AWS/ApplicationELB alb elasticloadbalancing:loadbalancer/app,elasticloadbalancing:targetgroup :{TargetGroup=targetgroup/*} :loadbalancer/{LoadBalancer=*}
AWS/Athena athena athena workgroup/{WorkGroup}
AWS/AutoScaling asg -
AWS/Backup backup backup :backup-vault:{BackupVaultName}
AWS/Bedrock bedrock -
AWS/Bedrock/Agents bedrock-agents bedrock:agent-alias AgentAliasArn~
AWS/Bedrock/Guardrails bedrock-guardrails bedrock:guardrail GuardrailArn~
AWS/Billing billing -
AWS/Cassandra cassandra cassandra keyspace/{Keyspace}/table/{TableName} keyspace/{Keyspace}/
AWS/CertificateManager acm acm:certificate
AWS/ClientVPN clientvpn ec2:client-vpn-endpoint :client-vpn-endpoint/{Endpoint}
AWS/CloudFront cloudfront cloudfront:distribution distribution/{DistributionId}
AWS/Cognito cognito-idp cognito-idp:userpool userpool/{UserPool}
AWS/DDoSProtection shield -
AWS/DMS dms -
AWS/DX dx directconnect :dxcon/{ConnectionId} :dxlag/{LagId} :dxvif/{VirtualInterfaceId}
AWS/DataSync datasync datasync:task,datasync:agent :task/{TaskId} :agent/{AgentId}
AWS/DirectoryService ds ds:directory :directory/{Directory_ID}
AWS/DocDB docdb rds:db,rds:cluster :cluster:{DBClusterIdentifier} :db:{DBInstanceIdentifier}
AWS/DynamoDB dynamodb dynamodb:table :table/{TableName}
AWS/EBS ebs ec2:volume volume/{VolumeId}
AWS/EC2 ec2 ec2:instance instance/{InstanceId}
AWS/EC2CapacityReservations ec2CapacityReservations -
AWS/EC2Spot ec2Spot -
AWS/ECR ecr -
AWS/ECS ecs-svc ecs:cluster,ecs:service :cluster/{ClusterName} :service/{ClusterName}/{ServiceName}
AWS/EFS efs elasticfilesystem:file-system file-system/{FileSystemId}
AWS/EKS eks eks:cluster :cluster/{ClusterName}
AWS/ELB elb elasticloadbalancing:loadbalancer :loadbalancer/{LoadBalancerName=*}
AWS/EMRServerless emr-serverless emr-serverless:applications applications/{ApplicationId}
AWS/ES es es:domain :domain/{DomainName}
AWS/ElastiCache ec elasticache:cluster,elasticache:serverlesscache :cluster:{CacheClusterId} :serverlesscache:{clusterId}
AWS/ElasticBeanstalk beanstalk elasticbeanstalk:environment environment/{}/{EnvironmentName}
AWS/ElasticMapReduce emr elasticmapreduce:cluster cluster/{JobFlowId}
AWS/Events event-rule events :rule/{EventBusName}/{RuleName}
AWS/FSx fsx fsx:file-system file-system/{FileSystemId}
AWS/Firehose firehose firehose :deliverystream/{DeliveryStreamName}
AWS/GameLift gamelift gamelift :fleet/{FleetId}
AWS/GatewayELB gwlb elasticloadbalancing:loadbalancer :{TargetGroup=targetgroup/*} :loadbalancer/{LoadBalancer=*}
AWS/GlobalAccelerator ga globalaccelerator accelerator/{Accelerator} accelerator/{Accelerator}/listener/{Listener} accelerator/{Accelerator}/listener/{Listener}/endpoint-group/{EndpointGroup}
AWS/IPAM ipam ec2:ipam-pool :ipam-pool/{IpamPoolId}
AWS/IoT iot iot:rule,iot:provisioningtemplate :rule/{RuleName} :provisioningtemplate/{TemplateName}
AWS/KMS kms kms:key :key/{KeyId}
AWS/Kafka kafka kafka:cluster :cluster/{Cluster_Name}/{}
AWS/KafkaConnect kafkaconnect kafka:cluster :connector/{Connector_Name}/{}
AWS/Kinesis kinesis kinesis:stream :stream/{StreamName}
AWS/KinesisAnalytics kinesis-analytics kinesisanalytics:application :application/{Application}
AWS/Lambda lambda lambda:function :function:{FunctionName}
AWS/Logs logs logs:log-group :log-group:{LogGroupName=*}
AWS/MWAA mwaa -
AWS/MediaConnect mediaconnect mediaconnect:flow,mediaconnect:source,mediaconnect:output FlowARN~:flow: SourceARN~:source: OutputARN~:output:
AWS/MediaConvert mediaconvert mediaconvert Queue~:queues/
AWS/MediaLive medialive medialive:channel :channel:{ChannelId}
AWS/MediaPackage mediapackage mediapackage,mediapackagev2,mediapackage-vod :channels/{IngestEndpoint=*} :packaging-configurations/{PackagingConfiguration=*}
AWS/MediaTailor mediatailor mediatailor:playbackConfiguration playbackConfiguration/{ConfigurationName}
AWS/MemoryDB memorydb memorydb:cluster cluster/{ClusterName}
AWS/NATGateway ngw ec2:natgateway natgateway/{NatGatewayId}
AWS/Neptune neptune rds:db,rds:cluster :cluster:{DBClusterIdentifier} :db:{DBInstanceIdentifier}
AWS/NetworkELB nlb elasticloadbalancing:loadbalancer/net,elasticloadbalancing:targetgroup :{TargetGroup=targetgroup/*} :loadbalancer/{LoadBalancer=*}
AWS/NetworkFirewall nfw network-firewall:firewall firewall/{FirewallName}
AWS/PrivateLinkEndpoints vpc-endpoint ec2:vpc-endpoint :vpc-endpoint/{VPC_Endpoint_Id}
AWS/PrivateLinkServices vpc-endpoint-service ec2:vpc-endpoint-service :vpc-endpoint-service/{Service_Id}
AWS/Prometheus amp -
AWS/QLDB qldb qldb :ledger/{LedgerName}
AWS/QuickSight quicksight -
AWS/RDS rds rds:db,rds:cluster,rds:db-proxy :cluster:{DBClusterIdentifier} :db:{DBInstanceIdentifier} :db-proxy:{ProxyIdentifier}
AWS/RUM rum -
AWS/Redshift redshift redshift:cluster :cluster:{ClusterIdentifier}
AWS/Redshift-Serverless redshift-serverless redshift-serverless:workgroup,redshift-serverless:namespace
AWS/Route53 route53 route53 :healthcheck/{HealthCheckId}
AWS/Route53Resolver route53-resolver route53resolver :resolver-endpoint/{EndpointId}
AWS/S3 s3 s3 :{BucketName}
AWS/SES ses -
AWS/SNS sns sns :{TopicName}
AWS/SQS sqs sqs :{QueueName}
AWS/SageMaker sagemaker sagemaker:endpoint,sagemaker:inference-component :endpoint/{EndpointName} :inference-component/{InferenceComponentName}
AWS/Sagemaker/ModelBuildingPipeline sagemaker-model-building-pipeline sagemaker:pipeline :pipeline/{PipelineName}
AWS/Scheduler scheduler -
AWS/SecretsManager secretsmanager -
AWS/States sfn states StateMachineArn~
AWS/StorageGateway storagegateway storagegateway :gateway/{GatewayId} :share/{ShareId}
AWS/Timestream timestream -
AWS/Transfer transfer -
AWS/TransitGateway tgw ec2:transit-gateway :transit-gateway/{TransitGateway}
AWS/TrustedAdvisor trustedadvisor -
AWS/Usage usage -
AWS/VPN vpn ec2:vpn-connection :vpn-connection/{VpnId}
AWS/VpcLattice vpc-lattice vpc-lattice:service :service/{Service}
AWS/WAFV2 wafv2 wafv2 /webacl/{WebACL}/{}
AWS/WorkSpaces workspaces workspaces:workspace,workspaces:directory :workspace/{WorkspaceId} :directory/{DirectoryId}
AmazonMWAA airflow airflow
CWAgent cwagent -
ContainerInsights containerinsights eks:cluster :cluster/{ClusterName}
ECS/ContainerInsights ecs-containerinsights ecs:cluster,ecs:service :cluster/{ClusterName} :service/{ClusterName}/{ServiceName}
Glue glue glue:job :job/{JobName}
";

/// A namespace that supports discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SupportedService {
    /// The CloudWatch namespace, such as `AWS/EC2`.
    pub namespace: &'static str,
    /// Resource types in the tagging API. Empty if the service has no tags.
    pub(super) resources: Vec<&'static str>,
    pub(super) names: Vec<ArnPattern>,
}

/// An ARN pattern and the dimensions it captures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ArnPattern {
    pub(super) dimensions: Vec<String>,
    parts: Vec<ArnPart>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ArnPart {
    /// Literal text.
    Text(&'static str),
    /// A segment without `/` or `:`, and whether it is captured.
    Word(bool),
    /// The rest of the ARN, which must have this prefix.
    Rest(&'static str),
    /// The whole ARN, which must contain this text.
    Whole(&'static str),
}

impl SupportedService {
    /// Looks up a service by namespace or deprecated alias.
    pub fn named(name: &str) -> Option<Self> {
        SERVICES.lines().find_map(|line| {
            let mut words = line.split(' ');
            let namespace = words.next()?;
            let alias = words.next()?;
            let resources = words.next()?;
            (namespace == name || alias == name).then(|| Self {
                namespace,
                resources: match resources {
                    "-" => Vec::new(),
                    names => names.split(',').collect(),
                },
                names: words.map(ArnPattern::read).collect(),
            })
        })
    }
}

impl ArnPattern {
    fn read(text: &'static str) -> Self {
        let mut dimensions = Vec::new();
        let mut parts = Vec::new();
        let mut name = |name: &str| dimensions.push(name.replace('_', " "));
        if let Some((dimension, within)) = text.split_once('~') {
            name(dimension);
            parts.push(ArnPart::Whole(within));
            return Self { dimensions, parts };
        }
        for piece in text.split('{') {
            let Some((placeholder, text)) = piece.split_once('}') else {
                parts.push(ArnPart::Text(piece));
                continue;
            };
            match placeholder.split_once('=') {
                Some((dimension, begin)) => {
                    name(dimension);
                    parts.push(ArnPart::Rest(begin.trim_end_matches('*')));
                }
                None => {
                    parts.push(ArnPart::Word(!placeholder.is_empty()));
                    if !placeholder.is_empty() {
                        name(placeholder);
                    }
                }
            }
            parts.push(ArnPart::Text(text));
        }
        Self { dimensions, parts }
    }

    /// Extracts the dimension values from an ARN, if it matches.
    pub(super) fn values(&self, arn: &str) -> Option<Vec<String>> {
        let begin = match self.parts.first()? {
            ArnPart::Whole(within) => return arn.contains(within).then(|| vec![arn.to_owned()]),
            ArnPart::Text(begin) => begin,
            _ => "",
        };
        // The literal prefix can occur more than once.
        let mut starts = arn.match_indices(begin);
        starts.find_map(|(at, _)| self.values_from(&arn[at..]))
    }

    fn values_from(&self, mut rest: &str) -> Option<Vec<String>> {
        let mut values = Vec::new();
        for part in &self.parts {
            match part {
                ArnPart::Text(text) => rest = rest.strip_prefix(text)?,
                ArnPart::Word(is_wanted) => {
                    let end = rest.find(['/', ':']).unwrap_or(rest.len());
                    let (word, after) = rest.split_at(end);
                    if word.is_empty() {
                        return None;
                    }
                    if *is_wanted {
                        values.push(word.to_owned());
                    }
                    rest = after;
                }
                ArnPart::Rest(begin) => {
                    if !rest.starts_with(begin) || rest.len() == begin.len() {
                        return None;
                    }
                    values.push(rest.to_owned());
                    rest = "";
                }
                ArnPart::Whole(_) => return None,
            }
        }
        rest.is_empty().then_some(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_dimensions_from_arns() {
        for (namespace, arn, expected) in [
            ("AWS/EC2", "arn:aws:ec2:r:1:instance/i-1", "InstanceId=i-1"),
            (
                "alb",
                "arn:aws:elasticloadbalancing:r:1:loadbalancer/app/a/b",
                "LoadBalancer=app/a/b",
            ),
            (
                "alb",
                "arn:aws:elasticloadbalancing:r:1:targetgroup/a/b",
                "TargetGroup=targetgroup/a/b",
            ),
            (
                "AWS/AmazonMQ",
                "arn:aws:mq:r:1:broker:shop:b-1",
                "Broker=shop",
            ),
            (
                "AWS/Kafka",
                "arn:aws:kafka:r:1:cluster/shop/u-1",
                "Cluster Name=shop",
            ),
            ("AWS/S3", "arn:aws:s3:::shop", "BucketName=shop"),
            (
                "AWS/ECS",
                "arn:aws:ecs:r:1:service/c/s",
                "ClusterName=c ServiceName=s",
            ),
            (
                "AWS/Logs",
                "arn:aws:logs:r:1:log-group:/aws/lambda/x",
                "LogGroupName=/aws/lambda/x",
            ),
            (
                "AWS/States",
                "arn:aws:states:r:1:stateMachine:x",
                "StateMachineArn=arn:aws:states:r:1:stateMachine:x",
            ),
            (
                "AWS/MediaConnect",
                "arn:aws:mediaconnect:r:1:source:x",
                "SourceARN=arn:aws:mediaconnect:r:1:source:x",
            ),
            (
                "AWS/GlobalAccelerator",
                "arn:a:ga::1:accelerator/a/listener/l",
                "Accelerator=a Listener=l",
            ),
            ("AWS/EC2", "arn:aws:ec2:r:1:volume/v-1", ""),
        ] {
            let service = SupportedService::named(namespace).unwrap();
            let found = service.names.iter().find_map(|name| {
                let values = name.values(arn)?;
                let pairs = name.dimensions.iter().zip(values);
                let pairs = pairs.map(|(name, value)| format!("{name}={value}"));
                Some(pairs.collect::<Vec<_>>().join(" "))
            });
            assert_eq!(found.unwrap_or_default(), expected, "{arn}");
        }
        assert!(SupportedService::named("AWS/Nothing").is_none());
    }
}

//! Tests against a mock of the AWS APIs.

use bytes::Bytes;
use http::Response;

use super::*;

const INSTANCES: &str = r#"{"ResourceTagMappingList": [
    {"ResourceARN": "arn:aws:ec2:eu-west-1:1:instance/i-1", "Tags": [{"Key": "team", "Value": "shop"}]},
    {"ResourceARN": "arn:aws:ec2:eu-west-1:1:instance/i-2", "Tags": [{"Key": "team", "Value": "bank"}]}]}"#;
const METRICS: &str = r#"{"Metrics": [
    {"Dimensions": [{"Name": "InstanceId", "Value": "i-1"}]},
    {"Dimensions": [{"Name": "InstanceId", "Value": "i-2"}]},
    {"Dimensions": [{"Name": "InstanceType", "Value": "m5"}]}]}"#;

/// A mock that returns the metric list in two pages.
fn mock_aws() -> AwsTransport {
    AwsTransport::new(move |request| {
        let body = String::from_utf8(request.body.to_vec()).unwrap();
        let parameters: Value = serde_json::from_str(&body).unwrap_or_default();
        let target = request.target.unwrap_or_default();

        let (status, response) = match target.split('.').next_back().unwrap() {
            "" => (200, "<R><Account>123</Account></R>".to_owned()),
            "GetResources" => (200, INSTANCES.to_owned()),
            "ListMetrics" if parameters["NextToken"].is_null() => {
                (200, r#"{"Metrics": [], "NextToken": "t"}"#.to_owned())
            }
            "ListMetrics" => (200, METRICS.to_owned()),
            "GetMetricData" => {
                let queries = parameters["MetricDataQueries"].as_array().unwrap();
                let results = queries.iter().map(|query| {
                    let dimension = &query["MetricStat"]["Metric"]["Dimensions"][0]["Value"];
                    let (values, times) = if dimension == "m5" {
                        (json!([]), json!([]))
                    } else {
                        (json!([7.5, 1]), json!([1_700_000_000, 1_600_000_000]))
                    };
                    json!({"Id": query["Id"], "Values": values, "Timestamps": times})
                });
                (
                    200,
                    json!({"MetricDataResults": results.collect::<Value>()}).to_string(),
                )
            }
            "GetMetricStatistics" => {
                let point = |time: u32, value: f64| json!({"Timestamp": time, "Average": value, "Maximum": value, "ExtendedStatistics": {"p99": value}});
                (
                    200,
                    json!({"Datapoints": [point(1, 2.0), point(5, 4.0)]}).to_string(),
                )
            }
            other => (400, format!("{{\"message\": \"no {other}\"}}")),
        };

        let response = Response::builder()
            .status(status)
            .body(Bytes::from(response));
        Box::pin(async { Ok(response?) })
    })
}

fn build_metric(name: &str, statistics: &[&str], has_time: bool) -> MetricConfig {
    MetricConfig {
        name: name.to_owned(),
        statistics: statistics.iter().map(|name| (*name).to_owned()).collect(),
        period: Duration::from_secs(300),
        length: Duration::from_secs(300),
        delay: Duration::ZERO,
        nil_to_zero: true,
        has_time,
    }
}

fn build_job(kind: JobKind, metrics: Vec<MetricConfig>) -> CloudWatchJob {
    CloudWatchJob {
        kind,
        regions: vec!["eu-west-1".to_owned()],
        roles: vec![AssumedRole::default()],
        custom_tags: BTreeMap::from([("env".to_owned(), "test".to_owned())]),
        metrics,
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_match_yace() {
    let discovery = JobKind::Discovery {
        service: SupportedService::named("AWS/EC2").unwrap(),
        search_tags: vec![("team".to_owned(), Regex::new("sho.").unwrap())],
        dimensions: Vec::new(),
        is_recent: false,
        exported_tags: vec!["team".to_owned()],
    };
    let fixed = JobKind::Static {
        name: "queue".to_owned(),
        namespace: "AWS/SQS".to_owned(),
        dimensions: BTreeMap::from([("QueueName".to_owned(), "q".to_owned())]),
    };
    let custom = JobKind::Namespace {
        name: "mine".to_owned(),
        namespace: "Shop".to_owned(),
        dimensions: vec!["InstanceType".to_owned()],
        is_recent: true,
    };
    let jobs = vec![
        build_job(
            discovery,
            vec![
                build_metric("CPUUtilization", &["Average"], false),
                build_metric("X", &["Sum"], true),
            ],
        ),
        build_job(
            fixed,
            vec![build_metric("Age", &["Average", "Maximum", "p99"], false)],
        ),
        build_job(custom, vec![build_metric("Orders", &["Sum"], false)]),
    ];

    let mut page = Exposition::new();
    CloudWatch::new(mock_aws(), jobs, false)
        .collect(&mut page)
        .await;
    let text = page.finish();

    let region = "region=\"eu-west-1\"";
    let arn = "name=\"arn:aws:ec2:eu-west-1:1:instance/i-1\"";
    let common = "account_id=\"123\",custom_tag_env=\"test\"";
    for line in [
        &format!(
            "ec2_cpuutilization_average{{{common},dimension_InstanceId=\"i-1\",{arn},{region},tag_team=\"shop\"}} 7.5"
        ),
        // A metric with no resource and no value.
        &format!(
            "ec2_cpuutilization_average{{{common},dimension_InstanceType=\"m5\",name=\"global\",{region},tag_team=\"\"}} 0"
        ),
        &format!(
            "ec2_x_sum{{{common},dimension_InstanceId=\"i-1\",{arn},{region},tag_team=\"shop\"}} 7.5 1700000000000"
        ),
        &format!("ec2_info{{{arn},tag_team=\"shop\"}} 0"),
        &format!("sqs_age_average{{{common},dimension_QueueName=\"q\",name=\"queue\",{region}}} 3"),
        &format!("sqs_age_maximum{{{common},dimension_QueueName=\"q\",name=\"queue\",{region}}} 4"),
        &format!("sqs_age_p99{{{common},dimension_QueueName=\"q\",name=\"queue\",{region}}} 4"),
        &format!(
            "shop_orders_sum{{{common},dimension_InstanceType=\"m5\",name=\"mine\",{region}}} 0"
        ),
    ] {
        let line = format!("\naws_{line}\n");
        assert!(text.contains(&line), "{line} is missing in {text}");
    }
    // Each list has two pages.
    assert!(text.contains("yace_cloudwatch_requests_total{api_name=\"ListMetrics\"} 6\n"));
    assert!(!text.contains("i-2"), "{text}");
}

#[tokio::test]
async fn truncated_listing_is_counted_as_an_error() {
    let client = RegionClient {
        aws: AwsTransport::new(|_| {
            let page = Bytes::from(r#"{"Metrics": [{}], "NextToken": "t"}"#);
            Box::pin(async { Ok(Response::new(page)) })
        }),
        region: "eu-west-1".to_owned(),
        role: aws::AssumedRole::default(),
        counts: std::sync::Arc::default(),
    };
    let metrics = client.list("AWS/EC2", "CPUUtilization", false).await;
    assert_eq!(metrics.unwrap().len(), 1000);
    let error = ((aws::ERRORS, "ListMetrics"), 1.0);
    assert!(client.counts.all().contains(&error));
}

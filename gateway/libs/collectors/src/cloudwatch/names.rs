//! Converts CloudWatch metric and dimension names to Prometheus names.

/// Builds a metric name: `AWS/EC2`, `CPUUtilization` and `Average` give
/// `aws_ec2_cpuutilization_average`.
pub(super) fn metric(namespace: &str, name: &str, statistic: &str) -> String {
    let space = snake(&namespace.trim_start_matches('/').to_lowercase());
    let name = snake(name);
    // Some names repeat part of the namespace, such as `glue.driver...` in `Glue`.
    let mut repeated = 0;
    for part in space.split('_') {
        if name
            .get(repeated..)
            .is_some_and(|rest| rest.starts_with(part))
        {
            repeated = part.len();
        }
    }
    let name = name.get(repeated..).unwrap_or_default();
    let name = name.strip_prefix('_').unwrap_or(name);
    let prefix = if space.starts_with("aws") { "" } else { "aws_" };
    match statistic {
        "" => format!("{prefix}{space}_{name}"),
        statistic => format!("{prefix}{space}_{name}_{}", snake(statistic)),
    }
}

/// Builds the label name for a dimension or tag. Returns `None` if the result is invalid.
pub(super) fn label(prefix: &str, name: &str, is_snake: bool) -> Option<String> {
    let name = if is_snake {
        snake(name)
    } else {
        name.chars().fold(String::new(), |mut text, letter| {
            match letter {
                '%' => text.push_str("_percent"),
                letter if is_separator(letter) => text.push('_'),
                letter => text.push(letter),
            }
            text
        })
    };
    let is_fine = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let begins_well = name.starts_with(|letter: char| !letter.is_ascii_digit());
    (begins_well && name.chars().all(is_fine)).then(|| format!("{prefix}_{name}"))
}

fn is_separator(letter: char) -> bool {
    " ,\t/\\.-:=@<>()\u{201c}".contains(letter)
}

/// Converts to snake case.
fn snake(text: &str) -> String {
    let (mut name, mut before) = (String::new(), ' ');
    for letter in text.chars() {
        match letter {
            '%' => name.push_str("_percent"),
            letter if is_separator(letter) => name.push('_'),
            letter => {
                if letter.is_uppercase() && (before.is_lowercase() || before.is_numeric()) {
                    name.push('_');
                }
                name.extend(letter.to_lowercase());
            }
        }
        before = letter;
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_yace() {
        for (namespace, name, statistic, expected) in [
            (
                "AWS/EC2",
                "CPUUtilization",
                "Average",
                "aws_ec2_cpuutilization_average",
            ),
            (
                "AWS/ElastiCache",
                "CPUUtilization",
                "Average",
                "aws_elasticache_cpuutilization_average",
            ),
            (
                "AWS/S3",
                "NumberOfObjects",
                "p99.9",
                "aws_s3_number_of_objects_p99_9",
            ),
            (
                "Glue",
                "glue.driver.aggregate.bytesRead",
                "Sum",
                "aws_glue_driver_aggregate_bytes_read_sum",
            ),
            (
                "/aws/sagemaker/TrainingJobs",
                "DiskUtilization",
                "",
                "aws_sagemaker_trainingjobs_disk_utilization",
            ),
            (
                "CWAgent",
                "disk_used_percent",
                "Maximum",
                "aws_cwagent_disk_used_percent_maximum",
            ),
        ] {
            assert_eq!(metric(namespace, name, statistic), expected);
        }
        assert_eq!(
            label("tag", "aws:team name", false).unwrap(),
            "tag_aws_team_name"
        );
        assert_eq!(
            label("dimension", "InstanceId", true).unwrap(),
            "dimension_instance_id"
        );
        assert_eq!(label("tag", "größe", false), None);
    }
}

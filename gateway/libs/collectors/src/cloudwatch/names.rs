//! Converts CloudWatch metric and dimension names to Prometheus names.

/// Builds a metric name: `AWS/EC2`, `CPUUtilization` and `Average` give
/// `aws_ec2_cpuutilization_average`.
pub(super) fn build_metric_name(namespace: &str, name: &str, statistic: &str) -> String {
    let space = to_snake_case(&namespace.trim_start_matches('/').to_lowercase());
    let name = to_snake_case(name);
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
        statistic => format!("{prefix}{space}_{name}_{}", to_snake_case(statistic)),
    }
}

/// Builds the label name for a dimension or tag. Returns `None` if the result is invalid.
pub(super) fn build_label_name(prefix: &str, name: &str, is_snake: bool) -> Option<String> {
    let name = if is_snake {
        to_snake_case(name)
    } else {
        name.chars().fold(String::new(), |mut text, character| {
            match character {
                '%' => text.push_str("_percent"),
                character if is_separator(character) => text.push('_'),
                character => text.push(character),
            }
            text
        })
    };
    let is_fine = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let begins_well = name.starts_with(|character: char| !character.is_ascii_digit());
    (begins_well && name.chars().all(is_fine)).then(|| format!("{prefix}_{name}"))
}

fn is_separator(character: char) -> bool {
    " ,\t/\\.-:=@<>()\u{201c}".contains(character)
}

/// Converts to snake case.
fn to_snake_case(text: &str) -> String {
    let mut name = String::new();
    let mut before = ' ';
    for character in text.chars() {
        match character {
            '%' => name.push_str("_percent"),
            character if is_separator(character) => name.push('_'),
            character => {
                if character.is_uppercase() && (before.is_lowercase() || before.is_numeric()) {
                    name.push('_');
                }
                name.extend(character.to_lowercase());
            }
        }
        before = character;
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
            assert_eq!(build_metric_name(namespace, name, statistic), expected);
        }

        assert_eq!(
            build_label_name("tag", "aws:team name", false).unwrap(),
            "tag_aws_team_name"
        );
        assert_eq!(
            build_label_name("dimension", "InstanceId", true).unwrap(),
            "dimension_instance_id"
        );
        assert_eq!(build_label_name("tag", "größe", false), None);
    }
}

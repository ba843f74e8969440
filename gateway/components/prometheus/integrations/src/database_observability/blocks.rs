//! Argument blocks and validation shared by the database observability components.

use std::time::Duration;

use collectors::observability::ProviderInfo;
use support::{ArgumentError, ArgumentWarning};

/// The cloud provider that hosts the database. Set at most one block.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub(super) struct CloudProvider {
    /// Amazon Web Services.
    #[block]
    aws: Option<AwsBlock>,
    /// Microsoft Azure.
    #[block]
    azure: Option<AzureBlock>,
    /// Google Cloud.
    #[block]
    gcp: Option<GcpBlock>,
}

/// A database in Amazon Web Services.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct AwsBlock {
    /// The database's Amazon Resource Name, such as `arn:aws:rds:eu-west-1:123456789012:db:orders`.
    #[attr]
    arn: String,
}

/// A database in Azure.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct AzureBlock {
    /// The subscription's id.
    #[attr]
    subscription_id: String,
    /// The resource group that contains the database.
    #[attr]
    resource_group: String,
    /// The server name, such as `orders` for `orders.postgres.database.azure.com`.
    #[attr(default)]
    server_name: String,
}

/// A database in Google Cloud.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct GcpBlock {
    /// The instance, `project:region:instance`.
    #[attr]
    connection_name: String,
}

impl CloudProvider {
    fn check(&self) -> Result<(), ArgumentError> {
        let blocks = [self.aws.is_some(), self.azure.is_some(), self.gcp.is_some()];
        match blocks.into_iter().filter(|is_present| *is_present).count() {
            0 | 1 => Ok(()),
            _ => {
                let why = "cannot be combined with another cloud provider";
                let second = if self.gcp.is_some() { "gcp" } else { "azure" };
                Err(ArgumentError::new(second, why))
            }
        }
    }

    /// An unparsable value is only a warning: it adds no labels, and monitoring continues.
    fn warnings(&self) -> Vec<ArgumentWarning> {
        let none = self.provider().is_none();
        let unread = [
            (
                "aws",
                self.aws.is_some(),
                "arn is not a valid Amazon Resource Name",
            ),
            (
                "gcp",
                self.gcp.is_some(),
                "connection_name is not project:region:instance",
            ),
        ];
        let unread = unread
            .into_iter()
            .filter(|(_, is_present, _)| none && *is_present);
        unread
            .map(|(name, _, why)| (name, format!("has no effect: its {why}")))
            .collect()
    }

    /// Returns the provider, if its block can be parsed.
    pub(super) fn provider(&self) -> Option<ProviderInfo> {
        let aws = self
            .aws
            .as_ref()
            .and_then(|aws| ProviderInfo::aws(&aws.arn));
        let azure = self.azure.as_ref().map(|azure| {
            ProviderInfo::azure(
                &azure.subscription_id,
                &azure.resource_group,
                &azure.server_name,
            )
        });
        let gcp = self
            .gcp
            .as_ref()
            .and_then(|gcp| ProviderInfo::gcp(&gcp.connection_name));
        aws.or(azure).or(gcp)
    }
}

/// Which collectors run.
pub(super) struct CollectorSelection<'a> {
    pub(super) enabled: &'a [String],
    pub(super) disabled: &'a [String],
    /// The available collectors and whether each is enabled by default.
    pub(super) known: &'static [(&'static str, bool)],
}

impl CollectorSelection<'_> {
    /// Whether a collector runs. As in Alloy, enabling takes precedence over disabling.
    pub(super) fn has(&self, name: &str) -> bool {
        let names = |list: &[String]| list.iter().any(|other| other == name);
        let usual = self
            .known
            .iter()
            .any(|(known, is_on)| *known == name && *is_on);
        names(self.enabled) || (usual && !names(self.disabled))
    }

    /// Warns about unknown collector names.
    pub(super) fn warnings(&self) -> Vec<ArgumentWarning> {
        let lists = [
            ("enable_collectors", self.enabled),
            ("disable_collectors", self.disabled),
        ];
        let mut found = Vec::new();
        for (list, names) in lists {
            for name in names {
                if !self.known.iter().any(|(known, _)| known == name) {
                    let why = format!("has {name:?}, which is not a known collector");
                    found.push((list, why));
                }
            }
        }
        found
    }
}

/// Checks that a collection interval is positive.
pub(super) fn check_interval(interval: Duration) -> Result<(), ArgumentError> {
    if interval.is_zero() {
        Err(ArgumentError::new("collect_interval", "must be above zero"))
    } else {
        Ok(())
    }
}

/// Checks that a ratio is in the range (0, 1].
pub(super) fn check_ratio(ratio: f64) -> Result<(), ArgumentError> {
    if ratio > 0.0 && ratio <= 1.0 {
        Ok(())
    } else {
        Err(ArgumentError::new(
            "per_collect_ratio",
            "must be greater than 0 and at most 1",
        ))
    }
}

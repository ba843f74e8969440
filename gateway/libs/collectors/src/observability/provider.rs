//! Identifies the cloud provider of a managed database.

/// A cloud provider and its identifiers for a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProviderInfo {
    /// `aws`, `azure` or `gcp`.
    pub name: &'static str,
    /// The region, or the resource group in Azure.
    pub region: String,
    /// The account, subscription or project.
    pub account: String,
    /// The name of the database instance.
    pub instance: String,
}

impl ProviderInfo {
    /// Parses an ARN such as `arn:aws:rds:eu-west-1:123456789012:db:orders`.
    pub fn aws(name: &str) -> Option<Self> {
        let parts: Vec<&str> = name.splitn(6, ':').collect();
        let ["arn", _, _, region, account, resource] = parts[..] else {
            return None;
        };
        Some(Self {
            name: "aws",
            region: region.to_owned(),
            account: account.to_owned(),
            instance: resource.strip_prefix("db:").unwrap_or("unknown").to_owned(),
        })
    }

    /// Identifies an Azure server.
    pub fn azure(subscription: &str, group: &str, server: &str) -> Self {
        Self {
            name: "azure",
            region: group.to_owned(),
            account: subscription.to_owned(),
            instance: server.to_owned(),
        }
    }

    /// Parses a Cloud SQL connection name, `project:region:instance`.
    pub fn gcp(connection: &str) -> Option<Self> {
        let parts: Vec<&str> = connection.splitn(3, ':').collect();
        let [account, region, instance] = parts[..] else {
            return None;
        };
        let is_whole = parts.iter().all(|part| !part.is_empty());
        is_whole.then(|| Self {
            name: "gcp",
            region: region.to_owned(),
            account: account.to_owned(),
            instance: instance.to_owned(),
        })
    }

    /// Infers the provider from a host name. `azure` is the engine's domain suffix in Azure.
    pub fn of_host(host: &str, azure: &str) -> Option<Self> {
        let parts: Vec<&str> = host.split('.').collect();
        if let [instance, _, region, "rds", "amazonaws", "com"] = parts[..] {
            return Some(Self {
                name: "aws",
                region: region.to_owned(),
                account: "unknown".to_owned(),
                instance: instance.to_owned(),
            });
        }
        let server = host.strip_suffix(azure)?.strip_suffix('.')?;
        let server = server.strip_suffix(".privatelink").unwrap_or(server);
        Some(Self::azure("", "", server))
    }

    /// Labels to add to the database's targets.
    pub fn labels(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let labels = [
            ("provider_name", self.name),
            ("provider_region", &*self.region),
            ("provider_account", &*self.account),
        ];
        labels.into_iter().filter(|(_, value)| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(provider: Option<ProviderInfo>) -> Option<[String; 4]> {
        let provider = provider?;
        let name = provider.name.to_owned();
        Some([name, provider.region, provider.account, provider.instance])
    }

    #[test]
    fn parses_provider_identifiers() {
        let known = |parts: [&str; 4]| Some(parts.map(str::to_owned));
        for (found, expected) in [
            (
                ProviderInfo::aws("arn:aws:rds:eu-west-1:123:db:orders"),
                known(["aws", "eu-west-1", "123", "orders"]),
            ),
            (
                ProviderInfo::aws("arn:aws:rds:eu-west-1:123:cluster:x"),
                known(["aws", "eu-west-1", "123", "unknown"]),
            ),
            (ProviderInfo::aws("your-rds-db-arn"), None),
            (
                ProviderInfo::gcp("shop:us-central1:db"),
                known(["gcp", "us-central1", "shop", "db"]),
            ),
            (ProviderInfo::gcp("shop::db"), None),
            (
                ProviderInfo::of_host("orders.abc.eu-west-1.rds.amazonaws.com", "x"),
                known(["aws", "eu-west-1", "unknown", "orders"]),
            ),
            (
                ProviderInfo::of_host(
                    "orders.privatelink.postgres.database.azure.com",
                    "postgres.database.azure.com",
                ),
                known(["azure", "", "", "orders"]),
            ),
            (ProviderInfo::of_host("db.example", "x"), None),
        ] {
            assert_eq!(parts(found), expected);
        }
    }
}

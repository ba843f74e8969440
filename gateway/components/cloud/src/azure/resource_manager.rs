//! A client for Azure Resource Manager.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use support::{
    blocks::http_client::{HttpClientArguments, HttpClientError},
    response_memory,
};

use super::{AUTHORITY, AccessTokens, AzureIdentity, AzureTokenSource};
use crate::cloud_api::{
    CloudApiClient, CloudApiError, CloudCredentials, PageTokens, escape, with_query,
};

/// Timeout for each request. Resource Manager ends synchronous operations after a minute.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The largest page that Resource Graph returns.
const GRAPH_PAGE_ROWS: u32 = 1000;

/// The endpoints of an Azure cloud.
#[derive(Clone, Copy, Debug)]
pub struct AzureEnvironment {
    authority: &'static str,
    resource_manager: &'static str,
}

/// The name of an Azure cloud is unknown. The message reads on from the argument's name.
#[derive(Debug, thiserror::Error)]
#[error(
    "is {0:?}, expected \"AzurePublicCloud\", \"AzureChinaCloud\" or \"AzureUSGovernmentCloud\""
)]
pub struct UnknownCloudError(String);

impl AzureEnvironment {
    /// Looks up a cloud by any of the names that Prometheus and Alloy accept.
    ///
    /// # Errors
    /// Fails if the name is unknown.
    pub fn named(name: &str) -> Result<Self, UnknownCloudError> {
        let lowercase = name.to_ascii_lowercase();
        let (authority, resource_manager) = match lowercase.trim_end_matches("cloud") {
            // The German cloud was merged into the public one.
            "azure" | "azurepublic" | "azuregerman" => (AUTHORITY, "https://management.azure.com"),
            "azurechina" => (
                "https://login.chinacloudapi.cn",
                "https://management.chinacloudapi.cn",
            ),
            "azuregovernment" | "azureusgovernment" | "usgov" => (
                "https://login.microsoftonline.us",
                "https://management.usgovcloudapi.net",
            ),
            _ => return Err(UnknownCloudError(name.to_owned())),
        };
        Ok(Self {
            authority,
            resource_manager,
        })
    }
}

/// The parts of a resource ID. Missing parts are empty.
#[derive(Debug, Default)]
pub struct ResourceId<'a> {
    pub subscription: &'a str,
    pub group: &'a str,
    /// The name of the top-level resource, also if the ID is that of a child.
    pub name: &'a str,
}

impl<'a> ResourceId<'a> {
    /// Splits `/subscriptions/ID/resourceGroups/GROUP/providers/NAMESPACE/TYPE/NAME`.
    pub fn parse(id: &'a str) -> Self {
        let mut parsed = Self::default();
        let mut segments = id.trim_start_matches('/').split('/');
        while let (Some(key), Some(value)) = (segments.next(), segments.next()) {
            match key.to_ascii_lowercase().as_str() {
                "subscriptions" => parsed.subscription = value,
                "resourcegroups" => parsed.group = value,
                "providers" => {}
                _ => {
                    return Self {
                        name: value,
                        ..parsed
                    };
                }
            }
        }
        parsed
    }
}

/// A page of a listing or of a Resource Graph result.
#[derive(Deserialize)]
struct ResourcePage {
    #[serde(alias = "data")]
    value: Vec<Value>,
    #[serde(default, rename = "nextLink", alias = "$skipToken")]
    next: Value,
}

/// Reads resources as one identity.
#[derive(Debug)]
pub struct ResourceManager {
    client: CloudApiClient,
    endpoint: String,
}

impl ResourceManager {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be created.
    pub fn new(
        environment: AzureEnvironment,
        identity: AzureIdentity,
        arguments: &HttpClientArguments,
    ) -> Result<Self, HttpClientError> {
        let endpoint = environment.resource_manager.to_owned();
        let scopes = [format!("{endpoint}/.default")];
        let source = AzureTokenSource::new(identity, environment.authority, &scopes)?;
        let credentials = CloudCredentials::Azure(Box::new(AccessTokens::new(source)));
        Ok(Self {
            client: CloudApiClient::new(arguments, credentials)?,
            endpoint,
        })
    }

    /// Fetches one resource. `path` is not percent-encoded, and empty parameters are omitted.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub async fn get(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Value, CloudApiError> {
        self.client
            .call(&self.url(path, parameters), None, TIMEOUT)
            .await
    }

    /// Lists a collection.
    ///
    /// # Errors
    /// Fails if any page cannot be fetched.
    pub async fn list(&self, path: &str, api_version: &str) -> Result<Vec<Value>, CloudApiError> {
        let mut url = self.url(path, &[("api-version", api_version)]);
        let mut resources = Vec::new();
        let mut links = PageTokens::default();
        loop {
            let page: ResourcePage = self.client.call(&url, None, TIMEOUT).await?;
            response_memory::retain(&page.value)?;
            resources.extend(page.value);
            let Some(link) = links.advance(&page.next)? else {
                return Ok(resources);
            };
            url = match url::Url::parse(&link) {
                Ok(next) if next.origin().ascii_serialization() == self.endpoint => next.into(),
                _ => return Err(CloudApiError::ForeignLink(link)),
            };
        }
    }

    /// Returns the rows of a Resource Graph query.
    ///
    /// # Errors
    /// Fails if the query is invalid or any page cannot be fetched.
    pub async fn query_graph(
        &self,
        subscriptions: &[String],
        query: &str,
    ) -> Result<Vec<Value>, CloudApiError> {
        let url = self.url(
            "/providers/Microsoft.ResourceGraph/resources",
            &[("api-version", "2021-03-01")],
        );
        let options = json!({"resultFormat": "objectArray", "$top": GRAPH_PAGE_ROWS});
        let mut body = json!({"subscriptions": subscriptions, "query": query, "options": options});
        let mut rows = Vec::new();
        let mut tokens = PageTokens::default();
        loop {
            let page: ResourcePage = self.client.call(&url, Some(&body), TIMEOUT).await?;
            response_memory::retain(&page.value)?;
            rows.extend(page.value);
            match tokens.advance(&page.next)? {
                Some(token) => body["options"]["$skipToken"] = token.into(),
                None => return Ok(rows),
            }
        }
    }

    fn url(&self, path: &str, parameters: &[(&str, &str)]) -> String {
        let segments: Vec<_> = path
            .trim_start_matches('/')
            .split('/')
            .map(escape)
            .collect();
        with_query(
            &format!("{}/{}", self.endpoint, segments.join("/")),
            parameters,
        )
    }
}

#[cfg(test)]
mod tests {
    use support::testing::mock_server;

    use super::*;

    async fn manager_with_pages(pages: &[Value]) -> ResourceManager {
        let responses = pages.iter().map(|page| (200, page.to_string())).collect();
        ResourceManager {
            client: CloudApiClient::new(&HttpClientArguments::default(), CloudCredentials::None)
                .unwrap(),
            endpoint: format!("http://{}", mock_server(responses).await),
        }
    }

    #[tokio::test]
    async fn link_to_another_server_is_not_followed() {
        let other = manager_with_pages(&[json!({"value": []})]).await;
        let manager = manager_with_pages(&[json!({"value": [], "nextLink": other.endpoint})]).await;
        let listed = manager.list("/subscriptions", "1").await;
        assert!(matches!(listed, Err(CloudApiError::ForeignLink(_))));
    }

    #[tokio::test]
    async fn graph_query_returns_all_pages() {
        let manager = manager_with_pages(&[
            json!({"data": [1], "$skipToken": "a"}),
            json!({"data": [2]}),
        ])
        .await;
        assert_eq!(
            manager.query_graph(&[], "Resources").await.unwrap(),
            [json!(1), json!(2)]
        );
    }

    #[test]
    fn child_resource_has_the_name_of_its_parent() {
        let id = ResourceId::parse(
            "/subscriptions/s/resourceGroups/G/providers/Sql/servers/a/databases/b",
        );
        assert_eq!((id.subscription, id.group, id.name), ("s", "G", "a"));
    }
}

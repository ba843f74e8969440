//! Calls the actions of one AWS service, and follows their pages.

use bytes::Bytes;
use cloud::sigv4::{AwsEndpoint, AwsStatusError};
use engine::{
    batch::BudgetExhausted,
    discovery::TARGETS_MAX,
    graph::{ComponentError, ErrorContext},
};
use http::Response;
use serde_json::Value;
use support::response_memory;
use tokio::sync::Semaphore;

use crate::{
    json::{join_url, parse_response, to_text},
    xml,
};

/// The lists of RDS and ElastiCache, whose elements have various names.
const LISTS: &[&str] = &[
    "CacheClusters",
    "CacheNodeIdsToRemove",
    "CacheNodes",
    "DBClusterMembers",
    "DBClusters",
    "DBInstances",
    "LogDeliveryConfigurations",
    "SecurityGroupIds",
    "SecurityGroups",
    "ServerlessCaches",
    "SubnetIds",
    "TagList",
];

/// An AWS service that lists instances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwsService {
    /// Its name in messages.
    pub(crate) name: &'static str,
    /// Its host name prefix and signing name.
    pub(crate) host: &'static str,
    /// The version of a query API, or the prefix of a JSON API's actions.
    pub(crate) version: &'static str,
}

#[derive(Debug, thiserror::Error)]
enum ListingError {
    #[error("{0} returned the same page token twice")]
    RepeatedToken(&'static str),
    #[error("{0} returned more than {TARGETS_MAX} results")]
    TooLong(&'static str),
    #[error(transparent)]
    Memory(#[from] BudgetExhausted),
}

/// The results of a paginated action.
#[derive(Default)]
struct Listing {
    items: Vec<Value>,
    token: String,
}

impl Listing {
    /// Adds the `field` list of a page, and returns whether it was the last page.
    fn add(
        &mut self,
        action: &'static str,
        mut page: Value,
        field: &str,
        token: &str,
    ) -> Result<bool, ListingError> {
        if let Some(Value::Array(items)) = page.get_mut(field) {
            response_memory::retain(items)?;
            self.items.append(items);
        }
        if self.items.len() > TARGETS_MAX {
            return Err(ListingError::TooLong(action));
        }
        let token = to_text(&page[token]);
        if !token.is_empty() && token == self.token {
            return Err(ListingError::RepeatedToken(action));
        }
        self.token = token;
        Ok(self.token.is_empty())
    }
}

/// A service whose region and credential source are resolved.
#[derive(Debug)]
pub(crate) struct AwsSession {
    pub(super) endpoint: AwsEndpoint,
    service: AwsService,
    in_flight: Semaphore,
}

impl AwsSession {
    pub(super) fn new(endpoint: AwsEndpoint, service: AwsService, concurrency: u16) -> Self {
        Self {
            endpoint,
            service,
            in_flight: Semaphore::new(concurrency.into()),
        }
    }

    pub(crate) fn region(&self) -> &str {
        &self.endpoint.scope.region
    }

    /// Calls an action of a JSON API.
    pub(crate) async fn call(
        &self,
        action: &'static str,
        request: &Value,
    ) -> Result<Value, ComponentError> {
        let _permit = self.in_flight.acquire().await?;
        let target = format!("{}.{action}", self.service.version);
        let response = self.endpoint.post_json(&target, request).await?;
        self.read_json(action, &response)
    }

    /// Returns the `field` lists of all pages of a JSON action.
    pub(super) async fn call_all(
        &self,
        action: &'static str,
        mut request: Value,
        field: &str,
    ) -> Result<Vec<Value>, ComponentError> {
        let mut listing = Listing::default();
        loop {
            let page = self.call(action, &request).await?;
            if listing.add(action, page, field, "nextToken")? {
                return Ok(listing.items);
            }
            request["nextToken"] = listing.token.as_str().into();
        }
    }

    /// Reads a resource of a REST API.
    pub(super) async fn get(
        &self,
        action: &'static str,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Value, ComponentError> {
        let _permit = self.in_flight.acquire().await?;
        let url = join_url(&self.endpoint.url, path, parameters)?;
        let response = self.endpoint.get(&url).await?;
        self.read_json(action, &response)
    }

    /// Returns the `field` lists of all pages of a REST resource.
    pub(super) async fn get_all(
        &self,
        action: &'static str,
        path: &str,
        field: &str,
    ) -> Result<Vec<Value>, ComponentError> {
        let mut listing = Listing::default();
        loop {
            let mut parameters = vec![("maxResults", "100")];
            if !listing.token.is_empty() {
                parameters.push(("nextToken", listing.token.as_str()));
            }
            let page = self.get(action, path, &parameters).await?;
            if listing.add(action, page, field, "nextToken")? {
                return Ok(listing.items);
            }
        }
    }

    /// Calls an action of a query API.
    pub(crate) async fn query(
        &self,
        action: &'static str,
        parameters: &[(String, &str)],
    ) -> Result<Value, ComponentError> {
        let _permit = self.in_flight.acquire().await?;
        let form = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", action)
            .append_pair("Version", self.service.version)
            .extend_pairs(parameters)
            .finish();
        let response = self.endpoint.post_form(form).await?;

        let service = self.service.name;
        let status = response.status();
        let body = xml::parse_document(&String::from_utf8_lossy(response.body()), LISTS);
        // EC2 wraps errors in another element, and the other services wrap results.
        if !status.is_success() {
            let body = body.unwrap_or_default();
            let error = &body.get("Errors").unwrap_or(&body)["Error"];
            let code = to_text(&error["Code"]);
            let message = to_text(&error["Message"]);
            return Err(AwsStatusError {
                service,
                action,
                status,
                code,
                message,
            }
            .into());
        }

        let mut body = body.with_context(|| format!("invalid {service} response to {action}"))?;
        let result = body.get_mut(format!("{action}Result")).map(Value::take);
        if result.is_none() && service != crate::ec2::EC2.name {
            return Err(format!("invalid {service} response to {action}: it has no result").into());
        }
        Ok(result.unwrap_or(body))
    }

    /// Returns the `field` lists of all pages of a query action. `token` names the page token.
    pub(super) async fn query_all(
        &self,
        action: &'static str,
        parameters: Vec<(String, &str)>,
        field: &str,
        token: &str,
    ) -> Result<Vec<Value>, ComponentError> {
        let mut listing = Listing::default();
        loop {
            let mut parameters = parameters.clone();
            if !listing.token.is_empty() {
                parameters.push((token.to_owned(), listing.token.as_str()));
            }
            let page = self.query(action, &parameters).await?;
            if listing.add(action, page, field, token)? {
                return Ok(listing.items);
            }
        }
    }

    fn read_json(
        &self,
        action: &'static str,
        response: &Response<Bytes>,
    ) -> Result<Value, ComponentError> {
        if !response.status().is_success() {
            return Err(AwsStatusError::from_json(self.service.name, action, response).into());
        }
        parse_response(&self.endpoint.url, response)
    }
}

//! Authenticates with Keystone and lists the resources of the services in its catalog.

use bytes::Bytes;
use engine::{
    discovery::TARGETS_MAX,
    graph::{ComponentError, ErrorContext},
};
use http::{Request, header};
use serde_json::Value;
use support::{
    blocks::http_client::{self, HttpClient},
    response_memory,
};

use super::{Arguments, EndpointInterface};
use crate::{
    json::{as_list, parse_response, require_array, to_text},
    json_api::JsonApi,
};

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("Keystone's response has no X-Subject-Token header; check identity_endpoint")]
    NoToken,
    #[error(
        "the service catalog has no {0} {1} endpoint in the region {2:?}; check region, availability and the project"
    )]
    NoEndpoint(&'static str, &'static str, String),
    #[error("{0} links to itself as the next page")]
    RepeatedPage(String),
    #[error("OpenStack returned more than {TARGETS_MAX} {0}")]
    TooLong(&'static str),
}

pub(super) struct OpenStackSession<'a> {
    arguments: &'a Arguments,
    api: JsonApi,
    catalog: Value,
}

impl<'a> OpenStackSession<'a> {
    pub(super) async fn open(
        arguments: &'a Arguments,
        client: &HttpClient,
    ) -> Result<Self, ComponentError> {
        let credentials = arguments
            .credentials
            .or_environment(|name| std::env::var(name).ok());
        let url = credentials.token_url()?;
        let body = credentials.token_request()?.to_string();
        let request = Request::post(url.clone())
            .header(header::CONTENT_TYPE, "application/json")
            .body(Bytes::from(body))?;
        let api = JsonApi::new(url.clone(), client.clone());
        let response = api.send_request(request).await?;
        let catalog =
            parse_response(&url, &response).context("failed to authenticate")?["token"]["catalog"]
                .clone();
        let token = response
            .headers()
            .get("x-subject-token")
            .ok_or(SessionError::NoToken)?;
        let api = api.with_header("x-auth-token", token.to_str()?)?;
        Ok(Self {
            arguments,
            api,
            catalog,
        })
    }

    fn endpoint(&self, kind: &'static str) -> Result<&str, SessionError> {
        let region = self.arguments.region.as_str();
        let interface = match self.arguments.availability {
            EndpointInterface::Admin => "admin",
            EndpointInterface::Internal => "internal",
            EndpointInterface::Public => "public",
        };
        as_list(&self.catalog)
            .iter()
            .filter(|service| service["type"] == kind)
            .flat_map(|service| as_list(&service["endpoints"]))
            .filter(|endpoint| endpoint["interface"] == interface)
            .filter(|endpoint| {
                region.is_empty() || endpoint["region"] == region || endpoint["region_id"] == region
            })
            .find_map(|endpoint| endpoint["url"].as_str())
            .map(|url| url.trim_end_matches('/').trim_end_matches("/v2.0"))
            .ok_or_else(|| SessionError::NoEndpoint(interface, kind, region.to_owned()))
    }

    /// Returns all pages of the collection `name` of a service.
    pub(super) async fn list(
        &self,
        service: &'static str,
        path: &str,
        name: &'static str,
    ) -> Result<Vec<Value>, ComponentError> {
        let mut all = Vec::new();
        let mut location = format!("{}{path}", self.endpoint(service)?);
        loop {
            let url =
                http_client::url(&location).with_context(|| format!("the {service} endpoint"))?;
            let page = parse_response(&url, &self.api.send(&url).await?)?;
            let items = require_array(&page[name], name)?;
            response_memory::retain(items)?;
            all.extend_from_slice(items);
            if all.len() > TARGETS_MAX {
                return Err(SessionError::TooLong(name).into());
            }
            match next_page(&location, &page[format!("{name}_links")]) {
                Some(next) if next == location => {
                    return Err(SessionError::RepeatedPage(next).into());
                }
                Some(next) if !items.is_empty() => location = next,
                _ => return Ok(all),
            }
        }
    }
}

/// Uses only the query of the link. Behind a proxy, its scheme and host are often wrong.
fn next_page(location: &str, links: &Value) -> Option<String> {
    let link = to_text(&as_list(links).iter().find(|link| link["rel"] == "next")?["href"]);
    Some(format!(
        "{}?{}",
        location.split('?').next()?,
        link.split_once('?')?.1
    ))
}

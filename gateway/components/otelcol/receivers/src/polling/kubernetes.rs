//! Code that the Kubernetes receivers share.

pub(crate) mod collection;
pub(crate) mod lease;
pub(crate) mod quantity;

use std::{sync::Arc, time::Duration};

use engine::graph::ComponentError;
use http::Request;
use kube::Client;
use kubernetes::{ServerArguments, explain, requests::request_json};
use serde_json::Value;
use support::{ArgumentError, sharding::ClusteringBlock};

use self::lease::LeaderElectionBlock;
use crate::polling::ownership::Ownership;

/// The API server's own default timeout for requests other than watches.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The arguments of receivers that read a whole Kubernetes cluster.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(crate) struct ClusterAccess {
    /// Configures the connection to the API server.
    #[block(default)]
    pub(crate) client: ServerArguments,
    /// Runs the receiver on only one node of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// Runs the receiver on only one of several replicas that do not form a Corten cluster.
    #[block]
    leader_election: Option<LeaderElectionBlock>,
}

impl ClusterAccess {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.leader_election.is_some()
            && self.clustering.as_ref().is_some_and(|block| block.enabled)
        {
            return Err(ArgumentError::new(
                "leader_election",
                "cannot be combined with clustering",
            ));
        }
        Ok(())
    }

    pub(crate) fn ownership(&self) -> Ownership {
        match &self.leader_election {
            Some(election) => {
                Ownership::LeaseHolder(Box::new(self.client.clone()), election.clone())
            }
            None => Ownership::from_clustering(self.clustering.as_ref()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("{}", explain(.0))]
    Client(Box<kube::Error>),
    #[error("invalid Kubernetes API request: {0}")]
    Parameters(#[from] kube::core::request::Error),
    #[error("invalid Kubernetes API path: {0}")]
    Path(#[from] http::Error),
    #[error("the API server did not respond in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the API server has no resource {0:?}; use the plural name, and check the group")]
    UnknownResource(String),
}

impl From<kube::Error> for ApiError {
    fn from(error: kube::Error) -> Self {
        Self::Client(Box::new(error))
    }
}

impl ApiError {
    pub(crate) fn has_status(&self, expected: http::StatusCode) -> bool {
        let Self::Client(error) = self else {
            return false;
        };
        matches!(&**error, kube::Error::Api(status) if status.code == expected.as_u16())
    }
}

pub(crate) async fn connect(server: &ServerArguments) -> Result<Client, ComponentError> {
    let access = server.access()?;
    Ok(access.connect(Arc::new(())).await?)
}

async fn send_request(client: &Client, request: Request<Vec<u8>>) -> Result<Value, ApiError> {
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, request_json(client, request)).await??)
}

pub(crate) async fn get_object(client: &Client, path: &str) -> Result<Value, ApiError> {
    let request = Request::get(path).body(Vec::new())?;
    send_request(client, request).await
}

/// Removes the runtime from an ID such as `containerd://1a2b`.
pub(crate) fn container_id(id: &str) -> &str {
    id.split_once("://").map_or(id, |(_, id)| id)
}

//! Lists and watches objects of any kind as JSON.

use std::time::Duration;

use futures::{StreamExt, stream::BoxStream};
use kube::{
    Client,
    api::{ListParams, WatchEvent, WatchParams},
    core::Request,
};
use kubernetes::requests::watch_json;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{ApiError, REQUEST_TIMEOUT, get_object, send_request};
use crate::polling::json::JsonFields;

/// Objects per list page, which bounds the memory for decoding.
pub(crate) const PAGE_SIZE: u32 = 200;

/// Delay before a watch that ended normally is reopened, in case a proxy ends every watch at once.
pub(crate) const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// The server ends a watch after 290 seconds, so a longer one has lost its connection.
const WATCH_TIMEOUT: Duration = Duration::from_secs(320);

/// The objects of one kind in one namespace or cluster.
pub(crate) struct ObjectCollection {
    client: Client,
    pub(crate) path: String,
    pub(crate) label_selector: Option<String>,
    pub(crate) field_selector: Option<String>,
}

pub(crate) struct ObjectPage {
    pub(crate) objects: Vec<Value>,
    pub(crate) version: String,
    /// The token for the next page.
    pub(crate) next: Option<String>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeType {
    /// An object was created.
    #[keyword("ADDED")]
    Added,
    /// An object was updated.
    #[keyword("MODIFIED")]
    Modified,
    /// An object was deleted.
    #[keyword("DELETED")]
    Deleted,
    /// Only the resource version advanced.
    #[keyword("BOOKMARK")]
    Bookmark,
}

pub(crate) struct ObjectChange {
    pub(crate) kind: ChangeType,
    pub(crate) version: String,
    pub(crate) object: Value,
}

impl ObjectCollection {
    /// `api` is a path such as `/apis/apps/v1`. An empty namespace means all of them.
    pub(crate) fn new(client: &Client, api: &str, namespace: &str, plural: &str) -> Self {
        let path = match namespace {
            "" => format!("{api}/{plural}"),
            _ => format!("{api}/namespaces/{namespace}/{plural}"),
        };
        Self {
            client: client.clone(),
            path,
            label_selector: None,
            field_selector: None,
        }
    }

    pub(crate) async fn list(
        &self,
        limit: u32,
        continue_token: Option<String>,
    ) -> Result<ObjectPage, ApiError> {
        let parameters = ListParams {
            label_selector: self.label_selector.clone(),
            field_selector: self.field_selector.clone(),
            limit: Some(limit),
            continue_token,
            ..ListParams::default()
        };
        let request = Request::new(self.path.as_str()).list(&parameters)?;
        let mut list = send_request(&self.client, request).await?;

        let mut objects = list
            .get_mut("items")
            .and_then(Value::as_array_mut)
            .map(std::mem::take)
            .unwrap_or_default();
        // The items of built-in kinds do not state their type.
        let kind = list.text("/kind").strip_suffix("List").unwrap_or_default();
        for object in objects.iter_mut().filter_map(Value::as_object_mut) {
            object.entry("kind").or_insert_with(|| kind.into());
            object
                .entry("apiVersion")
                .or_insert_with(|| list.text("/apiVersion").into());
        }

        Ok(ObjectPage {
            objects,
            version: list.text("/metadata/resourceVersion").to_owned(),
            next: Some(list.text("/metadata/continue").to_owned())
                .filter(|token| !token.is_empty()),
        })
    }

    /// Streams the changes after a resource version, for a few minutes.
    pub(crate) async fn watch(
        &self,
        version: &str,
    ) -> Result<BoxStream<'static, Result<ObjectChange, ApiError>>, ApiError> {
        let parameters = WatchParams {
            label_selector: self.label_selector.clone(),
            field_selector: self.field_selector.clone(),
            ..WatchParams::default()
        };
        let request = Request::new(self.path.as_str()).watch(&parameters, version)?;
        let events = timeout(REQUEST_TIMEOUT, watch_json(&self.client, request)).await??;
        Ok(events
            .map(to_change)
            .take_until(sleep(WATCH_TIMEOUT))
            .boxed())
    }
}

fn to_change(event: Result<WatchEvent<Value>, kube::Error>) -> Result<ObjectChange, ApiError> {
    let (kind, object) = match event? {
        WatchEvent::Added(object) => (ChangeType::Added, object),
        WatchEvent::Modified(object) => (ChangeType::Modified, object),
        WatchEvent::Deleted(object) => (ChangeType::Deleted, object),
        WatchEvent::Bookmark(bookmark) => {
            return Ok(ObjectChange {
                kind: ChangeType::Bookmark,
                version: bookmark.metadata.resource_version,
                object: Value::Null,
            });
        }
        WatchEvent::Error(status) => return Err(kube::Error::Api(status).into()),
    };
    let version = object.text("/metadata/resourceVersion").to_owned();
    Ok(ObjectChange {
        kind,
        version,
        object,
    })
}

/// Returns the path of the API that serves a resource. Without a group, the core API comes first.
pub(crate) async fn discover_api(
    client: &Client,
    group: &str,
    plural: &str,
) -> Result<String, ApiError> {
    let mut candidates = Vec::new();
    if group.is_empty() {
        candidates.push("/api/v1".to_owned());
    }
    for other in get_object(client, "/apis").await?.list("/groups") {
        if group.is_empty() || other.text("/name") == group {
            // The server sorts versions by preference.
            let versions = other.list("/versions").iter();
            candidates
                .extend(versions.map(|version| format!("/apis/{}", version.text("/groupVersion"))));
        }
    }
    let mut failure = ApiError::UnknownResource(plural.to_owned());
    for api in candidates {
        match get_object(client, &api).await {
            Ok(resources) if resources.named("/resources", plural).is_null() => {}
            Ok(_) => return Ok(api),
            Err(error) if api == "/api/v1" => return Err(error),
            // An aggregated API that is down must not hide the others.
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

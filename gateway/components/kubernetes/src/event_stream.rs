//! Opens the event stream of a watch.
//!
//! kube's watcher is large, and is compiled again for each object type in each crate. Most kinds
//! therefore share a watcher that yields JSON, and only their decoding is generic.

use std::{any::Any, borrow::Cow};

use futures::{StreamExt, stream::BoxStream};
use kube::{
    Api, Client, Resource,
    core::{ApiResource, DynamicResourceScope, ObjectMeta},
    runtime::watcher::{Config, Error, Event, watcher},
};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error as _},
};

use super::{pod_object::PodObject, watch::WatchedResource};

type EventStream<K> = BoxStream<'static, Result<Event<K>, Error>>;
type StreamOpener<K> = fn(&WatchRequest) -> EventStream<K>;

/// The parameters of a watch, except for its kind.
pub(crate) struct WatchRequest {
    pub(crate) client: Client,
    /// `None` selects the whole cluster.
    pub(crate) namespace: Option<String>,
    pub(crate) config: Config,
}

impl WatchRequest {
    /// Lists the objects, then streams their changes. The caller must open a new stream after an
    /// error for which [`is_undecodable_list`] is true.
    pub(crate) fn open<K: WatchedResource>(&self) -> EventStream<K> {
        // Pods are too numerous to parse twice, so they have their own watcher.
        let open_pods: &dyn Any = &(Self::open_pods as StreamOpener<PodObject>);
        if let Some(open_pods) = open_pods.downcast_ref::<StreamOpener<K>>() {
            return open_pods(self);
        }

        let resource = ApiResource::erase::<K>(&());
        if K::metadata_api() {
            self.open_metadata(&resource).map(decode_event).boxed()
        } else {
            self.open_objects(&resource).map(decode_event).boxed()
        }
    }

    fn open_pods(&self) -> EventStream<PodObject> {
        let api = match &self.namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        };
        watcher(api, self.config.clone()).boxed()
    }

    fn open_metadata(&self, resource: &ApiResource) -> EventStream<JsonObject<true>> {
        self.start_watcher(resource)
    }

    fn open_objects(&self, resource: &ApiResource) -> EventStream<JsonObject<false>> {
        self.start_watcher(resource)
    }

    fn start_watcher<const METADATA_ONLY: bool>(
        &self,
        resource: &ApiResource,
    ) -> EventStream<JsonObject<METADATA_ONLY>> {
        let api = match &self.namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, resource),
            None => Api::all_with(self.client.clone(), resource),
        };
        watcher(api, self.config.clone()).boxed()
    }
}

/// Whether a list contains an object that cannot be decoded.
pub(crate) fn is_undecodable_list(error: &Error) -> bool {
    matches!(error, Error::InitialListFailed(kube::Error::SerdeError(_)))
}

fn decode_event<K: DeserializeOwned, const METADATA_ONLY: bool>(
    event: Result<Event<JsonObject<METADATA_ONLY>>, Error>,
) -> Result<Event<K>, Error> {
    Ok(match event? {
        Event::Init => Event::Init,
        Event::InitApply(object) => {
            Event::InitApply(object.decode().map_err(Error::InitialListFailed)?)
        }
        Event::InitDone => Event::InitDone,
        Event::Apply(object) => Event::Apply(object.decode().map_err(Error::WatchFailed)?),
        Event::Delete(object) => Event::Delete(object.decode().map_err(Error::WatchFailed)?),
    })
}

/// An object of any kind, as JSON.
#[derive(Clone, Debug)]
struct JsonObject<const METADATA_ONLY: bool> {
    /// Has only the resource version, which the watcher needs to resume.
    metadata: ObjectMeta,
    json: Box<[u8]>,
}

#[derive(Deserialize)]
struct VersionedObject {
    metadata: Option<VersionMetadata>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionMetadata {
    resource_version: Option<String>,
}

impl<const METADATA_ONLY: bool> JsonObject<METADATA_ONLY> {
    fn decode<K: DeserializeOwned>(self) -> Result<K, kube::Error> {
        serde_json::from_slice(&self.json).map_err(kube::Error::SerdeError)
    }
}

impl<'de, const METADATA_ONLY: bool> Deserialize<'de> for JsonObject<METADATA_ONLY> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // `RawValue` fails for a watch event whose `object` precedes its `type`.
        let mut json = Vec::new();
        serde_transcode::transcode(deserializer, &mut serde_json::Serializer::new(&mut json))
            .map_err(D::Error::custom)?;

        let object: VersionedObject = serde_json::from_slice(&json).map_err(D::Error::custom)?;
        let metadata = ObjectMeta {
            resource_version: object
                .metadata
                .and_then(|metadata| metadata.resource_version),
            ..ObjectMeta::default()
        };
        Ok(Self {
            metadata,
            json: json.into(),
        })
    }
}

impl<const METADATA_ONLY: bool> Resource for JsonObject<METADATA_ONLY> {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.kind)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.group)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.version)
    }

    fn api_version(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.api_version)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        Cow::from(&resource.plural)
    }

    fn metadata_api() -> bool {
        METADATA_ONLY
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::core::WatchEvent;

    use super::*;

    #[test]
    fn decodes_event_whose_type_comes_last() {
        let line = r#"{"object": {"metadata": {"resourceVersion": "7"}, "data": {"a": "b"}}, "type": "ADDED"}"#;
        let Ok(WatchEvent::<JsonObject<false>>::Added(object)) = serde_json::from_str(line) else {
            panic!("expected an added object");
        };

        assert_eq!(object.meta().resource_version.as_deref(), Some("7"));
        assert_eq!(
            object.decode::<ConfigMap>().unwrap().data.unwrap()["a"],
            "b"
        );
    }

    #[test]
    fn invalid_object_fails_its_list() {
        let object = serde_json::from_str(r#"{"data": 1}"#).unwrap();
        let event = decode_event::<ConfigMap, false>(Ok(Event::InitApply(object)));
        assert!(is_undecodable_list(&event.unwrap_err()));
    }
}

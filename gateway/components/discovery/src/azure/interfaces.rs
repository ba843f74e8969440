//! Fetches and caches the addresses of network interfaces.

use std::{collections::HashMap, ops::RangeInclusive};

use cloud::{azure::ResourceManager, cloud_api::CloudApiError};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;

use super::unless_deleted;

/// For how many refreshes an interface is cached. The range spreads the renewals.
const LIFETIME: RangeInclusive<u32> = 10..=13;

const NETWORK_API_VERSION: &str = "2023-05-01";

/// The interfaces of scale sets belong to the compute provider, which has other API versions.
const SCALE_SET_API_VERSION: &str = "2018-10-01";

/// The first IP configuration of an attached interface.
#[derive(Clone, Debug)]
pub(super) struct NetworkInterface {
    pub(super) is_primary: bool,
    pub(super) private_ip: String,
    pub(super) public_ip: Option<String>,
}

impl NetworkInterface {
    /// Returns `None` for the interface of a deallocated machine, which has no `primary` field.
    fn parse(interface: &Value) -> Option<Self> {
        let addresses = &interface["properties"]["ipConfigurations"][0]["properties"];
        let public_ip = addresses["publicIPAddress"]["properties"]["ipAddress"].as_str();
        Some(Self {
            is_primary: interface["properties"]["primary"].as_bool()?,
            private_ip: addresses["privateIPAddress"].as_str()?.to_owned(),
            public_ip: public_ip.map(str::to_owned),
        })
    }
}

/// Interfaces by ID, with their remaining number of refreshes.
#[derive(Debug, Default)]
pub(super) struct InterfaceCache(Mutex<HashMap<String, (NetworkInterface, u32)>>);

impl InterfaceCache {
    /// Removes the expired interfaces.
    pub(super) fn start_refresh(&self) {
        self.entries().retain(|_, (_, remaining)| {
            *remaining -= 1;
            *remaining > 0
        });
    }

    /// Returns `None` for a deleted or inactive interface. That result is not cached, so a machine
    /// is discovered as soon as it starts.
    pub(super) async fn get(
        &self,
        client: &ResourceManager,
        id: &str,
        is_in_scale_set: bool,
    ) -> Result<Option<NetworkInterface>, CloudApiError> {
        let cached = self
            .entries()
            .get(id)
            .map(|(interface, _)| interface.clone());
        if cached.is_some() {
            return Ok(cached);
        }
        let version = if is_in_scale_set {
            SCALE_SET_API_VERSION
        } else {
            NETWORK_API_VERSION
        };
        let parameters = [
            ("api-version", version),
            ("$expand", "IPConfigurations/PublicIPAddress"),
        ];
        let response = unless_deleted(client.get(id, &parameters).await)?;
        let interface = response.as_ref().and_then(NetworkInterface::parse);
        if let Some(interface) = &interface {
            let entry = (interface.clone(), rand::random_range(LIFETIME));
            self.entries().insert(id.to_owned(), entry);
        }
        Ok(interface)
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, (NetworkInterface, u32)>> {
        self.0.lock()
    }
}

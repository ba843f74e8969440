//! Decides whether a destination of another node may take over the data of one of this node.
//!
//! No handoff changes the tenant or the user. A node that may restart also requires the same address
//! and rules, because it could still deliver the data itself.

use std::sync::Arc;

use super::{
    HandoffPurpose, InboxError,
    wire::{EndpointReference, HandoffChunk, NO_ADDRESS},
};
use crate::{
    batch::component_of,
    delivery::QueuedAccounts,
    services::{
        AddressDigest, AddressScope, BackendAccount, BackendAddress, RecordRules, Services,
    },
};

/// A destination as the leaving node describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceDestination {
    name: String,
    endpoint: Option<EndpointReference>,
    required_backend: Option<u64>,
    address: Option<AddressDigest>,
    requires_same_address: bool,
    accounts: Vec<u64>,
}

/// A destination of the leaving node.
#[derive(Debug)]
pub(super) struct LeavingDestination {
    /// The destination that sends its queues, which differs after an endpoint was edited.
    pub(super) sender: String,
    pub(super) rules: Option<Arc<dyn RecordRules>>,
    description: SourceDestination,
}

/// The destination of the receiving node that corresponds to a [`SourceDestination`].
#[derive(Clone, Debug)]
pub(super) struct LocalDestination {
    pub(super) name: Arc<str>,
    /// The hashes of its rules, if it can have any.
    pub(super) rules: Option<Vec<String>>,
    /// Whether nothing but the rules differs from the source.
    pub(super) has_same_address: bool,
}

impl LeavingDestination {
    /// `node` is `None` for a WAL whose configuration is unknown.
    pub(super) fn new(
        wal: &wal::Wal,
        node: Option<&Services>,
        purpose: HandoffPurpose,
        name: &str,
    ) -> Self {
        let may_restart = purpose != HandoffPurpose::Decommission;
        let endpoint = EndpointReference::for_destination(wal, name);
        let sender = endpoint.and_then(|endpoint| endpoint.name_in(wal, name));
        let sender = sender.unwrap_or_else(|| name.to_owned());

        let host = node.and_then(|node| node.cluster().advertised_ip());
        let address = node.and_then(|node| node.queues().address_of(&sender));
        let description = SourceDestination {
            name: name.to_owned(),
            endpoint,
            required_backend: (may_restart && address.is_none()).then_some(NO_ADDRESS),
            address: address.as_ref().map(|address| address.digest(host)),
            requires_same_address: may_restart,
            accounts: QueuedAccounts::load(wal, name).to_bits(),
        };
        Self {
            sender,
            rules: address.and_then(|address| address.rules),
            description,
        }
    }

    /// A chunk without records for one of its queues.
    pub(super) fn header(&self, queue: &str, origin: u64) -> HandoffChunk {
        let source = &self.description;
        HandoffChunk {
            queue: queue.to_owned(),
            origin,
            endpoint: source.endpoint,
            required_backend: source.required_backend,
            address: source.address.clone(),
            requires_same_address: source.requires_same_address,
            accounts: source.accounts.clone(),
            ..HandoffChunk::default()
        }
    }
}

impl SourceDestination {
    pub(super) fn of_chunk(name: &str, chunk: &HandoffChunk) -> Self {
        Self {
            name: name.to_owned(),
            endpoint: chunk.endpoint,
            required_backend: chunk.required_backend,
            address: chunk.address.clone(),
            requires_same_address: chunk.requires_same_address,
            accounts: chunk.accounts.clone(),
        }
    }

    /// Finds the running destination that may deliver the source's queued data.
    pub(super) fn find_running(&self, services: &Services) -> Result<LocalDestination, InboxError> {
        let running = services.queues().destinations();
        let (name, is_same_endpoint) = self.local_name(services);
        if !running.contains(&name) {
            return Err(self.explain_absence(services, &running));
        }
        let address = services.queues().address_of(&name).unwrap_or_default();
        self.compare(services, name, is_same_endpoint, &address)
    }

    /// Finds the destination for the source's dead letters. They outlive their component, so it does
    /// not have to be running.
    pub(super) fn find_for_dead_letters(
        &self,
        services: &Services,
    ) -> Result<LocalDestination, InboxError> {
        let (name, is_same_endpoint) = self.local_name(services);
        match services.queues().address_of(&name) {
            Some(address) => self.compare(services, name, is_same_endpoint, &address),
            None if is_same_endpoint => Ok(LocalDestination {
                name,
                rules: None,
                has_same_address: false,
            }),
            None => Err(self.unknown()),
        }
    }

    /// The name on this node, and whether the lists of endpoints show that it is the same one.
    /// Endpoints that differ in a header or a password can still have the same name and address.
    fn local_name(&self, services: &Services) -> (Arc<str>, bool) {
        let found = match self.endpoint {
            Some(endpoint) => endpoint.name_in(services.wal(), &self.name),
            None => Some(self.name.clone()),
        };
        (
            found.as_ref().unwrap_or(&self.name)[..].into(),
            found.is_some(),
        )
    }

    fn compare(
        &self,
        services: &Services,
        name: Arc<str>,
        is_same_endpoint: bool,
        own: &BackendAddress,
    ) -> Result<LocalDestination, InboxError> {
        let host = services.cluster().advertised_ip();
        let has_same_address = match (&self.address, self.required_backend) {
            (Some(address), _) => match address.difference(&own.digest(host)) {
                None => true,
                Some(difference) if difference.scope.is_account() || self.requires_same_address => {
                    return Err(InboxError::Differs(self.name.clone(), difference));
                }
                Some(difference) => difference.scope == AddressScope::Rules,
            },
            (None, Some(NO_ADDRESS)) if own.is_empty() => true,
            (None, Some(_)) => return Err(self.unknown()),
            (None, None) => false,
        };
        if !has_same_address && !is_same_endpoint {
            return Err(self.unknown());
        }
        let account = BackendAccount::recorded(services.wal(), &name);
        if QueuedAccounts::from_bits(&self.accounts).is_unrelated_to(account) {
            return Err(InboxError::UnrelatedAccount(self.name.clone()));
        }
        Ok(LocalDestination {
            name,
            rules: own.rules.as_ref().map(|rules| rules.hashes()),
            has_same_address,
        })
    }

    /// The name of an unnamed endpoint can depend on its tenant and user, so one with the same URL
    /// shows the likely difference.
    fn explain_absence(&self, services: &Services, running: &[Arc<str>]) -> InboxError {
        let host = services.cluster().advertised_ip();
        let component = component_of(&self.name);
        let mut siblings = running
            .iter()
            .filter(|name| component_of(name) == component);
        let difference = siblings.find_map(|name| {
            let source = self.address.as_ref()?;
            let own = services.queues().address_of(name)?.digest(host);
            let difference = source.difference(&own)?;
            (difference.scope.is_account() && source.has_same_urls(&own)).then_some(difference)
        });
        match difference {
            Some(difference) => InboxError::Differs(self.name.clone(), difference),
            None => self.unknown(),
        }
    }

    fn unknown(&self) -> InboxError {
        InboxError::UnknownDestination(self.name.clone())
    }
}

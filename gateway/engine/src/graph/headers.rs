//! Finds the request headers that later components read. A queue stores no others, because they
//! can hold a client's credentials.

use std::{
    collections::HashSet,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{
    ComponentContext, ComponentPort,
    upstream::{live_links, push_link},
};
use crate::batch::{BatchContext, RequestMetadata};

/// The headers that one instance reads.
#[derive(Debug, Default)]
pub(super) struct NamedHeaders {
    /// In lowercase.
    names: HashSet<String>,
    includes_all: bool,
}

/// The instances and outputs of one component. The links end with them.
#[derive(Debug, Default)]
pub(super) struct HeaderLinks {
    instances: Mutex<Vec<Weak<Mutex<NamedHeaders>>>>,
    outputs: Mutex<Vec<Weak<[Arc<ComponentPort>]>>>,
}

impl HeaderLinks {
    pub(super) fn add_instance(&self) -> Arc<Mutex<NamedHeaders>> {
        let headers = Arc::default();
        push_link(&self.instances, Arc::downgrade(&headers));
        headers
    }

    pub(super) fn add_output(&self, ports: &Arc<[Arc<ComponentPort>]>) {
        push_link(&self.outputs, Arc::downgrade(ports));
    }
}

impl ComponentContext {
    /// Declares that this instance reads a request header, or any header if `name` is `None`.
    /// Stateful components before it store only the declared ones. Call it in `build`, and keep the
    /// context.
    pub fn declare_header(&self, name: Option<&str>) {
        let mut headers = self.named_headers.lock();
        headers.includes_all |= name.is_none();
        headers.names.extend(name.map(str::to_ascii_lowercase));
    }
}

impl ComponentPort {
    /// The metadata of a batch that identifies its sender, or that a later component reads.
    pub(crate) fn needed_metadata(&self, context: &BatchContext) -> RequestMetadata {
        // Clients cannot send a name that starts with a colon.
        let is_own = |name: &str, value: &str| {
            name.starts_with(':')
                || RequestMetadata::identifies_sender(name, value, &context.tenant)
        };
        if context
            .metadata
            .iter()
            .all(|(name, value)| is_own(name, value))
        {
            return context.metadata.clone();
        }

        let mut readers = Vec::new();
        let mut visited = HashSet::new();
        let mut outputs = live_links(&self.headers.outputs);
        while let Some(ports) = outputs.pop() {
            for port in ports
                .iter()
                .filter(|port| visited.insert(Arc::as_ptr(port)))
            {
                outputs.extend(live_links(&port.headers.outputs));
                readers.extend(live_links(&port.headers.instances));
            }
        }
        context.metadata.filter(|name, value| {
            let mut readers = readers.iter().map(|reader| reader.lock());
            is_own(name, value) || readers.any(|it| it.includes_all || it.names.contains(name))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        batch::{MemoryBudget, Signal, Tenant},
        graph::Fanout,
        services::Services,
        telemetry::LogHandle,
    };

    #[test]
    fn only_the_headers_of_later_components_and_of_the_tenant_are_needed() {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::unstarted());
        let [sampler, filter, exporter, unrelated] =
            ["s", "f", "e", "u"].map(|id| ComponentContext::alone(id, services.clone()));
        let _outputs = [(&sampler, &filter), (&filter, &exporter)]
            .map(|(from, to)| Fanout::new([to.input()]).for_signal_of(from, Signal::Traces));
        exporter.declare_header(Some("X-Team"));
        unrelated.declare_header(Some("authorization"));

        let pairs = [
            ("authorization", "secret"),
            ("x-team", "a"),
            ("x-org", "shop"),
            (":auth.username", "bob"),
        ];
        let context = BatchContext {
            tenant: Tenant::sanitize("shop"),
            metadata: RequestMetadata::new(pairs.map(|(name, value)| (name.into(), value.into()))),
            ..BatchContext::default()
        };
        let needed = sampler.input().needed_metadata(&context);
        assert_eq!(needed.iter().collect::<Vec<_>>(), pairs[1..]);

        filter.declare_header(None);
        assert_eq!(sampler.input().needed_metadata(&context), context.metadata);
    }
}

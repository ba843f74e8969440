//! Who sent a request: authentication, the tenant, and what is kept of its headers.

use std::{net::IpAddr, sync::Arc};

use engine::{
    batch::{Metadata, Refusal, Tenant},
    net::{activity::ClientAddress, tenant},
};
use http::{HeaderMap, HeaderName, request::Parts};

use super::super::{Handler, ServerAuth};

/// How one server finds out who its clients are.
pub(crate) struct Identification {
    pub(super) auth: Option<Arc<dyn ServerAuth>>,
    pub(super) include_metadata: bool,
    /// Where the tenant's name stands, if clients may say it.
    pub(super) tenant: Option<HeaderName>,
}

/// Who sent a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sender {
    pub(super) tenant: Tenant,
    pub(super) metadata: Metadata,
    pub(super) client: Option<IpAddr>,
}

impl Identification {
    /// How a server finds it out. Clients may name their tenant in the header that is set for it; without one
    /// in the usual header, where what they say of themselves is declared trusted.
    pub(crate) fn new(
        auth: Option<&Handler>,
        include_metadata: bool,
        tenant: Option<HeaderName>,
    ) -> Result<Self, String> {
        Ok(Self {
            auth: auth.map(Handler::server).transpose()?,
            include_metadata,
            tenant: tenant.or_else(|| include_metadata.then_some(tenant::TENANT_HEADER)),
        })
    }

    /// Looks at the head of a request.
    pub(super) fn identify(&self, head: &Parts) -> Result<Sender, Refusal> {
        let client = head.extensions.get();
        Ok(Sender {
            client: client.map(|ClientAddress(address)| *address),
            ..self.name(&head.headers)?
        })
    }

    /// Who sent a request with these headers.
    ///
    /// # Errors
    /// If they do not say it well enough.
    pub(crate) fn name(&self, headers: &HeaderMap) -> Result<Sender, Refusal> {
        let mut pairs = match &self.auth {
            Some(auth) => auth.authenticate(headers)?,
            None => Vec::new(),
        };
        let (tenant, name) = self.tenant(headers)?;
        if self.include_metadata {
            let texts = headers.iter().filter_map(|(name, value)| {
                Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
            });
            pairs.extend(texts);
        } else if let Some(name) = name {
            pairs.push((name.as_str().to_owned(), tenant.as_str().to_owned()));
        }
        Ok(Sender {
            tenant,
            metadata: Metadata::new(pairs),
            client: None,
        })
    }

    /// The tenant, and the header that named it.
    fn tenant(&self, headers: &HeaderMap) -> Result<(Tenant, Option<&HeaderName>), Refusal> {
        let Some(name) = &self.tenant else {
            return Ok((Tenant::default(), None));
        };
        Ok(match tenant::read(headers, name)? {
            Some(tenant) => (tenant, Some(name)),
            None => (Tenant::default(), None),
        })
    }
}

impl std::fmt::Debug for Identification {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Identification")
            .field("tenant", &self.tenant)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use engine::net::tenant::TENANT_HEADER;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        pairs.collect()
    }

    fn of(include_metadata: bool, tenant: Option<HeaderName>) -> Identification {
        Identification {
            auth: None,
            include_metadata,
            tenant,
        }
    }

    #[test]
    fn nothing_a_client_says_names_its_tenant_unless_it_may() {
        let sent = headers(&[("x-scope-orgid", "a"), ("x-tenant", "b")]);
        assert_eq!(of(false, None).name(&sent), Ok(Sender::default()));
        let sender = of(true, Some(TENANT_HEADER)).name(&sent).unwrap();
        assert_eq!(sender.tenant.as_str(), "a");
        assert_eq!(
            sender.metadata.values("X-Tenant").collect::<Vec<_>>(),
            ["b"]
        );
        let own = HeaderName::from_static("x-tenant");
        let sender = of(false, Some(own)).name(&sent).unwrap();
        assert_eq!(sender.tenant.as_str(), "b");
        assert_eq!(
            sender.metadata.iter().collect::<Vec<_>>(),
            [("x-tenant", "b")]
        );
    }

    #[test]
    fn bad_names_are_refused() {
        let rule = of(false, Some(TENANT_HEADER));
        for value in ["a|b", "..", "a/b", &"x".repeat(151)] {
            let refusal = rule
                .name(&headers(&[("x-scope-orgid", value)]))
                .unwrap_err();
            assert_eq!((refusal.reason, refusal.is_retryable()), ("tenant", false));
        }
        let mut twice = headers(&[("x-scope-orgid", "a")]);
        twice.append(TENANT_HEADER, "b".parse().unwrap());
        assert!(rule.name(&twice).is_err());
        assert_eq!(rule.name(&HeaderMap::new()), Ok(Sender::default()));
    }
}

//! Authenticates a request and derives its tenant. Every receiver that serves HTTP or gRPC uses
//! this module.
//!
//! The tenant comes from the first of these sources that applies:
//!
//! 1. The tenant header, if the receiver trusts it and the login is allowed to delegate.
//! 2. A client certificate, JWT or API token, if the `tenancy` block configures them.
//! 3. The user, if the receiver's `auth` identifies users.
//! 4. The tenant header, if the receiver trusts it. With a `tenancy` block, all receivers do.
//!
//! A header that names a tenant for which the login may not write is refused, not ignored, so that
//! data never ends up under a tenant that the client did not intend.

use std::{borrow::Cow, fmt, net::IpAddr, sync::Arc};

use engine::{
    batch::{Refusal, RefusalKind, RequestMetadata, Signal, Tenant, USERNAME_KEY},
    delivery::Intake,
    net::{
        activity::ClientAddress,
        forwarding::{REQUEST_ID, REQUEST_ID_HEADER},
        tenant,
    },
    tenancy::TenantPolicy,
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header::WWW_AUTHENTICATE,
    request::Parts,
};

use crate::handler::{AuthHandler, HandlerError, Identity, ServerAuth};

/// How one server identifies its clients.
pub struct ClientIdentifier {
    auth: Option<Arc<dyn ServerAuth>>,
    include_metadata: bool,
    /// The header in which clients may name a tenant.
    tenant_header: Option<HeaderName>,
}

/// The client that sent a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The tenant of the data.
    pub tenant: Tenant,
    /// The attributes of the login, and the request headers that stay with the data.
    pub metadata: RequestMetadata,
    /// The client's IP address.
    pub client: Option<IpAddr>,
    /// Whether an attribute or label in the data may name other tenants.
    pub data_names_tenants: bool,
    /// Whether another signal of the same request has already been stored.
    pub continues_request: bool,
}

/// The rights of a client under the `tenancy` block.
struct ClientRights {
    own: Tenant,
    may_delegate: bool,
}

impl ClientIdentifier {
    /// Clients may name a tenant in `tenant_header`. If that is `None` and `include_metadata` is
    /// set, they may name it in `X-Scope-OrgID`.
    ///
    /// # Errors
    /// If `auth` does not support server authentication.
    pub fn new(
        auth: Option<&AuthHandler>,
        include_metadata: bool,
        tenant_header: Option<HeaderName>,
    ) -> Result<Self, HandlerError> {
        let default_header = include_metadata.then_some(tenant::TENANT_HEADER);
        Ok(Self {
            auth: auth.map(AuthHandler::server).transpose()?,
            include_metadata,
            tenant_header: tenant_header.or(default_header),
        })
    }

    /// Identifies the sender of data for `intake`, before the body is read. A refusal is counted.
    ///
    /// # Errors
    /// As [`ClientIdentifier::identify_headers`], or if the tenant is over a rate limit.
    pub async fn identify(
        &self,
        head: &Parts,
        intake: &Intake,
        signal: Signal,
    ) -> Result<ClientIdentity, Refusal> {
        let policy = intake.tenants().policy(intake.component());
        let sender = match &policy {
            Some(policy) => Box::pin(self.identify_by_policy(policy, head)).await,
            None => self.identify_headers(&head.headers).await,
        };
        // The tenant that an unidentified client names is not trusted.
        let mut sender = sender
            .inspect_err(|refusal| intake.refused(signal, &Tenant::default(), refusal.reason, 1))?;
        if let Some(policy) = policy.filter(|_| !sender.data_names_tenants) {
            let checked = intake
                .tenants()
                .check_rates(&policy, &sender.tenant, signal);
            checked.inspect_err(|refusal| {
                let items = intake.tenants().estimate_items(&sender.tenant, signal);
                intake.refused(signal, &sender.tenant, refusal.reason, items);
            })?;
        }
        sender.client = head.extensions.get().map(|ClientAddress(address)| *address);
        Ok(sender)
    }

    /// Checks the credentials of a request that carries no data, so no limit or counter applies.
    ///
    /// # Errors
    /// If the credentials are missing or invalid.
    pub async fn authenticate(&self, head: &Parts, intake: &Intake) -> Result<(), Refusal> {
        match intake.tenants().policy(intake.component()) {
            Some(policy) => self.login(&policy, head).await.map(drop),
            None => self.identify_headers(&head.headers).await.map(drop),
        }
    }

    async fn identify_by_policy(
        &self,
        policy: &TenantPolicy,
        head: &Parts,
    ) -> Result<ClientIdentity, Refusal> {
        let ClientRights { own, may_delegate } = self.login(policy, head).await?;
        let header = self.tenant_header.clone().unwrap_or(tenant::TENANT_HEADER);
        let claimed = tenant::read(&head.headers, &header)?.filter(|tenant| !tenant.is_none());
        let data_names_tenants = may_delegate && claimed.is_none() && policy.has_tenant_key();
        let tenant = match claimed {
            Some(claimed) if claimed != own && !may_delegate => {
                return Err(denied(own.as_str(), &claimed, "tenancy block"));
            }
            None if data_names_tenants => own,
            claimed => policy.resolve(&claimed.unwrap_or(own))?,
        };
        Ok(ClientIdentity {
            metadata: self
                .metadata(Identity::new(), &tenant, &head.headers)
                .with_tenant(&tenant),
            tenant,
            client: None,
            data_names_tenants,
            continues_request: false,
        })
    }

    /// Tries the policy's credentials, and then the receiver's own `auth`.
    async fn login(&self, policy: &TenantPolicy, head: &Parts) -> Result<ClientRights, Refusal> {
        let named = |name: &str, is_delegate: bool| ClientRights {
            own: Tenant::sanitize(name),
            may_delegate: is_delegate || policy.delegates.matches(name),
        };
        let verified = match &policy.credentials {
            Some(credentials) => credentials.verify(head).await,
            None => Ok(None),
        };
        match (verified, &self.auth) {
            (Ok(Some(name)), _) => return Ok(named(&name, false)),
            (Err(refusal), None) => return Err(refusal),
            (Ok(None), None) => {}
            (verified, Some(auth)) => {
                let identity = auth.authenticate(&head.headers).await;
                let identity = identity.map_err(|refusal| verified.err().unwrap_or(refusal))?;
                // If individual logins exist, a shared login must not be able to choose any tenant.
                if let Some((_, user)) = identity.iter().find(|(key, _)| key == USERNAME_KEY)
                    && (auth.users_are_tenants() || policy.credentials.is_some())
                {
                    return Ok(named(user, auth.is_delegate(user)));
                }
            }
        }
        if policy.credentials.is_some() && policy.default_tenant.is_none() {
            return Err(unauthenticated(
                "the request has no credentials that name a tenant: send a token in the \
                 Authorization header, or a client certificate from the receiver's client CA",
            ));
        }
        Ok(ClientRights {
            own: policy.default_tenant.clone(),
            may_delegate: policy.credentials.is_none(),
        })
    }

    /// Identifies the sender of a request without the `tenancy` block.
    ///
    /// # Errors
    /// If the credentials or the tenant name are invalid, or if the login may not write as that
    /// tenant.
    pub async fn identify_headers(&self, headers: &HeaderMap) -> Result<ClientIdentity, Refusal> {
        let pairs = match &self.auth {
            Some(auth) => auth.authenticate(headers).await?,
            None => Identity::new(),
        };
        let tenant = self.tenant(&pairs, headers)?;
        Ok(ClientIdentity {
            metadata: self.metadata(pairs, &tenant, headers),
            tenant,
            ..ClientIdentity::default()
        })
    }

    fn metadata(
        &self,
        mut pairs: Identity,
        tenant: &Tenant,
        headers: &HeaderMap,
    ) -> RequestMetadata {
        let has_tenant = !tenant.as_str().is_empty();
        let tenant_header = self.tenant_header.as_ref().filter(|_| has_tenant);
        if self.include_metadata {
            let others = headers
                .iter()
                .filter(|(name, _)| Some(*name) != tenant_header);
            pairs.extend(others.filter_map(|(name, value)| {
                Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
            }));
        } else if let Some(id) = headers
            .get(&REQUEST_ID_HEADER)
            .and_then(|id| id.to_str().ok())
        {
            pairs.push((REQUEST_ID.to_owned(), id.to_owned()));
        }
        // `from_context` must see the same tenant as the queues.
        if let Some(name) = tenant_header {
            pairs.push((name.as_str().to_owned(), tenant.as_str().to_owned()));
        }
        RequestMetadata::new(pairs)
    }

    /// Adds `WWW-Authenticate` to a 401 response.
    pub fn add_challenge<B>(&self, response: &mut Response<B>) {
        if response.status() == StatusCode::UNAUTHORIZED
            && let Some(auth) = &self.auth
            && let Ok(challenge) = HeaderValue::from_str(auth.challenge())
        {
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
    }

    fn tenant(&self, identity: &Identity, headers: &HeaderMap) -> Result<Tenant, Refusal> {
        let claimed = match &self.tenant_header {
            Some(name) => tenant::read(headers, name)?.unwrap_or_default(),
            None => Tenant::default(),
        };
        let auth = self.auth.as_ref().filter(|auth| auth.users_are_tenants());
        let user = identity.iter().find(|(key, _)| key == USERNAME_KEY);
        let Some((auth, (_, user))) = auth.zip(user) else {
            return Ok(claimed);
        };
        let own = Tenant::sanitize(user);
        if claimed == own || claimed.as_str().is_empty() {
            return Ok(own);
        }
        if auth.may_delegate(user, &claimed) {
            return Ok(claimed);
        }
        Err(denied(user, &claimed, "auth component"))
    }
}

/// The refusal for missing or invalid credentials.
pub fn unauthenticated(message: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal {
        kind: RefusalKind::Unauthenticated,
        reason: "unauthenticated",
        message: message.into(),
    }
}

fn denied(user: &str, claimed: &Tenant, delegates_in: &str) -> Refusal {
    let message = format!(
        "user {user:?} may not write as tenant \"{claimed}\": omit the tenant header, or add the \
         user to delegates in the gateway's {delegates_in}"
    );
    Refusal {
        kind: RefusalKind::Denied,
        reason: "tenant",
        message: message.into(),
    }
}

impl fmt::Debug for ClientIdentifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ClientIdentifier")
            .field("tenant_header", &self.tenant_header)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use engine::net::tenant::TENANT_HEADER;
    use futures::future::BoxFuture;

    use super::*;
    use crate::handler::attribute_key;

    /// Accepts the user in the header `user`. Only `edge` may delegate.
    struct MockAuth;

    impl ServerAuth for MockAuth {
        fn authenticate<'a>(
            &'a self,
            headers: &'a HeaderMap,
        ) -> BoxFuture<'a, Result<Identity, Refusal>> {
            let user = headers["user"].to_str().unwrap().to_owned();
            Box::pin(async { Ok(vec![(attribute_key("username"), user)]) })
        }

        fn challenge(&self) -> &str {
            "Mock"
        }

        fn users_are_tenants(&self) -> bool {
            true
        }

        fn may_delegate(&self, user: &str, _tenant: &Tenant) -> bool {
            user == "edge"
        }
    }

    async fn identify(
        rule: &ClientIdentifier,
        pairs: &[(&'static str, &str)],
    ) -> Result<ClientIdentity, Refusal> {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        rule.identify_headers(&pairs.collect()).await
    }

    fn anonymous(include_metadata: bool, header: Option<HeaderName>) -> ClientIdentifier {
        ClientIdentifier::new(None, include_metadata, header).unwrap()
    }

    #[tokio::test]
    async fn tenant_header_is_used_only_where_it_is_trusted() {
        let sent = [("x-scope-orgid", "a"), ("x-tenant", "b")];
        let untrusted = identify(&anonymous(false, None), &sent).await;
        assert_eq!(untrusted, Ok(ClientIdentity::default()));
        let sender = identify(&anonymous(true, None), &sent).await.unwrap();
        assert_eq!(sender.tenant.as_str(), "a");
        assert!(sender.metadata.values("X-Tenant").eq(["b"]));
        let custom = anonymous(false, Some(HeaderName::from_static("x-tenant")));
        let sender = identify(&custom, &sent).await.unwrap();
        assert_eq!(sender.tenant.as_str(), "b");
        assert!(sender.metadata.iter().eq([("x-tenant", "b")]));
    }

    #[tokio::test]
    async fn invalid_tenant_names_are_refused() {
        let rule = anonymous(false, Some(TENANT_HEADER));
        for value in ["a|b", "..", "a/b", &"x".repeat(151)] {
            let refusal = identify(&rule, &[("x-scope-orgid", value)])
                .await
                .unwrap_err();
            assert_eq!((refusal.reason, refusal.is_retryable()), ("tenant", false));
        }
        let twice = [("x-scope-orgid", "a"), ("x-scope-orgid", "b")];
        assert!(identify(&rule, &twice).await.is_err());
        assert_eq!(identify(&rule, &[]).await, Ok(ClientIdentity::default()));
    }

    #[tokio::test]
    async fn login_outranks_the_header_unless_it_may_delegate() {
        let auth = AuthHandler::auth(&"mock".into(), None, Some(Arc::new(MockAuth)));
        let rule = ClientIdentifier::new(Some(&auth), true, None).unwrap();
        for (user, header, expected) in [
            ("a", "", Ok("a")),
            ("a", "a", Ok("a")),
            ("a", "b", Err(RefusalKind::Denied)),
            ("edge", "b", Ok("b")),
            ("edge", "", Ok("edge")),
        ] {
            let sender = identify(&rule, &[("user", user), ("x-scope-orgid", header)]).await;
            let tenant = sender.as_ref().map(|sender| sender.tenant.as_str());
            assert_eq!(
                tenant.map_err(|refusal| refusal.kind),
                expected,
                "{user} {header}"
            );
            if let Ok(sender) = sender {
                assert!(sender.metadata.values("x-scope-orgid").eq(expected));
            }
        }
        let ignores_header = ClientIdentifier::new(Some(&auth), false, None).unwrap();
        let sent = [("user", "edge"), ("x-scope-orgid", "b")];
        let sender = identify(&ignores_header, &sent).await.unwrap();
        assert_eq!(sender.tenant.as_str(), "edge");
    }
}

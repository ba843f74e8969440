//! Authenticates a request and derives its tenant. Every receiver that serves HTTP or gRPC uses
//! this module.
//!
//! A login permits a set of tenants, and the tenant header selects one of them. The login is the
//! first of a client certificate, a JWT or API token, and the user of the receiver's `auth`. Without
//! a login that names tenants, the header alone decides, if the receiver trusts it.
//!
//! A header that names a tenant for which the login may not write is refused, not ignored, so that
//! data never ends up under a tenant that the client did not intend.

mod login;

use std::{borrow::Cow, fmt, net::IpAddr, sync::Arc};

use engine::{
    batch::{Refusal, RefusalKind, RequestMetadata, Signal, Tenant, TenantSource, USERNAME_KEY},
    ingest::Intake,
    net::{
        activity::ClientAddress,
        forwarding::{REQUEST_ID, REQUEST_ID_HEADER},
        tenant,
        verified_client::VerifiedClient,
    },
    tenancy::{Principal, TenantPolicy},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header::WWW_AUTHENTICATE,
    request::Parts,
};
use tokio::time::Instant;

use self::login::{VerifiedLogin, user_name, verify_login};
use crate::{
    handler::{AuthHandler, HandlerError, Identity, ServerAuth, UserBinding},
    rate_limited_log::RateLimitedLog,
};

/// The `WWW-Authenticate` value of a receiver without `auth`.
const TOKEN_CHALLENGE: &str = "Bearer realm=\"corten\"";

/// How one server identifies its clients.
pub struct ClientIdentifier {
    auth: Option<Arc<dyn ServerAuth>>,
    include_metadata: bool,
    /// The header in which clients may name a tenant.
    tenant_header: Option<HeaderName>,
    /// Whether the receiver reads `tenant_header` for its own sake, not through `include_metadata`.
    has_explicit_header: bool,
    warnings: RateLimitedLog,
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
            has_explicit_header: tenant_header.is_some(),
            tenant_header: tenant_header.or(default_header),
            warnings: RateLimitedLog::default(),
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
            None => {
                self.identify_by_receiver(&head.headers, intake.tenants().has_policy())
                    .await
            }
        };
        if let Err(refusal) = &sender {
            self.log_refusal(intake.component(), head, refusal);
        }

        // The tenant that an unidentified client names is not trusted.
        let mut sender =
            sender.inspect_err(|refusal| intake.refuse(signal, &Tenant::default(), refusal, 1))?;
        if let Some(policy) = policy.filter(|_| !sender.data_names_tenants) {
            let checked = intake
                .tenants()
                .check_rates(&policy, &sender.tenant, signal);
            checked.inspect_err(|refusal| {
                let items = intake.tenants().estimate_items(&sender.tenant, signal);
                intake.refuse(signal, &sender.tenant, refusal, items);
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

    /// Requires a login, and returns the tenants that it names. No header selects a tenant, and a
    /// delegate has only its own. A shared token names none.
    ///
    /// # Errors
    /// If the request has no valid credentials, even where the policy has a default tenant.
    pub async fn require_login(
        &self,
        component: &str,
        policy: Option<&TenantPolicy>,
        head: &Parts,
    ) -> Result<Vec<String>, Refusal> {
        let verifier = policy.and_then(|policy| policy.credentials.as_deref());
        let login = verify_login(self.auth.as_deref(), verifier, head).await;
        let tenants = login.and_then(|login| {
            if let Some(principal) = login.principal {
                return Ok(principal.tenants.iter().map(Tenant::to_string).collect());
            }
            if let Some(user) = user_name(&login.identity) {
                return Ok(vec![user.to_owned()]);
            }
            // A `tenancy` block that has logins decides by itself what a certificate permits.
            let certificate = head.extensions.get::<Arc<VerifiedClient>>();
            match certificate.filter(|_| verifier.is_none()) {
                Some(client) => Ok(Vec::from_iter(client.common_name.first().cloned())),
                None if self.auth.is_some() => Ok(Vec::new()),
                None => Err(unauthenticated(
                    "a login is required: send a password, a token or a client certificate",
                )),
            }
        });
        tenants.inspect_err(|refusal| self.log_refusal(component, head, refusal))
    }

    fn log_refusal(&self, component: &str, head: &Parts, refusal: &Refusal) {
        if let Some(times) = self.warnings.count(refusal.reason, Instant::now()) {
            let client = head
                .extensions
                .get()
                .map(|ClientAddress(address)| address.to_string());
            tracing::warn!(component, client, times, "refused a client: {refusal}");
        }
    }

    fn user_binding(&self) -> UserBinding {
        self.auth
            .as_ref()
            .map_or(UserBinding::AccessOnly, |auth| auth.user_binding())
    }

    async fn identify_by_policy(
        &self,
        policy: &TenantPolicy,
        head: &Parts,
    ) -> Result<ClientIdentity, Refusal> {
        let VerifiedLogin {
            principal,
            mut identity,
        } = self.login(policy, head).await?;
        let default_header = (!policy.ignores_default_header).then_some(tenant::TENANT_HEADER);
        let requested = match self.tenant_header.clone().or(default_header) {
            Some(name) => tenant::read(&head.headers, &name)?.filter(|tenant| !tenant.is_none()),
            None => None,
        };
        let may_name_any = principal
            .as_ref()
            .map_or(policy.credentials.is_none(), |principal| {
                principal.is_delegate
            });
        let data_names_tenants = may_name_any && requested.is_none() && policy.has_tenant_key();

        let tenant = match (&principal, requested) {
            (Some(principal), _) if data_names_tenants => {
                principal.default_tenant.clone().unwrap_or_default()
            }
            (Some(principal), requested) => principal.select_tenant(requested)?,
            (None, Some(tenant)) if may_name_any || tenant == policy.default_tenant => tenant,
            (None, Some(tenant)) => return Err(login_required(&tenant)),
            (None, None) => policy.default_tenant.clone(),
        };
        let tenant = if data_names_tenants {
            tenant
        } else {
            policy.resolve(&tenant)?
        };

        if principal.is_some() {
            identity = vec![TenantSource::Login.to_pair()];
        }
        if user_name(&identity).is_none() && !tenant.is_none() {
            identity.push((USERNAME_KEY.to_owned(), tenant.to_string()));
        }

        let mut metadata = self.metadata(identity, &tenant, &head.headers);
        if tenant.is_none() {
            // With a custom tenant header, the standard one must not bypass the policy.
            metadata = metadata.filter(|name, _| tenant::TENANT_HEADER != name);
        }
        Ok(ClientIdentity {
            tenant,
            metadata,
            data_names_tenants,
            ..ClientIdentity::default()
        })
    }

    /// Checks the policy's credentials and the receiver's own `auth`.
    async fn login(&self, policy: &TenantPolicy, head: &Parts) -> Result<VerifiedLogin, Refusal> {
        let mut login =
            verify_login(self.auth.as_deref(), policy.credentials.as_deref(), head).await?;

        // If individual logins exist, a shared login must not be able to choose any tenant.
        let users_are_tenants = policy.credentials.is_some()
            || matches!(
                self.user_binding(),
                UserBinding::Tenant | UserBinding::Implicit
            );
        if login.principal.is_none()
            && users_are_tenants
            && let Some((auth, user)) = self.auth.as_ref().zip(user_name(&login.identity))
        {
            let is_delegate = auth.is_delegate(user) || policy.delegates.matches(user);
            login.principal = Some(Arc::new(user_principal(user, is_delegate)));
        }

        if login.principal.is_none()
            && policy.credentials.is_some()
            && policy.default_tenant.is_none()
        {
            return Err(unauthenticated(
                "the request has no credentials that name a tenant: send a token in the \
                 Authorization header, or a client certificate from the receiver's client CA",
            ));
        }
        Ok(login)
    }

    /// Identifies the sender of a request without the `tenancy` block.
    ///
    /// # Errors
    /// If the credentials or the tenant name are invalid, or if the login may not write as that
    /// tenant.
    pub async fn identify_headers(&self, headers: &HeaderMap) -> Result<ClientIdentity, Refusal> {
        self.identify_by_receiver(headers, false).await
    }

    /// `has_policy` is true for a receiver that the `tenancy` block excludes.
    async fn identify_by_receiver(
        &self,
        headers: &HeaderMap,
        has_policy: bool,
    ) -> Result<ClientIdentity, Refusal> {
        let mut identity = match &self.auth {
            Some(auth) => auth.authenticate(headers).await?,
            None => Identity::new(),
        };
        let requested = match &self.tenant_header {
            Some(name) => tenant::read(headers, name)?.filter(|tenant| !tenant.is_none()),
            None => None,
        };

        let tenant = match (user_name(&identity), self.user_binding()) {
            (Some(user), UserBinding::Implicit) if !has_policy => {
                self.select_implicit_tenant(user, requested)
            }
            (Some(user), UserBinding::Implicit | UserBinding::Tenant) => {
                let tenant = self.select_user_tenant(user, requested)?;
                identity.push(TenantSource::Login.to_pair());
                tenant
            }
            _ => requested.unwrap_or_default(),
        };

        Ok(ClientIdentity {
            metadata: self.metadata(identity, &tenant, headers),
            tenant,
            ..ClientIdentity::default()
        })
    }

    fn select_user_tenant(&self, user: &str, requested: Option<Tenant>) -> Result<Tenant, Refusal> {
        let own = Tenant::sanitize(user);
        let Some(other) = requested.filter(|tenant| *tenant != own) else {
            return Ok(own);
        };

        let is_delegate = self
            .auth
            .as_ref()
            .is_some_and(|auth| auth.may_delegate(user, &other));
        user_principal(user, is_delegate).select_tenant(Some(other))
    }

    /// As in Alloy, neither the user nor its metadata reaches a backend unless an exporter is
    /// configured to forward it. Each sender still gets its own queues.
    fn select_implicit_tenant(&self, user: &str, requested: Option<Tenant>) -> Tenant {
        match requested {
            Some(tenant) if self.has_explicit_header => tenant,
            Some(requested) => match self.select_user_tenant(user, Some(requested.clone())) {
                Ok(tenant) => tenant.to_local(),
                Err(_) => Tenant::sanitize(user).to_local_requesting(&requested),
            },
            None => Tenant::sanitize(user).to_local(),
        }
    }

    fn metadata(
        &self,
        mut pairs: Identity,
        tenant: &Tenant,
        headers: &HeaderMap,
    ) -> RequestMetadata {
        let has_tenant = tenant.header_value().is_some();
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
        let challenge = self
            .auth
            .as_ref()
            .map_or(TOKEN_CHALLENGE, |auth| auth.challenge());
        if response.status() == StatusCode::UNAUTHORIZED
            && let Ok(challenge) = HeaderValue::from_str(challenge)
        {
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
    }
}

fn user_principal(user: &str, is_delegate: bool) -> Principal {
    let tenant = Tenant::sanitize(user);
    Principal {
        source: "auth component".into(),
        name: user.to_owned(),
        tenants: vec![tenant.clone()],
        default_tenant: Some(tenant),
        is_delegate,
    }
}

/// The refusal for missing or invalid credentials.
pub fn unauthenticated(message: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal {
        kind: RefusalKind::Unauthenticated,
        reason: "unauthenticated",
        cause: None,
        message: message.into(),
    }
}

fn login_required(tenant: &Tenant) -> Refusal {
    let message = format!(
        "a client without a login may not write as tenant \"{tenant}\": log in, or omit the tenant \
         header"
    );
    Refusal {
        kind: RefusalKind::Denied,
        reason: "tenant",
        cause: None,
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

        fn user_binding(&self) -> UserBinding {
            UserBinding::Tenant
        }

        fn may_delegate(&self, user: &str, _tenant: &Tenant) -> bool {
            user == "edge"
        }
    }

    async fn identify_client(
        rule: &ClientIdentifier,
        pairs: &[(&'static str, &str)],
    ) -> Result<ClientIdentity, Refusal> {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        rule.identify_headers(&pairs.collect()).await
    }

    fn anonymous_identifier(
        include_metadata: bool,
        header: Option<HeaderName>,
    ) -> ClientIdentifier {
        ClientIdentifier::new(None, include_metadata, header).unwrap()
    }

    #[tokio::test]
    async fn tenant_header_is_used_only_where_it_is_trusted() {
        let sent = [("x-scope-orgid", "a"), ("x-tenant", "b")];
        let untrusted = identify_client(&anonymous_identifier(false, None), &sent).await;
        assert_eq!(untrusted, Ok(ClientIdentity::default()));
        let sender = identify_client(&anonymous_identifier(true, None), &sent)
            .await
            .unwrap();
        assert_eq!(sender.tenant.as_str(), "a");
        assert!(sender.metadata.values("X-Tenant").eq(["b"]));
        let custom = anonymous_identifier(false, Some(HeaderName::from_static("x-tenant")));
        let sender = identify_client(&custom, &sent).await.unwrap();
        assert_eq!(sender.tenant.as_str(), "b");
        assert!(sender.metadata.iter().eq([("x-tenant", "b")]));
    }

    #[tokio::test]
    async fn invalid_tenant_names_are_refused() {
        let rule = anonymous_identifier(false, Some(TENANT_HEADER));
        for value in ["a|b", "..", "a/b", &"x".repeat(151)] {
            let refusal = identify_client(&rule, &[("x-scope-orgid", value)])
                .await
                .unwrap_err();
            assert_eq!((refusal.reason, refusal.is_retryable()), ("tenant", false));
        }
        let twice = [("x-scope-orgid", "a"), ("x-scope-orgid", "b")];
        assert!(identify_client(&rule, &twice).await.is_err());
        assert_eq!(
            identify_client(&rule, &[]).await,
            Ok(ClientIdentity::default())
        );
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
            let sender = identify_client(&rule, &[("user", user), ("x-scope-orgid", header)]).await;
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
        let sender = identify_client(&ignores_header, &sent).await.unwrap();
        assert_eq!(sender.tenant.as_str(), "edge");
    }
}

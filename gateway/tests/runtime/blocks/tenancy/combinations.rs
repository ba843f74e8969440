//! Properties of identification that hold for every combination of settings and credentials.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use engine::{
    batch::{MemoryBudget, Refusal, Signal},
    graph::{Component, ComponentContext},
    ingest::Intake,
    net::verified_client::VerifiedClient,
    services::Services,
    telemetry::LogHandle,
};
use http::{Request, request::Parts};
use otelcol_extensions::auth::{basic, bearer};
use sha2::{Digest, Sha256};
use support::{
    handler::AuthHandler,
    identity::{ClientIdentifier, ClientIdentity},
    testing::decode,
};

const LIMITS: &str = "limits { bytes_per_second = \"10MiB\" }";
const SINGLE_USER: &str = "username = \"bob\"\npassword = \"pw\"";
const USERS: &str = "htpasswd { inline = \"bob:pw\" }";

fn new_context() -> ComponentContext {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    ComponentContext::alone("receiver", services)
}

fn build<C: Component>(text: &str, ctx: &ComponentContext) -> C {
    C::build(decode(text).unwrap(), ctx.clone()).unwrap()
}

fn basic_header(password: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("bob:{password}"))
    )
}

fn subsets<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
    let select = |mask: usize| {
        let indexes = (0..items.len()).filter(|index| mask & (1 << index) != 0);
        indexes.map(|index| items[index].clone()).collect()
    };
    (0..1 << items.len()).map(select).collect()
}

fn all_policies() -> Vec<String> {
    let token = format!(
        "from.token {{ tokens = {{\"{:x}\" = \"a\"}} }}",
        Sha256::digest("token")
    );
    let settings = [
        &*token,
        "from.certificate { }",
        "default_tenant = \"rest\"",
        "delegates = [\"*\"]",
        "from.data { label = \"team\" }",
        "excluded_receivers = [\"*\"]",
    ];
    subsets(&settings)
        .iter()
        .map(|lines| lines.join("\n"))
        .collect()
}

fn all_requests() -> Vec<Parts> {
    let certificate = Arc::new(VerifiedClient {
        common_name: vec!["edge".to_owned()],
        ..VerifiedClient::default()
    });
    let logins = [
        None,
        Some(basic_header("pw")),
        Some(basic_header("wrong")),
        Some(basic_header("token")),
    ];

    let mut requests = Vec::new();
    for headers in subsets(&[
        ("x-scope-orgid", "other"),
        ("dd-api-key", "token"),
        ("x-key", "Bearer key"),
    ]) {
        for login in &logins {
            let mut request = Request::builder();
            for (name, value) in headers
                .iter()
                .copied()
                .chain(login.as_deref().map(|login| ("authorization", login)))
            {
                request = request.header(name, value);
            }

            let (mut head, ()) = request.body(()).unwrap().into_parts();
            requests.push(head.clone());
            head.extensions.insert(certificate.clone());
            requests.push(head);
        }
    }
    requests
}

/// Identifies each of [`all_requests`], with and without `include_metadata`.
async fn identify_all(
    ctx: &ComponentContext,
    policy: Option<&str>,
    auth: &AuthHandler,
) -> Vec<Result<ClientIdentity, Refusal>> {
    // Every new identifier would log its first refusal.
    let _quiet = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::default());

    let tenancy = policy.map(|text| build::<config::tenancy::Component>(text, ctx));
    tenancy.iter().for_each(Component::install);
    let intake = Intake::new(ctx);

    let mut results = Vec::new();
    for include_metadata in [false, true] {
        let identifier = ClientIdentifier::new(Some(auth), include_metadata, None).unwrap();
        for head in all_requests() {
            results.push(identifier.identify(&head, &intake, Signal::Logs).await);
        }
    }
    results
}

#[tokio::test]
async fn no_setting_bypasses_auth_and_limits_change_no_identity() {
    let ctx = new_context();
    let requests = all_requests();
    let key = build::<bearer::Component>("token = \"key\"\nheader = \"x-key\"", &ctx);
    let mut handlers = vec![(key.exports().handler, "x-key", "Bearer key".to_owned())];
    for text in [
        SINGLE_USER,
        USERS,
        &format!("{USERS}\ndelegates = []"),
        &format!("{USERS}\nusers_are_tenants = false"),
    ] {
        let handler = build::<basic::Component>(text, &ctx).exports().handler;
        handlers.push((handler, "authorization", basic_header("pw")));
    }

    for policy in all_policies() {
        for (auth, header, valid) in &handlers {
            let results = identify_all(&ctx, Some(&policy), auth).await;
            let limited = identify_all(&ctx, Some(&format!("{policy}\n{LIMITS}")), auth).await;
            assert_eq!(results, limited, "{policy}");
            assert!(results.iter().any(Result::is_ok), "{policy}");

            for (head, result) in requests.iter().cycle().zip(results) {
                let passes = head.headers.get(*header).is_some_and(|sent| {
                    sent == valid
                        || (policy.contains("from.token") && *sent == basic_header("token"))
                });
                assert!(passes || result.is_err(), "{policy}\n{head:?}");
            }
        }
    }
}

#[tokio::test]
async fn block_that_trusts_no_further_header_keeps_the_identity_of_a_single_user() {
    let ctx = new_context();
    let auth = build::<basic::Component>(SINGLE_USER, &ctx)
        .exports()
        .handler;
    let policy = format!("trust_tenant_header = false\n{LIMITS}");

    assert_eq!(
        identify_all(&ctx, None, &auth).await,
        identify_all(&ctx, Some(&policy), &auth).await
    );
}

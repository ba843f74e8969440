//! Authentication and tenant identification.

use corten::batch::Batch;
use protos::Signal;
use tonic::Code;

use crate::receiver::{
    bodies::request,
    clients::{call, code, post},
    gateway::{Gateway, GatewaySetup},
};

const BASIC: &str = "otelcol.auth.basic \"{name}\" {\nhtpasswd { inline = \"bob:sesame\" }\n}";
const BEARER: &str = "otelcol.auth.bearer \"{name}\" { token = \"sesame\" }";

#[tokio::test]
async fn requires_valid_credentials() {
    for (name, kind, components, good, challenge) in [
        (
            "basic",
            "basic",
            BASIC,
            "Basic Ym9iOnNlc2FtZQ==",
            "Basic realm=\"corten\", charset=\"UTF-8\"",
        ),
        ("bearer", "bearer", BEARER, "Bearer sesame", "Bearer"),
    ] {
        let auth = format!("auth = otelcol.auth.{kind}.{name}.handler");
        let grpc = &*auth;
        let http = &*auth;
        let gateway = Gateway::start(
            name,
            GatewaySetup {
                grpc,
                http,
                components,
                ..GatewaySetup::default()
            },
        )
        .await;

        let body = request(Signal::Logs, 1);
        for (authorization, known) in [(good, true), ("Bearer no", false), ("", false)] {
            let headers = [("authorization", authorization)];
            let response = post(gateway.http, "/v1/logs", &headers, body.clone()).await;
            assert_eq!(
                response.status,
                if known { 200 } else { 401 },
                "{authorization}"
            );
            assert_eq!(
                response.header("www-authenticate"),
                (!known).then_some(challenge)
            );
            let result = call(gateway.grpc, Signal::Logs, &headers, false, body.clone()).await;
            let expected = if known {
                Code::Ok
            } else {
                Code::Unauthenticated
            };
            assert_eq!(code(&result), expected, "{authorization}");
        }

        let arrived = gateway.arrived();
        assert_eq!(arrived.len(), 2);
        let users = metadata(&arrived[0], ":auth.username");
        assert_eq!(users, if kind == "basic" { vec!["bob"] } else { vec![] });
    }
}

fn metadata(batch: &Batch, name: &'static str) -> Vec<String> {
    batch
        .context
        .metadata
        .values(name)
        .map(str::to_owned)
        .collect()
}

#[tokio::test]
async fn tenant_header_is_used_only_where_configured() {
    let headers = [
        ("x-scope-orgid", "team-a"),
        ("x-tenant", "team-b"),
        ("x-other", "o"),
    ];
    let trusting = "include_metadata = true";
    let own = "tenant { header = \"X-Tenant\" }";
    for (include, receiver, tenant, other) in [
        ("", "", "", 0),
        (trusting, "", "team-a", 1),
        ("", own, "team-b", 0),
        (trusting, own, "team-b", 1),
    ] {
        let setup = GatewaySetup {
            grpc: include,
            http: include,
            receiver,
            ..GatewaySetup::default()
        };
        let gateway = Gateway::start("tenants", setup).await;

        let body = request(Signal::Logs, 1);
        assert_eq!(
            post(gateway.http, "/v1/logs", &headers, body.clone())
                .await
                .status,
            200
        );
        assert_eq!(
            code(&call(gateway.grpc, Signal::Logs, &headers, false, body).await),
            Code::Ok
        );

        let arrived = gateway.arrived();
        assert_eq!(arrived.len(), 2);
        for batch in arrived {
            assert_eq!(batch.context.tenant.as_str(), tenant);
            assert_eq!(metadata(&batch, "x-other").len(), other);
        }
        gateway.stop().await;
    }
}

#[tokio::test]
async fn an_invalid_tenant_is_refused() {
    let receiver = "tenant { }";
    let gateway = Gateway::start(
        "tenant_names",
        GatewaySetup {
            receiver,
            ..GatewaySetup::default()
        },
    )
    .await;
    for name in ["a/../b", "..", "a|b"] {
        let headers = [("x-scope-orgid", name)];
        let response = post(gateway.http, "/v1/logs", &headers, request(Signal::Logs, 1)).await;
        assert_eq!(response.status, 400);
        let result = call(
            gateway.grpc,
            Signal::Logs,
            &headers,
            false,
            request(Signal::Logs, 1),
        )
        .await;
        assert_eq!(code(&result), Code::InvalidArgument);
    }
    assert!(gateway.arrived().is_empty());
}

#[tokio::test]
async fn login_determines_the_tenant() {
    let bob = "Basic Ym9iOnNlc2FtZQ==";
    let edge = "Basic ZWRnZTpzZXNhbWU=";
    let listed = "delegates = [\"edge\"]";
    let auth = "auth = otelcol.auth.basic.logins.handler\ninclude_metadata = true";
    for (arguments, login, header, expected) in [
        ("", bob, "", Some("(local)bob")),
        ("", bob, "edge", Some("(local)bob(as)edge")),
        ("", bob, "team", Some("(local)team")),
        ("users_are_tenants = true", bob, "", Some("bob")),
        ("users_are_tenants = true", bob, "edge", None),
        ("users_are_tenants = true", bob, "team", Some("team")),
        (listed, bob, "team", None),
        (listed, edge, "bob", Some("bob")),
        ("users_are_tenants = false", bob, "", Some("")),
        ("users_are_tenants = false", bob, "edge", Some("edge")),
    ] {
        let components = format!(
            "otelcol.auth.basic \"logins\" {{\n{arguments}\n\
             htpasswd {{ inline = \"bob:sesame\\nedge:sesame\" }}\n}}"
        );
        let setup = GatewaySetup {
            grpc: auth,
            http: auth,
            components: &components,
            ..GatewaySetup::default()
        };
        let gateway = Gateway::start("logins", setup).await;

        let headers = [("authorization", login), ("x-scope-orgid", header)];
        let body = request(Signal::Logs, 1);
        let status = post(gateway.http, "/v1/logs", &headers, body.clone())
            .await
            .status;
        let result = call(gateway.grpc, Signal::Logs, &headers, false, body).await;

        let outcome = expected.map_or((403, Code::PermissionDenied), |_| (200, Code::Ok));
        assert_eq!(
            (status.as_u16(), code(&result)),
            outcome,
            "{arguments} {header}"
        );
        let arrived = gateway.arrived();
        let tenants = arrived.iter().map(|batch| batch.context.tenant.as_str());
        assert!(
            tenants.eq([expected; 2].into_iter().flatten()),
            "{arguments} {header}"
        );
        gateway.stop().await;
    }
}

#[tokio::test]
async fn single_shared_login_is_not_a_tenant() {
    let setup = GatewaySetup {
        http: "auth = otelcol.auth.basic.shared.handler\ninclude_metadata = true",
        components: "otelcol.auth.basic \"shared\" {\nusername = \"bob\"\npassword = \"sesame\"\n}",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("shared_login", setup).await;
    let headers = [("authorization", "Basic Ym9iOnNlc2FtZQ==")];
    let response = post(gateway.http, "/v1/logs", &headers, request(Signal::Logs, 1)).await;
    assert_eq!(response.status, 200);
    assert_eq!(gateway.arrived()[0].context.tenant.as_str(), "");
    gateway.stop().await;
}

#[tokio::test]
async fn htpasswd_entry_without_a_password_admits_no_client() {
    let setup = GatewaySetup {
        http: "auth = otelcol.auth.basic.users.handler",
        components: "otelcol.auth.basic \"users\" {\nhtpasswd { inline = \"ed:\\nbob:sesame\" }\n}",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("empty_password", setup).await;

    for (login, status) in [("Basic ZWQ6", 401), ("Basic Ym9iOnNlc2FtZQ==", 200)] {
        let headers = [("authorization", login)];
        let response = post(gateway.http, "/v1/logs", &headers, request(Signal::Logs, 1)).await;
        assert_eq!(response.status, status);
    }
    gateway.stop().await;
}

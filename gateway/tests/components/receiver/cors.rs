//! The `cors` block.

use http::Method;

use crate::receiver::{
    clients::{post, send},
    gateway::{Gateway, GatewaySetup},
};

async fn start(name: &'static str, arguments: &str) -> Gateway {
    let http = &format!("cors {{\n{arguments}\n}}");
    Gateway::start(
        name,
        GatewaySetup {
            http,
            ..GatewaySetup::default()
        },
    )
    .await
}

#[tokio::test]
async fn preflight_lists_allowed_methods_and_headers() {
    let always = "accept,accept-language,content-type,content-language";
    for (configured, expected) in [
        ("", format!("x-requested-with,{always}")),
        ("\"X-Key\"", format!("x-key,{always}")),
        ("\"*\"", "x-other".to_owned()),
    ] {
        let arguments =
            format!("allowed_origins = [\"*\"]\nallowed_headers = [{configured}]\nmax_age = 600");
        let gateway = start("cors_preflight", &arguments).await;

        let headers = [
            ("origin", "https://a.example"),
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", "x-other"),
        ];
        let response = send(gateway.http, Method::OPTIONS, "/v1/logs", &headers, "").await;
        assert_eq!(response.status, 204);
        for (name, value) in [
            ("allow-origin", "https://a.example"),
            ("allow-methods", "GET,POST,HEAD"),
            ("allow-headers", &*expected),
            ("max-age", "600"),
        ] {
            assert_eq!(
                response.header(&format!("access-control-{name}")),
                Some(value)
            );
        }

        let ordinary = send(gateway.http, Method::OPTIONS, "/v1/logs", &[], "").await;
        assert_eq!(ordinary.status, 405);
    }
}

#[tokio::test]
async fn refusals_are_readable_only_by_allowed_origins() {
    let arguments = r#"allowed_origins = ["https://a.test", "https://*.example"]
        exposed_headers = ["*"]"#;
    let gateway = start("cors_refusals", arguments).await;
    for (origin, is_allowed) in [
        ("https://A.test", true),
        ("https://b.example", true),
        ("https://b.test", false),
        ("https://b.example.test", false),
    ] {
        let response = post(gateway.http, "/v1/logs", &[("origin", origin)], "invalid").await;
        assert_eq!(response.status, 400);
        let header = |name| response.header(&format!("access-control-{name}"));
        assert_eq!(header("allow-origin"), is_allowed.then_some(origin));
        assert_eq!(header("allow-credentials"), is_allowed.then_some("true"));
        assert_eq!(header("expose-headers"), Some("*"));
        assert_eq!(response.header("vary"), Some("origin"));
    }
}

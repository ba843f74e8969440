//! Tests for all credential types, against a mock token server.

use axum::{Router, extract::Request, routing::any};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http_body_util::BodyExt;
use support::testing::decode;

use super::*;

/// A key that is only used in these tests.
const KEY: &str = "-----BEGIN PRIVATE KEY-----\n\
MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQCMgZAACYhvJzAA\n\
UMLuOAKRrG03GdFWU9VYjOFU2Kh1mankdZ4dwXKxwKFpJNL/NaiI5SkLA/WwddAN\n\
+ZV2cfeTWkDVX9E2xJ+WNMCuKW4jf75AcyRAq/PheQggmGUAscrFrXVC5o9m98Q5\n\
xoUb3q5wkSyK5IvtPEm5zruODDmhh3pvquyOK4mVzTyLOdXDYwTI5TcyEkw6D+H+\n\
ZkjY4mmWPYaFtoEfo0bCiXGMR24cEXKC7i6hN/qPt2xt26eI9CA/Kqkdp1cuEFDD\n\
yr88BOh9dCjopOWcl3/NJ1c3KMySto23YizSG7hI1K5apTYGYpwJpheyUNhkDmVD\n\
ZB0WDbd5AgMBAAECggEAEO/dR+PeSmfS5XbWyJh/1seOMsIt9dYNNatlzjB/vg1T\n\
6XI0KSoUhVDPJDmIJbN2KWpWVDmZ+Dd7aPPZDHoYee67Of1e3tc81YJuZ5Ae8rCH\n\
YoV+rT0NHPTWAffc1QSZiNKr+/CHAMaFJOHFUeK57F/TmrqKE4Lc8ET3XtwiZlIc\n\
ueTxa8OKVLWp1lyPna5j+IGDS7ChH/azFJ4hLEce/M5/VvVBecRfgNsTD7Rc0RLh\n\
V479jRoDdNfF3TF4hFq7QeuWQ3qTw0JKB3bnNOptotwQqcEoWxrDayzczU3nnT0x\n\
wKg7d9B5/V5r6C0r88LFKM22+qTUFCKT7cr1wb/F8QKBgQDAE1RWk9OL67hBBAed\n\
ox8F97ypmgc7BPivLcdmBDvXaO2oHz4zxqqxPniuAXARa6b9zR5/bhSAxrz3oXqk\n\
o+o6aQ7LSloiTLF8eWQ1O2m5/0GmCsweXHUQ75VVbQ9zN1DMwvL99aRqUfgcRxIO\n\
e+bw9NElNs0zAOhbzFkgnlWrSwKBgQC7RJBJ/14lD5Mmbn2YGhvCcyK6A8KVRW2v\n\
qU52pjyx77G6MGYkKPOeB+90QRsi9ilO6WOsu+bsy5iBVxgb+1uSNc5Y/rJ27VvO\n\
ZqCm6d6hjdOD2DbQce/t1J4P+jrkFBSDtszk+eRBuF8Ojq3aIJ/uoJlUNFvk3rhg\n\
TG8RUEPJywKBgBS+ga9QC9rivGWZL9FgmqskVGXk0r8XDFyvDwf/kQ70sCYmKauh\n\
2zGFU7dHRHk9LS3gB1kv5Fr8G9CKyhoZ8eQZEJX4E7/8lHajDaWKIyMJZGewZtco\n\
mSQZHAG7451H7hwPOfsfmoA5FhjHvDWAQDLp3eStBIBrqqyvZzjUoN/9AoGBAKHd\n\
frZnQ7HXB4L1iBubnZjyufZ834j0zP1D421M/TN0EnPz96WTvBdBlqkuyUzr5wKt\n\
WxloBQ9yX6yUYmN1XU5Asc5cwFdpjKwYKw57IZMUqtnQXnjHsvIokEMRMCwKazz6\n\
GZploPVpbsh/bSgYgQTazg1pgHCQTl/2UR5u+VkHAoGARdG0p69OKLr27yAT0vik\n\
aPMGQMgqs5w8Ui0dwSbRtV5PYRRAhnUy3mlrdvPUf7x6uZK8yvM3ACWmsBFKY7Ix\n\
D2gNGU07GgOfjoTWxd4rAAn+BipkDpkXOzSb1RON3TC1O/wLF9Z+xOpAm02Pr9+G\n\
+kFzlTY2Jzv6q/RMifnXTUg=\n\
-----END PRIVATE KEY-----\n";

/// Issues a token that encodes the request, so that tests can check it.
async fn mock_response(request: Request) -> String {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let body = String::from_utf8(body.to_vec()).unwrap();
    let field = |name: &str| {
        let mut fields = body.split('&').filter_map(|field| field.split_once('='));
        fields
            .find(|(found, _)| *found == name)
            .map_or("", |(_, value)| value)
            .to_owned()
    };

    let claims = URL_SAFE_NO_PAD.encode("{\"exp\": 4000000000}");
    let token = match head.uri.path() {
        "/token" if !field("assertion").is_empty() => {
            let assertion = field("assertion")
                .replace("%2E", ".")
                .replace("%2D", "-")
                .replace("%5F", "_");
            let payload = assertion.split('.').nth(1).unwrap();
            let payload: serde_json::Value =
                serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap();
            if payload["target_audience"] == "me" {
                return format!("{{\"id_token\": \"id.{claims}.signature\"}}");
            }
            format!("account-{}", payload["scope"].as_str().unwrap())
        }
        "/token" => format!("user-{}", field("refresh_token")),
        "/exchange" => format!("other-{}", field("subject_token")),
        "/impersonate" => {
            let by = head.headers["authorization"].to_str().unwrap();
            let by = by.trim_start_matches("Bearer ");
            return format!(
                "{{\"accessToken\": \"mine-by-{by}\", \"expireTime\": \"2100-01-01T00:00:00Z\"}}"
            );
        }
        path if head.headers["metadata-flavor"] == "Google" => match path {
            "/computeMetadata/v1/project/project-id" => return "machine-project".to_owned(),
            "/computeMetadata/v1/instance/service-accounts/default/identity" => {
                return format!("machine.{claims}.signature");
            }
            _ => "machine".to_owned(),
        },
        path => panic!("{path}"),
    };

    format!("{{\"access_token\": \"{token}\", \"expires_in\": 3600}}")
}

#[tokio::test]
async fn all_credential_types_yield_tokens() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = format!("http://{address}");
    let router = Router::new().fallback(any(mock_response));
    let serving = tokio::spawn(async move { axum::serve(listener, router).await });
    let directory = tempfile::tempdir().unwrap();
    let subject = directory.path().join("subject");
    std::fs::write(&subject, "{\"t\": \"jwt\"}").unwrap();

    let account = serde_json::json!({
        "type": "service_account", "project_id": "p", "private_key_id": "1", "private_key": KEY,
        "client_email": "a@b", "token_uri": format!("{server}/token"),
    });
    let user = serde_json::json!({
        "type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r",
        "quota_project_id": "q", "token_uri": format!("{server}/token"),
    });
    let mut other = serde_json::json!({
        "type": "external_account", "audience": "a", "subject_token_type": "jwt",
        "token_url": format!("{server}/exchange"),
        "credential_source": {
            "file": subject, "format": {"type": "json", "subject_token_field_name": "t"},
        },
    });
    let plain = other.clone();
    other["service_account_impersonation_url"] = format!("{server}/impersonate").into();
    let id = "token_type = \"id_token\"\naudience = \"me\"";
    let claims = URL_SAFE_NO_PAD.encode("{\"exp\": 4000000000}");
    for (file, arguments, expected) in [
        (
            Some(&account),
            "scopes = [\"x\", \"y\"]",
            "Bearer account-x y p -".to_owned(),
        ),
        (
            Some(&account),
            id,
            format!("Bearer id.{claims}.signature p -"),
        ),
        (
            Some(&user),
            "project = \"mine\"",
            "Bearer user-r mine q".to_owned(),
        ),
        (
            Some(&plain),
            "project = \"mine\"",
            "Bearer other-jwt mine -".to_owned(),
        ),
        (
            Some(&other),
            "project = \"mine\"",
            "Bearer mine-by-other-jwt mine -".to_owned(),
        ),
        (
            None,
            "quota_project = \"z\"",
            "Bearer machine machine-project z".to_owned(),
        ),
        (
            None,
            id,
            format!("Bearer machine.{claims}.signature machine-project -"),
        ),
    ] {
        let path = directory.path().join("credentials");
        std::fs::write(&path, file.map(ToString::to_string).unwrap_or_default()).unwrap();
        let source = TokenSource::new(|name| match name {
            "GOOGLE_APPLICATION_CREDENTIALS" => file.map(|_| path.display().to_string()),
            "GCE_METADATA_HOST" => Some(address.clone()),
            _ => None,
        });
        let cache = TokenCache::new(decode(arguments).unwrap(), source.unwrap());
        let mut headers = HeaderMap::new();
        cache
            .apply(&RequestMetadata::default(), &mut headers)
            .unwrap_err();
        cache.renew(SystemTime::now()).await;
        cache
            .apply(&RequestMetadata::default(), &mut headers)
            .unwrap();
        let text = |name: &str| {
            headers
                .get(name)
                .map_or("-", |value| value.to_str().unwrap())
        };
        let names = ["authorization", "x-goog-project-id", "x-goog-user-project"];
        assert_eq!(names.map(text).join(" "), expected, "{file:?}");
    }
    serving.abort();
}

#[tokio::test]
async fn invalid_credentials_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("credentials");
    for (content, expected) in [
        ("nonsense", "JSON"),
        (
            "{\"type\": \"magic\", \"project_id\": \"p\"}",
            "type magic are not supported",
        ),
        ("{\"type\": \"authorized_user\"}", "set project"),
        (
            "{\"type\": \"service_account\", \"project_id\": \"p\", \"client_email\": \"e\", \
             \"private_key\": \"k\"}",
            "invalid private_key",
        ),
    ] {
        std::fs::write(&path, content).unwrap();
        let source = TokenSource::new(|name| {
            (name == "GOOGLE_APPLICATION_CREDENTIALS").then(|| path.display().to_string())
        });
        let cache = TokenCache::new(decode("").unwrap(), source.unwrap());
        cache.renew(SystemTime::now()).await;
        let error = cache
            .apply(&RequestMetadata::default(), &mut HeaderMap::new())
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }

    let error = decode::<Arguments>("token_type = \"id_token\"").unwrap_err();
    assert!(error.contains("audience"), "{error}");
}

#[tokio::test]
async fn failed_renewal_keeps_the_token_until_it_expires() {
    let token = r#"{"access_token": "t", "expires_in": 3600}"#.to_owned();
    let responses = vec![(200, token), (404, String::new()), (404, String::new())];
    let address = support::testing::mock_server(responses).await.to_string();
    let source = TokenSource::new(|name| (name == "GCE_METADATA_HOST").then(|| address.clone()));
    let cache = TokenCache::new(decode("project = \"p\"").unwrap(), source.unwrap());

    for (seconds, is_valid) in [(0, true), (3400, true), (3600, false)] {
        cache
            .renew(SystemTime::now() + Duration::from_secs(seconds))
            .await;
        let applied = cache.apply(&RequestMetadata::default(), &mut HeaderMap::new());
        assert_eq!(applied.is_ok(), is_valid, "{seconds}");
    }
}

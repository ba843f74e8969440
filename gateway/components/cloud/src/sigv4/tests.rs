//! Tests every credential source against a loopback mock.

use std::{collections::HashMap, env};

use axum::{
    Router,
    http::{Method, Request},
};
use http_body_util::BodyExt;
use support::testing::mock_server;

use super::*;

/// The mock's URL, which is set only in the child process.
const MOCK_URL: &str = "CORTEN_TEST_AWS_MOCK";

/// Mocks instance metadata, the container endpoint and STS. Each access key names its source.
async fn mock_response(request: Request<axum::body::Body>) -> String {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let body = String::from_utf8(body.to_vec()).unwrap();
    let header = |name: &str| {
        let value = head.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default().to_owned()
    };
    let json = |name: &str| {
        format!(
            r#"{{"Code": "Success", "AccessKeyId": "{name}", "SecretAccessKey": "s", "Token": "t",
                 "Expiration": "2100-01-01T00:00:00Z"}}"#
        )
    };

    match head.uri.path() {
        "/latest/api/token" if head.method == Method::PUT => "machine-token".to_owned(),
        _ if header("x-aws-ec2-metadata-token") == "machine-token" => {
            match head
                .uri
                .path()
                .strip_prefix("/latest/meta-data/iam/security-credentials/")
            {
                Some("") => "my-role".to_owned(),
                Some("my-role") => json("MACHINE"),
                None if head.uri.path() == "/latest/dynamic/instance-identity/document" => {
                    r#"{"region": "eu-north-1"}"#.to_owned()
                }
                _ => String::new(),
            }
        }
        "/pod" if header("authorization") == "pod-token" => json("POD"),
        "/pod" if header("authorization") == "file-token" => json("FILE"),
        "/" => {
            let signer = header("authorization");
            let signer = signer
                .split(['=', '/'])
                .nth(1)
                .unwrap_or("NOBODY")
                .to_owned();
            let is_identity = body.contains("WebIdentityToken=jwt");
            let role = body
                .split("RoleArn=")
                .nth(1)
                .unwrap()
                .split('&')
                .next()
                .unwrap();
            let external = if body.contains("ExternalId=x") {
                "X"
            } else {
                ""
            };
            let action = if is_identity {
                "AssumeRoleWithWebIdentity"
            } else {
                "AssumeRole"
            };
            format!(
                "<{action}Response><{action}Result><Credentials>\
                 <AccessKeyId>{role}{external}-BY-{}</AccessKeyId>\
                 <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                 <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials>\
                 </{action}Result></{action}Response>",
                if is_identity { "IDENTITY" } else { &signer }
            )
        }
        _ => "nothing".to_owned(),
    }
}

fn sigv4_block(change: impl FnOnce(&mut Sigv4)) -> Sigv4 {
    let mut block = Sigv4::of_role("", ("", ""), false);
    change(&mut block);
    block
}

/// The SDK reads its endpoints from the process's environment, so the checks run in a child process
/// in which all of them point to the mock.
#[tokio::test]
async fn resolves_credentials_like_the_go_sdk() {
    if let Ok(server) = env::var(MOCK_URL) {
        check_sources(server).await;
        return check_imds_v1().await;
    }

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(mock_response)).await });
    let endpoints = [
        MOCK_URL,
        "AWS_ENDPOINT_URL",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    ];
    let output = tokio::process::Command::new(env::current_exe().unwrap())
        .arg("resolves_credentials_like_the_go_sdk")
        .env_clear()
        .envs(env::var_os("PATH").map(|path| ("PATH", path)))
        .envs(endpoints.map(|name| (name, &server)))
        .env(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            format!("{server}/pod"),
        )
        .env("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pod-token")
        .output()
        .await
        .unwrap();

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("ok. 1 passed"),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

async fn check_imds_v1() {
    let responses = [(405, "not allowed"), (200, r#"{"region": "eu-south-1"}"#)];
    let address = mock_server(
        responses
            .map(|(status, body)| (status, body.to_owned()))
            .to_vec(),
    )
    .await;
    let signer = Sigv4Signer::anywhere(&Sigv4::default(), |name| {
        (name == "AWS_EC2_METADATA_SERVICE_ENDPOINT").then(|| format!("http://{address}"))
    });
    assert_eq!(signer.unwrap().find_region().await.unwrap(), "eu-south-1");
}

async fn check_sources(server: String) {
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    std::fs::write(&token, "jwt\n").unwrap();
    let files = directory.path().join(".aws");
    std::fs::create_dir(&files).unwrap();
    let config = "[profile my keys]\naws_access_key_id = KEYS\naws_secret_access_key = s\nregion = eu-west-1\n\
                  [profile chain]\nrole_arn = CHAIN\nsource_profile = my keys # comment\n\
                  [profile machine]\nrole_arn = ROLE\ncredential_source = Ec2InstanceMetadata\n\
                  [profile program]\ncredential_process = echo '{\"Version\": 1, \"AccessKeyId\": \"PROGRAM\", \"SecretAccessKey\": \"s\"}'\n\
                  [profile unversioned]\ncredential_process = echo '{\"AccessKeyId\": \"OLD\", \"SecretAccessKey\": \"s\"}'\n\
                  [profile quoted]\nAWS_Access_Key_ID: 'QUOTED' ; old\naws_secret_access_key = \"s\"\n\
                  [profile indented]\n  aws_access_key_id = INDENTED\n  s3 =\n    aws_access_key_id = NESTED\n  aws_secret_access_key = s\n\
                  [profile circle]\nrole_arn = a\nsource_profile = other\n[profile other]\nrole_arn = a\nsource_profile = circle\n";
    std::fs::write(files.join("config"), config).unwrap();
    let credentials = "\u{feff}[my own]\r\nAWS_Access_Key_Id = OWN # comment\r\n  # a = b\r\n\
                       aws_secret_access_key = s\r\nrole_arn = SELF\r\n\
                       [profile \"implicit\"]\r\nrole_arn = IMPLICIT\r\n";
    std::fs::write(files.join("credentials"), credentials).unwrap();

    let token = token.display().to_string();
    let home = directory.path().display().to_string();
    let identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*token),
        ("AWS_ROLE_ARN", "POD"),
    ];
    let pod_url = format!("{server}/pod");
    let pod = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*pod_url),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pod-token"),
    ];
    let pod_token = format!("{home}/pod-token");
    std::fs::write(&pod_token, "file-token\r\n").unwrap();
    let pod_with_file = [
        pod[0],
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &pod_token),
    ];
    let own = [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s")];
    let signer = |variables: &[(&str, &str)], block: Sigv4| {
        let common = [
            ("HOME", &*home),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ENDPOINT_URL_STS", &*server),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*server),
        ];
        let all: HashMap<String, String> = common
            .iter()
            .chain(variables)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Sigv4Signer::with(&block, move |name| all.get(name).cloned())
    };
    let profile = |name: &str| {
        let name = name.to_owned();
        sigv4_block(|block| block.profile = name)
    };
    let role =
        |block: &mut Sigv4| (block.role_arn, block.external_id) = ("MINE".into(), "x".into());
    type Variables<'a> = &'a [(&'a str, &'a str)];
    let cases: [(Variables, Sigv4, &str); 21] = [
        (&[], profile("unversioned"), "OLD"),
        (&[], profile("indented"), "INDENTED"),
        (&[], profile("quoted"), "QUOTED"),
        (&pod_with_file, sigv4_block(|_| {}), "FILE"),
        (&[], profile("my own"), "SELF-BY-OWN"),
        (&[], profile("implicit"), "IMPLICIT-BY-MACHINE"),
        (&pod, profile("implicit"), "IMPLICIT-BY-POD"),
        (&own, Sigv4::of_role("", ("FIPS", ""), true), "FIPS-BY-ENV"),
        (
            &[identity[0], identity[1], ("AWS_PROFILE", "my keys")],
            sigv4_block(|_| {}),
            "POD-BY-IDENTITY",
        ),
        (&own, sigv4_block(|_| {}), "ENV"),
        (
            &own,
            sigv4_block(|block| {
                block.access_key = "OWN".into();
                block.secret_key = Some("s".into());
            }),
            "OWN",
        ),
        (&own, sigv4_block(role), "MINEX-BY-ENV"),
        (&identity, sigv4_block(|_| {}), "POD-BY-IDENTITY"),
        (&pod, sigv4_block(|_| {}), "POD"),
        (&[], sigv4_block(|_| {}), "MACHINE"),
        (&[], sigv4_block(role), "MINEX-BY-MACHINE"),
        (&own, profile("my keys"), "KEYS"),
        (&[("AWS_PROFILE", "my keys")], sigv4_block(|_| {}), "KEYS"),
        (&[], profile("chain"), "CHAIN-BY-KEYS"),
        (&[], profile("machine"), "ROLE-BY-MACHINE"),
        (&[], profile("program"), "PROGRAM"),
    ];
    let now = SystemTime::now();
    let url = Uri::from_static("https://aps/write");
    for (variables, block, expected) in cases {
        let signer = signer(variables, block).unwrap();
        let headers = signer
            .sign(&url, &HeaderMap::new(), b"", now)
            .await
            .unwrap();
        let authorization = headers[http::header::AUTHORIZATION].to_str().unwrap();
        let credential = format!("AWS4-HMAC-SHA256 Credential={expected}/");
        assert!(
            authorization.starts_with(&credential),
            "{authorization}\nnot: {expected}"
        );
    }
    let circle = signer(&[], profile("circle")).unwrap();
    let error = circle
        .sign(&url, &HeaderMap::new(), b"", now)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("loop"), "{error}");

    for (variables, block, why) in [
        (&[][..], profile("none"), "there is no profile \"none\""),
        (
            &[("AWS_EC2_METADATA_DISABLED", "true")],
            sigv4_block(|_| {}),
            "set access_key and secret_key",
        ),
    ] {
        let error = signer(variables, block).unwrap_err();
        assert!(error.to_string().contains(why), "{error}\nnot: {why}");
    }
    let somewhere = |name: &str, value: &str| {
        let own = (name.to_owned(), value.to_owned());
        let server = server.clone();
        Sigv4Signer::anywhere(&sigv4_block(|_| {}), move |name| match name {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(server.clone()),
            name => (name == own.0).then(|| own.1.clone()),
        })
    };
    for (name, value, region) in [
        ("AWS_REGION", "eu-west-1", "eu-west-1"),
        ("", "", "eu-north-1"),
    ] {
        let signer = somewhere(name, value).unwrap();
        assert_eq!(signer.find_region().await.unwrap(), region);
    }

    let nowhere = Sigv4Signer::with(&sigv4_block(|_| {}), |_| None).unwrap_err();
    assert!(matches!(nowhere, Sigv4Error::MissingRegion), "{nowhere}");
}

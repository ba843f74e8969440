//! Tests with shortened GitHub responses.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use http::Response;

use super::*;

const REPOSITORY: &str = r#"{"name": "gateway", "owner": {"login": "shop"}, "license": {"key": "mit"},
    "language": "Rust", "private": false, "fork": false, "archived": false, "forks": 2, "stargazers_count": 30,
    "open_issues": 105, "subscribers_count": 4, "size": 900}"#;
const LISTED: &str = r#"[{"name": "gateway", "owner": {"login": "shop"}, "license": null, "language": null},
    {"name": "site", "owner": {"login": "shop"}, "license": null, "language": null, "stargazers_count": 1,
     "open_issues": 3}]"#;
const RELEASES: &str = r#"[{"name": null, "tag_name": "v1", "assets":
    [{"name": "a.tar", "download_count": 7, "created_at": "2026-01-02T00:00:00Z"}]}]"#;

/// A mock of GitHub that counts its responses other than 304.
fn mock_github(full_responses: Arc<AtomicUsize>) -> HttpTransport {
    HttpTransport::new(move |request| {
        let path = request.uri().to_string();
        let mut response = Response::builder()
            .header("x-ratelimit-limit", "5000")
            .header("x-ratelimit-remaining", "4990")
            .header("x-ratelimit-reset", "1700000000")
            .header(header::ETAG, "\"tag\"");

        let pulls = |count| format!("[{}]", vec!["{}"; count].join(","));
        let body = match &*path {
            "/rate_limit" => String::new(),
            "/repos/shop/gateway" => REPOSITORY.to_owned(),
            "/repos/shop/gateway/releases?per_page=100&page=1" => RELEASES.to_owned(),
            "/repos/shop/gateway/pulls?per_page=100&page=1" => {
                let next =
                    "<https://api/x?page=2>; rel=\"next\", <https://api/x?page=2>; rel=\"last\"";
                response = response.header(header::LINK, next);
                pulls(100)
            }
            "/repos/shop/gateway/pulls?per_page=100&page=2" => pulls(1),
            "/orgs/shop/repos?per_page=100&page=1" => LISTED.to_owned(),
            _ => {
                response = response.status(404);
                String::new()
            }
        };

        let is_known = request.headers().get(header::IF_NONE_MATCH).is_some();
        let response = if is_known {
            response.status(304).body(Bytes::new())
        } else {
            full_responses.fetch_add(1, Ordering::Relaxed);
            response.body(body.into())
        };
        Box::pin(async { Ok(response?) })
    })
}

#[tokio::test]
async fn metrics_match_github_exporter() {
    let full_responses = Arc::new(AtomicUsize::new(0));
    let options = GitHubOptions {
        repositories: vec!["shop/gateway".to_owned(), "shop/none".to_owned()],
        organizations: vec!["shop".to_owned()],
        ..GitHubOptions::default()
    };
    let github = GitHub::new(mock_github(full_responses.clone()), options);
    // The second collection gets full responses only for the rate limit and the missing repository.
    for questions in [7, 9] {
        let mut page = Exposition::new();
        github.collect(&mut page).await.unwrap();
        let text = page.finish();

        let all = "repo=\"gateway\",user=\"shop\",private=\"false\",fork=\"false\",archived=\"false\",\
                   license=\"mit\",language=\"Rust\"";
        let site = "repo=\"site\",user=\"shop\",private=\"false\",fork=\"false\",archived=\"false\",\
                    license=\"\",language=\"\"";
        for line in [
            "rate_limit 5000",
            "rate_remaining 4990",
            "rate_reset 1700000000",
            &format!("repo_stars{{{all}}} 30"),
            &format!("repo_watchers{{{all}}} 4"),
            &format!("repo_size_kb{{{all}}} 900"),
            &format!("repo_open_issues{{{all}}} 4"),
            "repo_pull_request_count{repo=\"gateway\",user=\"shop\"} 101",
            "repo_release_downloads{repo=\"gateway\",user=\"shop\",release=\"\",name=\"a.tar\",tag=\"v1\",\
             created_at=\"2026-01-02T00:00:00Z\"} 7",
            &format!("repo_stars{{{site}}} 1"),
            &format!("repo_open_issues{{{site}}} 3"),
        ] {
            let line = format!("\ngithub_{line}\n");
            assert!(text.contains(&line), "{line} is missing in {text}");
        }
        assert_eq!(text.matches("github_repo_stars{").count(), 2, "{text}");
        assert_eq!(full_responses.load(Ordering::Relaxed), questions);
    }
}

#[tokio::test]
async fn app_fetches_and_caches_installation_token() {
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let error = GitHubApp::new(1, 2, key.as_bytes())
        .unwrap_err()
        .to_string();
    assert!(error.contains("RSA"), "{error}");

    let issued = Arc::new(AtomicUsize::new(0));
    let count = issued.clone();
    let web = HttpTransport::new(move |request| {
        let authorization = request.headers().get(header::AUTHORIZATION).cloned();
        let authorization = authorization.unwrap().to_str().unwrap().to_owned();
        let response = match request.uri().path() {
            "/app/installations/2/access_tokens" => {
                let signed = authorization.strip_prefix("Bearer ").unwrap();
                assert_eq!(signed.split('.').count(), 3, "{signed}");
                count.fetch_add(1, Ordering::Relaxed);
                Response::builder().status(201).body(r#"{"token": "t"}"#)
            }
            _ => {
                assert_eq!(authorization, "token t");
                Response::builder().body("")
            }
        };
        let response = response.unwrap().map(Bytes::from);
        Box::pin(async { Ok(response) })
    });
    let options = GitHubOptions {
        app: Some(GitHubApp::new(1, 2, RSA.as_bytes()).unwrap()),
        ..GitHubOptions::default()
    };
    let github = GitHub::new(web, options);
    for _ in 0..2 {
        github.collect(&mut Exposition::new()).await.unwrap();
    }
    assert_eq!(issued.load(Ordering::Relaxed), 1);
}

/// A key generated for this test only.
const RSA: &str = "\
-----BEGIN RSA PRIVATE KEY-----
MIIEowIBAAKCAQEAslg+OuO3+0QVksOTVprmHUOedXlK+Y/cVtr0m6v6WjE2xELe
lsIL7+L7lLGVJuBZVYvMjWJ/SlIrWvRpAuEcjBHOFVhE47Lt4bhpwGwRnetxq0Mg
w/j1HEEFhUz5K4uAnZ6kzosE07TRiw4hqw73IcQbVtHAXxJXJi1zKYTP2DNnvOyA
ASuFTSOjzg9U9aN9zU4ixY/NTkkkLP7qeV4N9jMrkbbkTyWseFwSDU95/j5e3lFy
tkhyEt7bRXjalj7+VinkiJMlcY7O95OaZPajq1fjyVWu+MulS0EoHiZrf2ECYa50
zN7lHO044NFHSAlTp6CS2+B+TIKDYHWv2KgeUQIDAQABAoIBABvTDiRwbj4erXH4
HubiZFf4+oIv8g1VD0aiwwp9jqHfL0D4ANPLAwNCacdVXGSUGIPy+28siJj/EGIQ
o0iOd/53caxdWOQggKIYfDFH+wilGNckMjq4/v7ROywEqhRL371XqLVLta1U9uNH
yWNvgomLV8uYDngWu6+KZD78SFQdz+oZaKkrS9ZrUR0P84AEt9WfHkoCHExPC6Nh
RALfheI0pEcmYAE7nHA2eIR5Mko1/8T7GT/Lj+XvNLgsp0T3/0cPF7PnIq82hGpi
8jNyOkIy19bN9IVU9CfUXFhf6DACMpXRPvxKsAk6XbAAcksSjKnsvAHL5Ky+dUJa
qQd6fjUCgYEA77/efnU7C/o8xtigRFCOw5KwHX6cDP564Hha9EM0iadqZBc6iJxg
VIayaZkcMY1y/X4NCfU0994Btms5vh2Q7EpdDOwkIlfibELCFG+3ZXKq2sXAQW7y
RHLqhG5iCa/hwkk9OG0emHTX/JFBZr/p6b32I3cc7IQ3lWQWVgR27/UCgYEAvm7g
7rKngkNUvQoJtM117QcCpdAlf7eyEuW1r0PTTpjYDWgUXKjY0Xkfe+bFmCL4qSoq
OhmRn3ZKOKdchnHmlGnxkLykU6r1r23ikLIHrIZm0TPCtlIpHB+GeZsEdQqRtO59
hYT+/ajnxrhglJyoP8T2sbQ/T4r15Yv1Agg7R20CgYEAwnbY263vFQoGXiu7422M
PyouW94kaY3I0WYOMG6KoNUAwOrueXyNzkHrWSft7GuVR/QEU31nV13l+bcDgSeu
M1smGqM3s/uhFrsXfUgYc9sMpqMcDHcXX1nuyzhVoRHehp6tX6Vy2ap8vsp7SAKG
kyeYDLBC771W8H/cdizs5DkCgYAiqlhz2z227r7MMrmVmhkvbqlCueM5npzh58Lt
BrG+iwA5YIrkWzAs4Zmjmly51xPg53YMYX8qwgO80Gp9ZtqMhcSdjllziZlzt9MY
d/ABre2lg4CcY9Rr9CksldV34NapUwiyd4Vbc5XNjN637tSJ1zb5HlCwECG3CYUu
O4Ve+QKBgHpivWh1EUybQXeup7YuBnT59eA7TXoK9+Ae4cMbK2ic+FzMgtecwNC3
IEJeWNWqjXqKVwv0ZmICqOjozK2YdlFaF8W2M482XfslNUV6BnsiobrYLDSYwLxx
M3FPAY+Zj2pCnfJ3vc20Zgbzgt+AzeYFwe/cfIxO8jR1+eTwIKRg
-----END RSA PRIVATE KEY-----
";

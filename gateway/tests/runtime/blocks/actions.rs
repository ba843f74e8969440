//! The buttons of the web UI do what their page showed, and no more.

use std::collections::BTreeSet;

use http::Method;
use serde_json::{Value, json};
use test_support::{Gateway, free_address, http_request, until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::graph::server::serve;

const ONE: &str = "otelcol.exporter.otlphttp.one";
const TWO: &str = "otelcol.exporter.otlphttp.two";
const VALID: &str = "valid";

/// A gateway that sends logs to two destinations.
struct ActionFixture {
    gateway: Gateway,
    receiver: String,
    _directory: tempfile::TempDir,
}

impl ActionFixture {
    /// Starts with a backend that accepts [`VALID`] lines, and responds to others with this status.
    async fn with_status(status: u16) -> Self {
        let backend = serve(move |request| {
            if String::from_utf8_lossy(&request.body).contains(VALID) {
                return (200, Vec::new(), Vec::new());
            }
            (status, Vec::new(), b"rejected".to_vec())
        });
        let directory = tempfile::tempdir().unwrap();
        let receiver = free_address().to_string();
        let configuration = format!(
            r#"otelcol.receiver.otlp "in" {{
                http {{ endpoint = "{receiver}" }}
                output {{ logs = [{ONE}.input, {TWO}.input] }}
            }}
            otelcol.exporter.otlphttp "one" {{
                client {{
                    endpoint    = "http://{backend}/one"
                    compression = "none"
                }}
            }}
            otelcol.exporter.otlphttp "two" {{
                client {{
                    endpoint    = "http://{backend}/two"
                    compression = "none"
                }}
            }}"#
        );
        let gateway = Gateway::start(directory.path(), &configuration, &[]).await;
        Self {
            gateway: gateway.unwrap(),
            receiver,
            _directory: directory,
        }
    }

    /// Sends requests of one log record each.
    async fn send(&self, requests: usize) {
        self.send_line("line", requests).await;
    }

    async fn send_line(&self, line: &str, requests: usize) {
        let record = json!({ "body": { "stringValue": line } });
        let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
        let headers = [("content-type", "application/json")];
        for _ in 0..requests {
            let response = http_request(
                &self.receiver,
                Method::POST,
                "/v1/logs",
                &headers,
                body.to_string(),
            );
            assert_eq!(response.await.unwrap().0, 200);
        }
    }

    async fn page(&self, path: &str) -> String {
        let (status, page) = self.gateway.get(path).await.unwrap();
        assert_eq!(status, 200, "{path}: {page}");
        page
    }

    /// Posts a form, and returns the whole response.
    async fn post(&self, path: &str, form: &str) -> String {
        let admin = &self.gateway.admin;
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        let mut stream = TcpStream::connect(admin).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Submits the first form in `html`, and returns the path that the browser opens next.
    async fn submit(&self, html: &str) -> String {
        let node = attribute(after(html, "name=\"node\""), "value");
        let response = self
            .post(&attribute(html, "action"), &format!("node={node}"))
            .await;
        let location = after(&response, "\r\nlocation: ").lines().next();
        location.unwrap().to_owned()
    }

    /// The IDs of a destination's dead letters.
    async fn letters(&self, destination: &str) -> BTreeSet<String> {
        let list = self
            .page(&format!("/api/v0/dead-letters?component={destination}"))
            .await;
        let list: Vec<Value> = serde_json::from_str(&list).unwrap();
        let ids = list
            .iter()
            .map(|letter| letter["id"].as_str().unwrap().to_owned());
        ids.collect()
    }

    async fn until_letters(&self, expected: [usize; 2]) {
        until(
            "the destinations have the expected dead letters",
            async || [self.letters(ONE).await.len(), self.letters(TWO).await.len()] == expected,
        )
        .await;
    }

    async fn queued(&self, destination: &str) -> u64 {
        let list = self
            .page(&format!("/api/v0/queues?component={destination}"))
            .await;
        let list: Value = serde_json::from_str(&list).unwrap();
        list["queues"][0]["items"].as_u64().unwrap()
    }
}

fn after<'a>(text: &'a str, marker: &str) -> &'a str {
    let (_, rest) = text
        .split_once(marker)
        .unwrap_or_else(|| panic!("no {marker:?} in {text}"));
    rest
}

/// The value of the first attribute with this name.
fn attribute(html: &str, name: &str) -> String {
    let (value, _) = after(html, &format!(" {name}=\"")).split_once('"').unwrap();
    value.replace("&amp;", "&")
}

/// The part of a page from the start of the tag before `text`, such as `<form`.
fn from_tag<'a>(html: &'a str, tag: &str, text: &str) -> &'a str {
    let end = html.len() - after(html, text).len();
    &html[html[..end].rfind(tag).unwrap()..]
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_affects_only_the_dead_letters_that_were_shown() {
    let fixture = ActionFixture::with_status(400).await;
    fixture.send(3).await;
    fixture.until_letters([3, 3]).await;

    let page = fixture.page("/queues").await;
    for notice in ["1 dead letter was deleted", "Nothing more was changed"] {
        let next = fixture.submit(after(&page, "Delete it")).await;
        assert!(fixture.page(&next).await.contains(notice), "{notice}");
        assert!(
            !fixture.page(&next).await.contains(notice),
            "a reload repeats it"
        );
        fixture.until_letters([2, 3]).await;
    }

    let page = fixture.page("/queues").await;
    let shown = fixture.letters(ONE).await;
    fixture.send(4).await;
    fixture.until_letters([6, 7]).await;
    for _ in 0..2 {
        fixture.submit(after(&page, "Delete all")).await;
        fixture.until_letters([4, 7]).await;
    }
    assert!(fixture.letters(ONE).await.is_disjoint(&shown));
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_that_is_rejected_again_returns_to_the_refreshed_part() {
    let fixture = ActionFixture::with_status(400).await;
    fixture.send(1).await;
    fixture.until_letters([1, 1]).await;
    let before = [fixture.letters(ONE).await, fixture.letters(TWO).await];

    let page = fixture.page("/queues").await;
    let next = fixture.submit(from_tag(&page, "<form", "Replay it")).await;
    fixture.until_letters([1, 1]).await;
    let returned = fixture.letters(ONE).await;
    assert_ne!(returned, before[0]);
    assert_eq!(fixture.letters(TWO).await, before[1]);

    let refreshed = fixture.page(&next).await;
    let id = returned.first().unwrap().replace('-', "%2D");
    assert!(after(&refreshed, "data-fresh=\"\"").contains(&format!("?id={id}&")));
    let repeated = fixture.submit(from_tag(&page, "<form", "Replay all")).await;
    assert!(
        fixture
            .page(&repeated)
            .await
            .contains("Nothing more was changed")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn every_dead_letter_is_on_one_page() {
    let fixture = ActionFixture::with_status(400).await;
    // Delivery pauses if a backend rejects many requests in a row.
    for _ in 0..9 {
        for (line, requests) in [("line", 6), (VALID, 1)] {
            fixture.send_line(line, requests).await;
            until("the queues are empty", async || {
                fixture.queued(ONE).await + fixture.queued(TWO).await == 0
            })
            .await;
        }
    }
    fixture.until_letters([54, 54]).await;

    let first = fixture.page("/queues").await;
    let link = attribute(from_tag(&first, "<a", "Next page"), "href");
    let second = fixture.page(link.trim_end_matches("#dead-letters")).await;
    assert!(!second.contains("Next page"), "{second}");

    let pages = first + &second;
    let links = pages.split("/queues/dead-letter?id=").skip(1);
    let ids = links.filter_map(|link| link.split_once('&'));
    let own = ids.filter(|(_, rest)| after(rest, "%2Eotlphttp%2E").starts_with("one"));
    let mut listed: Vec<String> = own.map(|(id, _)| id.replace("%2D", "-")).collect();
    listed.sort();
    assert_eq!(listed, Vec::from_iter(fixture.letters(ONE).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn late_or_repeated_confirmation_affects_only_the_planned_records() {
    let fixture = ActionFixture::with_status(503).await;
    fixture.send(7).await;
    let selection = format!("component={ONE}%23&signal=logs&tenant=");
    for (operation, shown, remaining) in [
        ("skip?records=2&", "permanently deletes 2 log records", 8),
        ("drop?", "permanently deletes 8 log records", 3),
    ] {
        let plan = fixture
            .page(&format!("/queues/manage/{operation}{selection}"))
            .await;
        assert!(plan.contains(shown), "{plan}");
        fixture.send(3).await;
        tokio::join!(fixture.submit(&plan), fixture.submit(&plan));
        assert_eq!(fixture.queued(ONE).await, remaining, "{operation}");
    }
    assert_eq!(fixture.queued(TWO).await, 13);

    let path = format!("/api/v0/queues/drop?component={TWO}");
    let plan = fixture.post(&path, "").await;
    let plan: Value = serde_json::from_str(after(&plan, "\r\n\r\n")).unwrap();
    fixture.send(1).await;
    let plan = plan["plan"].as_str().unwrap();
    fixture
        .post(&format!("{path}&confirm=true&plan={plan}"), "")
        .await;
    assert_eq!(fixture.queued(TWO).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn notice_of_a_pause_does_not_outlast_it() {
    let fixture = ActionFixture::with_status(503).await;
    fixture.send(1).await;
    fixture
        .gateway
        .until("/queues", "/queues/pause")
        .await
        .unwrap();
    let paused = fixture.submit(&fixture.page("/queues").await).await;
    let page = fixture.page(&paused).await;
    assert!(
        page.contains(&format!("Delivery to {ONE} is paused")),
        "{page}"
    );

    for _ in 0..2 {
        let resumed = fixture.submit(&page).await;
        assert!(fixture.page(&resumed).await.contains("is resumed"));
    }
    assert!(!fixture.page(&paused).await.contains("is paused"));
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_actions_are_pages() {
    let fixture = ActionFixture::with_status(400).await;
    fixture.send(1).await;
    fixture.until_letters([1, 1]).await;
    for (path, form, status, message) in [
        ("/queues/remove", "", "400", "select dead letters by"),
        (
            "/queues/remove?before=99",
            "",
            "400",
            "select dead letters by",
        ),
        (
            "/queues/remove?all=true",
            "node=other",
            "409",
            "the page showed the node other",
        ),
        (
            "/queues/pause?component=a",
            "",
            "404",
            "unknown destination",
        ),
        ("/queues/manage/skip?records=many", "", "400", "records"),
        (
            "/queues/manage/drop?component=a&confirm=true",
            "",
            "404",
            "<code>corten queue list</code>",
        ),
    ] {
        let response = fixture.post(path, form).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")),
            "{response}"
        );
        assert!(response.contains("content-security-policy"), "{response}");
        assert!(after(&response, "<main").contains(message), "{response}");
        assert!(
            after(&response, "<main").contains("href=\"/queues\""),
            "{response}"
        );
    }
    fixture.until_letters([1, 1]).await;
}

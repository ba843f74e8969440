//! The tenant, user, address and rules with which handed-off data is delivered.

use super::*;
use crate::{
    batch::{BatchContext, Codec, OtlpFrame, RequestMetadata},
    delivery::{APPLIED_RULES, RecordRules},
};

const DEAD_LETTERS: &str = "dead-letters/prometheus.remote_write.out";

fn address(url: &str, tenant: &str, user: &str) -> BackendAddress {
    let mut address = BackendAddress::new([url.parse().unwrap()], vec![user.into(), tenant.into()]);
    address.set_header("x-scope-orgid", tenant.as_bytes());
    address.set_user(user);
    address
}

/// Each rule is a character, and drops the items, which are characters too, that equal it.
#[derive(Debug)]
struct DropRules(&'static str);

impl RecordRules for DropRules {
    fn hashes(&self) -> Vec<String> {
        self.0.chars().map(String::from).collect()
    }

    fn apply_missing(&self, metadata: &RequestMetadata, body: &[u8]) -> Option<(Bytes, u64)> {
        let applied = metadata.values(APPLIED_RULES).next()?;
        let is_dropped = |item: char| self.0.contains(item) && !applied.contains(item);
        let mut kept = body.to_vec();
        kept.retain(|item| !is_dropped(char::from(*item)));
        let dropped = (body.len() - kept.len()) as u64;
        Some((kept.into(), dropped))
    }
}

impl TestNode {
    fn set_rules(&self, rules: &'static str) {
        let mut address = address("http://a", "", "");
        address.rules = Some(Arc::new(DropRules(rules)));
        self.set_address(address);
    }

    async fn queue_with_rules(&self, queue: &str, body: &str, applied: &str) {
        let frame = OtlpFrame {
            codec: Codec::Snappy,
            bytes: Codec::Snappy.compress(body.as_bytes()),
            plain_length: body.len() as u64,
        };
        let metadata = RequestMetadata::new([(APPLIED_RULES.to_owned(), applied.to_owned())]);
        let wal = self.services.wal();
        let create = || wal.queue(queue, wal::QueueLimits::default()).unwrap();
        let append = wal::Append {
            queues: (&wal.find_queue(queue).unwrap_or_else(create)).into(),
            record: record::encode(
                &frame,
                frame.plain_length,
                &metadata,
                &BatchContext::default(),
            ),
        };
        wal.commit(vec![append]).await.unwrap();
    }
}

/// The body of a record and the rules that it lists.
fn describe(record: &wal::Record) -> String {
    let stored = record::decode(record).unwrap();
    let body = stored.plain().unwrap();
    assert_eq!(
        [record.items, stored.frame.plain_length],
        [body.len() as u64; 2]
    );
    let rules = stored.metadata.values(APPLIED_RULES).next();
    format!(
        "{} {}",
        String::from_utf8_lossy(&body),
        rules.unwrap_or("none")
    )
}

fn queued(node: &TestNode) -> Vec<String> {
    node.records(EXPORTER).iter().map(describe).collect()
}

fn reliable(nodes: &[&TestNode]) -> FaultyTarget {
    faulty_target(nodes, |_, _| Fault::None)
}

#[tokio::test]
async fn decommission_changes_neither_the_tenant_nor_the_user() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.set_address(address("http://a", "shop", "me"));
    source.fill(QUEUE, 3).await;
    source.fill(DEAD_LETTERS, 1).await;

    for (tenant, user, expected) in [
        ("bank", "me", "another tenant (X-Scope-OrgID differs)"),
        ("", "me", "another tenant (X-Scope-OrgID differs)"),
        ("shop", "you", "another user (the user name differs)"),
    ] {
        peer.set_address(address("http://a", tenant, user));
        let summary = source
            .leave(HandoffPurpose::Decommission, &reliable(&[&peer]))
            .await;
        assert_eq!((summary.items, summary.remaining_items), (0, 4));
        assert!(summary.errors[EXPORTER].contains(expected), "{summary:?}");
    }

    peer.set_address(address("http://b", "shop", "me"));
    let summary = source
        .leave(HandoffPurpose::Decommission, &reliable(&[&peer]))
        .await;
    assert_eq!((summary.items, summary.remaining_items), (4, 0));
}

#[tokio::test]
async fn error_lists_each_kind_of_refusal() {
    let directory = tempfile::tempdir().unwrap();
    let [source, other_tenant, leaving] = open_nodes(directory.path());
    source.set_address(address("http://a", "shop", ""));
    other_tenant.set_address(address("http://a", "bank", ""));
    leaving.inbox.close().await;
    source.fill(QUEUE, 1).await;

    let target = reliable(&[&other_tenant, &leaving]);
    let summary = source.leave(HandoffPurpose::Decommission, &target).await;
    for expected in ["another tenant", "shutting down"] {
        assert!(summary.errors[EXPORTER].contains(expected), "{summary:?}");
    }
}

#[tokio::test]
async fn decommission_prefers_the_same_address_and_sends_no_data_to_another_tenant() {
    let directory = tempfile::tempdir().unwrap();
    let [source, other_tenant, other_url, same] = open_nodes(directory.path());
    for node in [&source, &same] {
        node.set_address(address("http://a", "shop", ""));
    }
    other_tenant.set_address(address("http://a", "bank", ""));
    other_url.set_address(address("http://b", "shop", ""));
    for tenant in 0..12 {
        source.fill(&format!("{QUEUE}{tenant}"), 1).await;
    }

    let target = reliable(&[&other_tenant, &other_url, &same]);
    source.leave(HandoffPurpose::Decommission, &target).await;
    assert_eq!(same.records(EXPORTER).len(), 12);
    assert_eq!(target.chunks.lock().len(), 12);
}

#[tokio::test]
async fn endpoints_that_differ_only_in_other_headers_take_over_each_others_data() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    for (node, header) in [(&source, "1"), (&peer, "2")] {
        let identity = |url: &str| EndpointIdentity {
            key: url.to_owned(),
            is_named: false,
            target: format!("{url} {header}"),
        };
        node.configure(&["http://a"]);
        node.fill(QUEUE, 1).await;
        let endpoints = vec![identity("http://a"), identity("http://b")];
        let set = EndpointSet::new(&EXPORTER.into(), endpoints).unwrap();
        assert_eq!(
            &*QueueName::Endpoint(set, 0).get(node.services.wal()),
            EXPORTER
        );
        node.set_address(address("http://a", "", ""));
    }

    peer.set_address(address("http://b", "", ""));
    assert_eq!(
        source
            .leave(HandoffPurpose::Decommission, &reliable(&[&peer]))
            .await
            .items,
        0
    );
    peer.set_address(address("http://a", "", ""));
    assert_eq!(
        source
            .leave(HandoffPurpose::Decommission, &reliable(&[&peer]))
            .await
            .items,
        1
    );
}

#[tokio::test]
async fn node_that_may_restart_hands_samples_only_to_the_same_rules() {
    for purpose in [HandoffPurpose::Shutdown, HandoffPurpose::Restart] {
        let directory = tempfile::tempdir().unwrap();
        let [source, peer] = open_nodes(directory.path());
        source.set_rules("xy");
        source.queue_with_rules(QUEUE, "abc", "x,y").await;

        for rules in ["", "x", "yx", "xyz"] {
            peer.set_rules(rules);
            let summary = source.leave(purpose, &reliable(&[&peer])).await;
            assert!(
                summary.errors[EXPORTER].contains("write_relabel_config differs"),
                "{summary:?}"
            );
        }
        peer.set_rules("xy");
        source.leave(purpose, &reliable(&[&peer])).await;
        assert_eq!(queued(&peer), ["abc x,y"]);
    }
}

#[tokio::test]
async fn decommissioned_samples_pass_the_rules_of_the_source_and_not_those_of_the_receiver() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.set_rules("xa");
    peer.set_rules("ba");
    for (body, applied) in [("bc", "x,a"), ("abc", "x"), ("aa", "x")] {
        source.queue_with_rules(QUEUE, body, applied).await;
    }
    source.queue_with_rules(DEAD_LETTERS, "abc", "x").await;

    let summary = source
        .leave(HandoffPurpose::Decommission, &reliable(&[&peer]))
        .await;
    assert_eq!((summary.items, summary.remaining_items), (7, 0));
    assert_eq!(queued(&peer), ["bc x,a,b"; 2]);
    let letters = peer.services.wal().find_queue(DEAD_LETTERS).unwrap();
    let (letters, _) = letters.peek(wal::Position::default(), 8 << 20).unwrap();
    assert_eq!(describe(&letters[0]), "abc x,b");
}

#[tokio::test]
async fn node_that_may_restart_hands_a_queue_without_an_address_only_to_a_node_without_one() {
    let directory = tempfile::tempdir().unwrap();
    let [source, with_address, without] = open_nodes(directory.path());
    with_address.set_address(address("http://a", "", ""));
    source.fill(QUEUE, 2).await;

    for (peer, expected) in [(&with_address, 0), (&without, 2)] {
        let target = reliable(&[peer]);
        source.leave(HandoffPurpose::Shutdown, &target).await;
        assert_eq!(target.chunks.lock()[0].required_backend, Some(0));
        assert_eq!(peer.records(EXPORTER).len(), expected);
    }
}

#[tokio::test]
async fn samples_of_a_lost_node_never_pass_the_rules_of_the_receiver() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.queue_with_rules(QUEUE, "abc", "x").await;
    peer.set_rules("b");

    source.hand_off(&reliable(&[&peer])).await;
    assert_eq!(queued(&peer), ["abc x,b"]);
}

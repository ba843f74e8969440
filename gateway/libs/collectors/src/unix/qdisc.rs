//! Collects statistics of each network device's root queuing discipline.

use std::collections::BTreeMap;

use super::{
    CollectError, UnixCollector,
    netlink::{NetlinkSocket, decode_string, find_attribute, find_unsigned, u32_at, u64_at},
};
use crate::{files::count, page::ExpositionWriter};

const RTM_GETQDISC: u16 = 38;
const TCMSG_LEN: usize = 20;
const TC_H_ROOT: u32 = u32::MAX;
const TCA_KIND: u16 = 1;
const TCA_STATS2: u16 = 7;
const TCA_STATS_BASIC: u16 = 1;
const TCA_STATS_QUEUE: u16 = 3;
const TCA_STATS_PKT64: u16 = 8;

/// The fields of `gnet_stats_queue`.
const QUEUE: [(&str, &str); 5] = [
    (
        "node_qdisc_current_queue_length",
        "Number of packets in the queue.",
    ),
    ("node_qdisc_backlog", "Number of bytes in the queue."),
    ("node_qdisc_drops_total", "Number of packets dropped."),
    ("node_qdisc_requeues_total", "Number of packets requeued."),
    (
        "node_qdisc_overlimits_total",
        "Number of packets that exceeded a limit.",
    ),
];

pub(super) fn collect_qdisc(
    _: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let netlink = NetlinkSocket::route()?;
    let links = netlink.links()?;
    for message in netlink.dump(RTM_GETQDISC, TCMSG_LEN)? {
        write_metrics(page, &links, &message);
    }
    Ok(())
}

fn write_metrics(
    page: &mut ExpositionWriter,
    links: &BTreeMap<u32, String>,
    message: &[u8],
) -> Option<()> {
    let device = links.get(&u32_at(message, 4)?)?;
    u32_at(message, 12).filter(|parent| *parent == TC_H_ROOT)?;
    let attributes = message.get(TCMSG_LEN..)?;
    let kind = decode_string(find_attribute(attributes, TCA_KIND)?);
    let labels = [("device", &**device), ("kind", &*kind)];

    let statistics = find_attribute(attributes, TCA_STATS2)?;
    let basic = find_attribute(statistics, TCA_STATS_BASIC)?;
    page.counter(
        "node_qdisc_bytes_total",
        "Number of bytes sent.",
        &labels,
        count(u64_at(basic, 0)?),
    );
    // The 64-bit counter appears once the 32-bit one has overflowed.
    let packets =
        find_unsigned(statistics, TCA_STATS_PKT64).or_else(|| u32_at(basic, 8).map(u64::from))?;
    page.counter(
        "node_qdisc_packets_total",
        "Number of packets sent.",
        &labels,
        count(packets),
    );

    let queue = find_attribute(statistics, TCA_STATS_QUEUE)?;
    for (index, (name, help)) in QUEUE.into_iter().enumerate() {
        page.by_name(name, help, &labels, u32_at(queue, 4 * index)?.into());
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{
        netlink::encode_attribute,
        testing::{assert_lines, render_page},
    };

    fn encode_qdisc(device: u32, parent: u32, more: &[u8]) -> Vec<u8> {
        let basic = [&900_u64.to_ne_bytes()[..], &6_u32.to_ne_bytes()].concat();
        let queue = [1_u32, 2, 3, 4, 5].map(u32::to_ne_bytes).concat();
        let statistics = [
            encode_attribute(1, &basic),
            more.to_vec(),
            encode_attribute(3, &queue),
        ]
        .concat();
        let header = [0, device, 0, parent, 0].map(u32::to_ne_bytes).concat();
        [
            header,
            encode_attribute(1, b"htb\0"),
            encode_attribute(7, &statistics),
        ]
        .concat()
    }

    #[test]
    fn exposes_only_root_qdiscs() {
        let links = BTreeMap::from([(2, "a".to_owned()), (3, "b".to_owned())]);
        let wide = encode_attribute(8, &5_000_000_000_u64.to_ne_bytes());
        let text = render_page(|page| {
            write_metrics(page, &links, &encode_qdisc(2, TC_H_ROOT, &[]));
            write_metrics(page, &links, &encode_qdisc(2, 0x1_0001, &[]));
            write_metrics(page, &links, &encode_qdisc(3, TC_H_ROOT, &wide));
        });
        assert_lines(
            &text,
            &[
                r#"node_qdisc_bytes_total{device="a",kind="htb"} 900"#,
                r#"node_qdisc_packets_total{device="a",kind="htb"} 6"#,
                r#"node_qdisc_packets_total{device="b",kind="htb"} 5000000000"#,
                r#"node_qdisc_backlog{device="a",kind="htb"} 2"#,
                r#"node_qdisc_overlimits_total{device="a",kind="htb"} 5"#,
            ],
        );
    }
}

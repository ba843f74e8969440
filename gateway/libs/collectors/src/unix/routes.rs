//! Collects the unicast routes of all routing tables.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    CollectError, UnixCollector,
    netlink::{NetlinkSocket, find_attribute, find_unsigned, split_records, u32_at},
};
use crate::{files::count, page::ExpositionWriter};

const RTM_GETROUTE: u16 = 26;
const RTMSG_LEN: usize = 12;
const RTNEXTHOP_LEN: usize = 8;
const RTN_UNICAST: u8 = 1;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;
const RTA_MULTIPATH: u16 = 9;

/// A route via one of its next hops.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RouteEntry {
    link: u32,
    source: Option<IpAddr>,
    destination: Option<(IpAddr, u8)>,
    gateway: Option<IpAddr>,
    priority: u64,
    protocol: &'static str,
    weight: Option<u16>,
}

pub(super) fn collect_routes(
    _: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let netlink = NetlinkSocket::route()?;
    write_metrics(
        page,
        &netlink.links()?,
        &netlink.dump(RTM_GETROUTE, RTMSG_LEN)?,
    );
    Ok(())
}

fn write_metrics(page: &mut ExpositionWriter, links: &BTreeMap<u32, String>, messages: &[Vec<u8>]) {
    let device = |route: &RouteEntry| links.get(&route.link).map_or("", String::as_str);
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    // There is no table label, so a route in several tables yields one series.
    let mut distinct = BTreeSet::new();
    for route in messages
        .iter()
        .filter_map(|message| parse_routes(message))
        .flatten()
    {
        *sums.entry(device(&route)).or_default() += 1;
        distinct.insert(route);
    }

    for route in distinct {
        let destination = route
            .destination
            .map(|(network, bits)| format!("{network}/{bits}"));
        let labels = [
            ("device", device(&route)),
            ("src", &format_label(route.source)),
            ("dest", destination.as_deref().unwrap_or("default")),
            ("gw", &format_label(route.gateway)),
            ("priority", &route.priority.to_string()),
            ("proto", route.protocol),
            ("weight", &format_label(route.weight)),
        ];
        page.info(
            "node_network_route_info",
            "An entry of the routing table.",
            &labels,
        );
    }

    for (device, routes) in sums {
        page.gauge(
            "node_network_routes",
            "Number of routes via the device.",
            &[("device", device)],
            count(routes),
        );
    }
}

fn format_label(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn parse_routes(message: &[u8]) -> Option<Vec<RouteEntry>> {
    let (header, attributes) = message.split_first_chunk::<RTMSG_LEN>()?;
    let [_, bits, _, _, _, origin, _, RTN_UNICAST, ..] = *header else {
        return None;
    };
    let destination = match bits {
        0 => None,
        bits => Some((find_address(attributes, RTA_DST)?, bits)),
    };

    let route = RouteEntry {
        link: find_attribute(attributes, RTA_OIF)
            .and_then(|link| u32_at(link, 0))
            .unwrap_or_default(),
        source: find_address(attributes, RTA_PREFSRC),
        destination,
        gateway: find_address(attributes, RTA_GATEWAY),
        priority: find_unsigned(attributes, RTA_PRIORITY).unwrap_or_default(),
        protocol: protocol_name(origin),
        weight: None,
    };

    let Some(hops) = find_attribute(attributes, RTA_MULTIPATH) else {
        return Some(vec![route]);
    };
    let over = |hop: &[u8]| {
        Some(RouteEntry {
            link: u32_at(hop, 4)?,
            gateway: find_address(hop.get(RTNEXTHOP_LEN..)?, RTA_GATEWAY),
            weight: Some(u16::from(*hop.get(3)?) + 1),
            ..route
        })
    };
    split_records(hops).map(over).collect()
}

fn find_address(attributes: &[u8], kind: u16) -> Option<IpAddr> {
    let bytes = find_attribute(attributes, kind)?;
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    short
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Names the routing protocol that installed a route.
fn protocol_name(number: u8) -> &'static str {
    match number {
        0 => "unspec",
        1 => "redirect",
        2 => "kernel",
        3 => "boot",
        4 => "static",
        8 => "gated",
        9 => "ra",
        10 => "mrt",
        11 => "zebra",
        12 => "bird",
        13 => "dnrouted",
        14 => "xorp",
        15 => "ntk",
        16 => "dhcp",
        17 => "mrouted",
        42 => "babel",
        186 => "bgp",
        187 => "isis",
        188 => "ospf",
        189 => "rip",
        192 => "eigrp",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{
        netlink::encode_attribute,
        testing::{assert_lines, render_page},
    };

    fn encode_route(bits: u8, kind: u8, attributes: &[Vec<u8>]) -> Vec<u8> {
        [
            vec![2, bits, 0, 0, 254, 16, 0, kind, 0, 0, 0, 0],
            attributes.concat(),
        ]
        .concat()
    }

    fn encode_hop(weight: u8, gateway: [u8; 4]) -> Vec<u8> {
        [
            &16_u16.to_ne_bytes()[..],
            &[0, weight - 1],
            &2_u32.to_ne_bytes(),
            &encode_attribute(5, &gateway),
        ]
        .concat()
    }

    #[test]
    fn exposes_each_next_hop_once() {
        let link = encode_attribute(4, &2_u32.to_ne_bytes());
        let near = [
            encode_attribute(1, &[10, 1, 0, 0]),
            encode_attribute(7, &[10, 1, 0, 5]),
            link,
            encode_attribute(6, &50_u32.to_ne_bytes()),
        ];
        let hops = [encode_hop(1, [10, 1, 0, 1]), encode_hop(3, [10, 1, 0, 2])].concat();
        let messages = [
            encode_route(16, RTN_UNICAST, &near),
            encode_route(16, RTN_UNICAST, &near),
            encode_route(32, 2, &near),
            encode_route(0, RTN_UNICAST, &[encode_attribute(9, &hops)]),
        ];
        let text = render_page(|page| {
            write_metrics(page, &BTreeMap::from([(2, "a".to_owned())]), &messages)
        });
        assert_lines(&text, &[r#"node_network_routes{device="a"} 4"#]);
        for part in [
            r#"src="10.1.0.5",dest="10.1.0.0/16""#,
            r#"priority="50",proto="dhcp""#,
            r#"dest="default",gw="10.1.0.2",priority="0",proto="dhcp",weight="3"} 1"#,
        ] {
            assert_eq!(text.matches(part).count(), 1, "{part} in {text}");
        }
    }
}

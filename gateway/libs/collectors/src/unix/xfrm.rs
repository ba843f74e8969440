//! Counts the packets that IPsec dropped, by reason.

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

pub(super) fn collect_xfrm(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix
        .options
        .paths
        .proc("net/xfrm_stat")
        .map_err(CollectError::failed)?;
    for line in text.lines() {
        let mut fields = line.split_ascii_whitespace();
        let (Some(key), Some(packets)) = (fields.next(), fields.next().and_then(parse_number))
        else {
            continue;
        };

        // `XfrmInNoPols` becomes `node_xfrm_in_no_pols_packets_total`.
        let mut name = String::from("node");
        for character in key.chars() {
            if character.is_ascii_uppercase() {
                name.push('_');
            }
            name.push(character.to_ascii_lowercase());
        }
        name.push_str("_packets_total");

        page.counter(
            &name,
            "Number of packets that IPsec dropped for this reason.",
            &[],
            packets,
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn converts_keys_to_snake_case() {
        let file = "XfrmInNoPols            \t4\nXfrmAcquireError        \t9\n";
        assert_lines(
            &collect_from_files(collect_xfrm, &[("proc/net/xfrm_stat", file)]),
            &[
                "node_xfrm_in_no_pols_packets_total 4",
                "node_xfrm_acquire_error_packets_total 9",
            ],
        );
    }
}

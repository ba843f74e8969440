//! Properties of the `aggregate` crate.

use aggregate::{Arrival, Clock, GroupTable, RevisionTag, SampleCounts, Timing, partition};

const EPOCH: i64 = 1_800_000_000_000;
const REVISION: RevisionTag = [0; 16];
const TIMING: Timing = Timing {
    interval: 60_000,
    delay: 30_000,
    baseline_expiry: 3_600_000,
};

/// Reads the input in both formats that peers send: entries and transferred groups.
pub fn check_aggregate_entries(input: &[u8]) -> u64 {
    check_partitioning(input) + check_import(input)
}

/// Rejected state leaves the table empty, and accepted state can be restored from the WAL.
fn check_import(input: &[u8]) -> u64 {
    let mut table = GroupTable::default();
    let Ok(flush) = table.import(input, REVISION, EPOCH) else {
        assert!(table.is_empty());
        return 0;
    };

    let mut restored = GroupTable::default();
    restored
        .restore(flush.number, &flush.state, REVISION)
        .expect("saved state is valid");
    assert_eq!(restored.input_count(), table.input_count());
    assert_eq!(restored.output_count(), table.output_count());
    table.input_count() as u64
}

/// Partitioning entries by owner and transferring their groups does not change the output.
fn check_partitioning(input: &[u8]) -> u64 {
    let arrival = Arrival {
        time: EPOCH + 60_000,
        sequence: 1,
        revision: REVISION,
        current_revision: REVISION,
        tracked_since: &|_| EPOCH,
    };
    let mut single_table = GroupTable::default();
    let counts = single_table.ingest(input, &arrival, &TIMING);

    let mut shard_counts = SampleCounts::default();
    let mut state = Vec::new();
    for shard in partition(input, &|key| (key % 3) as usize).values() {
        let mut table = GroupTable::default();
        shard_counts += table.ingest(&shard.body, &arrival, &TIMING);
        for key in table.keys() {
            table.export(key, &mut state);
        }
    }
    assert_eq!(shard_counts, counts);

    let mut merged_table = GroupTable::default();
    merged_table
        .import(&state, REVISION, arrival.time)
        .expect("exported state is valid");
    for minute in [2, 3, 15] {
        let now = EPOCH + minute * 60_000;
        assert_eq!(
            flush_groups(&mut merged_table, now),
            flush_groups(&mut single_table, now)
        );
    }
    counts.aggregated
}

fn flush_groups(table: &mut GroupTable, now: i64) -> Vec<u8> {
    let clock = Clock {
        now,
        receiving_since: EPOCH,
    };
    let mut keys = table.keys();
    keys.sort_unstable();

    let mut output = Vec::new();
    while !keys.is_empty() {
        let flush = table.flush(&mut keys, clock, &TIMING);
        GroupTable::default()
            .restore(flush.number, &flush.state, REVISION)
            .expect("saved state is valid");
        output.extend_from_slice(flush.output.bytes());
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_aggregate_entries_input_is_decoded_or_rejected() {
        check_mutated_seeds("aggregate_entries", check_aggregate_entries);
    }
}

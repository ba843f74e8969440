//! Aggregates a profile into a flame graph.

use hashbrown::HashMap;

use super::{
    ProfileError,
    delta::{ProfileTables, STACK, VALUES, signed},
    malformed,
};
use crate::field;

/// Field number of `default_sample_type`.
const DEFAULT_SAMPLE_TYPE: u32 = 14;

/// Maximum depth. Deeper frames are attributed to their ancestor at this depth.
const DEPTH_MAX: usize = 128;

/// Nodes smaller than this fraction of the total are omitted.
const PARTS: u64 = 1000;

/// A node of a flame graph.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlameNode<'a> {
    /// The function name, or empty if it is not symbolised.
    pub name: &'a str,
    /// Total value, including callees.
    pub value: u64,
    /// The callees.
    pub calls: Vec<Self>,
}

/// The flame graph of one sample type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlameGraph<'a> {
    /// The sample type, such as `cpu` or `inuse_space`.
    pub kind: &'a str,
    /// The unit, such as `nanoseconds` or `bytes`.
    pub unit: &'a str,
    /// The unnamed root node.
    pub whole: FlameNode<'a>,
}

/// Builds the flame graph of the default sample type, or else the last one. Nodes below 0.1% of the
/// total are omitted.
///
/// # Errors
/// Fails if the profile has a dangling reference.
pub fn flame_graph(profile: &[u8]) -> Result<FlameGraph<'_>, ProfileError> {
    let tables = ProfileTables::read(profile)?;
    let text = |number: u64| tables.text(number).map(field::utf8);
    let first = field::varint(profile, DEFAULT_SAMPLE_TYPE);
    let mut types = tables.types.iter();
    let found = types.rposition(|kind| first != 0 && field::varint(kind, 1) == first);
    let Some(type_index) = found.or_else(|| tables.types.len().checked_sub(1)) else {
        return malformed("has no sample type");
    };

    let mut sums = CallTree::default();
    let mut stack = Vec::new();
    for sample in &tables.samples {
        let value = field::varints(sample, VALUES).nth(type_index).map(signed);
        let Some(value) = value.and_then(|value| u64::try_from(value).ok()) else {
            continue;
        };

        stack.clear();
        for location in field::varints(sample, STACK) {
            let Some(message) = tables.locations.get(&location) else {
                return malformed("refers to a missing location");
            };
            let before = stack.len();
            let lines = field::all(message, 4).map(|line| field::varint(line, 1));
            let functions = lines.map(|line| tables.functions.get(&line));
            stack.extend(
                functions.map(|function| function.map_or(0, |function| field::varint(function, 2))),
            );
            if stack.len() == before {
                stack.push(0);
            }
        }
        sums.add(stack.iter().rev().take(DEPTH_MAX).copied(), value);
    }

    let kind = tables.types[type_index];
    Ok(FlameGraph {
        kind: text(field::varint(kind, 1))?,
        unit: text(field::varint(kind, 2))?,
        whole: sums.tree(0, &text)?,
    })
}

/// A call tree whose names are string indexes.
struct CallTree {
    /// The root is at index 0.
    calls: Vec<CallNode>,
    /// Node index by parent index and name.
    indexes: HashMap<(usize, u64), usize>,
}

#[derive(Default)]
struct CallNode {
    name: u64,
    value: u64,
    calls: Vec<usize>,
}

impl Default for CallTree {
    fn default() -> Self {
        Self {
            calls: vec![CallNode::default()],
            indexes: HashMap::new(),
        }
    }
}

impl CallTree {
    /// Adds a stack, root first.
    fn add(&mut self, stack: impl Iterator<Item = u64>, value: u64) {
        let mut node = 0;
        self.calls[node].value = self.calls[node].value.saturating_add(value);
        for name in stack {
            let next = self.calls.len();
            let child = *self.indexes.entry((node, name)).or_insert(next);
            if child == next {
                self.calls.push(CallNode {
                    name,
                    ..CallNode::default()
                });
                self.calls[node].calls.push(child);
            }
            node = child;
            self.calls[node].value = self.calls[node].value.saturating_add(value);
        }
    }

    fn tree<'a>(
        &self,
        at: usize,
        text: &impl Fn(u64) -> Result<&'a str, ProfileError>,
    ) -> Result<FlameNode<'a>, ProfileError> {
        let call = &self.calls[at];
        let is_seen = |at: &&usize| self.calls[**at].value > self.calls[0].value / PARTS;
        let calls = call.calls.iter().filter(is_seen);
        Ok(FlameNode {
            name: text(call.name)?,
            value: call.value,
            calls: calls
                .map(|at| self.tree(*at, text))
                .collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::delta::tests::profile, *};

    #[test]
    fn stacks_are_summed_from_the_root() {
        let bytes = profile(
            1,
            &[
                (&["parse", "main"], [0, 0, 0, 3]),
                (&["main"], [0, 0, 0, 1]),
                (&["read", "main"], [0, 0, 0, 4]),
            ],
        );
        let found = flame_graph(&bytes).unwrap();
        assert_eq!((found.kind, found.unit), ("inuse_space", "bytes"));
        let call = |name, value| FlameNode {
            name,
            value,
            calls: Vec::new(),
        };
        let main = FlameNode {
            calls: vec![call("parse", 3), call("read", 4)],
            ..call("main", 8)
        };
        assert_eq!(found.whole.value, 8);
        assert_eq!(found.whole.calls, [main]);
    }

    #[test]
    fn depth_is_limited() {
        let stack = vec!["again"; 10_000];
        let bytes = profile(1, &[(stack.as_slice(), [1; 4])]);
        let found = flame_graph(&bytes).unwrap();
        let mut at = &found.whole;
        let mut depth = 0;
        while let Some(call) = at.calls.first() {
            (at, depth) = (call, depth + 1);
        }
        assert_eq!(depth, DEPTH_MAX);
    }
}

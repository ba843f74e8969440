//! Lays out the component graph in columns, from sources to destinations, with few edge crossings.
//!
//! Each connected subgraph is laid out separately, below the previous one. An edge that spans
//! several columns gets a slot in each, so that it avoids the nodes between.

/// Node size and spacing.
pub(crate) const WIDTH: f64 = 204.0;
pub(crate) const HEIGHT: f64 = 42.0;
const GAP: f64 = 14.0;
const COLUMN_GAP: f64 = 52.0;

/// Height of an edge's slot in a column that it crosses.
const PASSING: f64 = 4.0;

/// Number of crossing-reduction sweeps. More make no visible difference.
const SWEEPS: usize = 6;

/// The positions of all nodes and edges.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct GraphLayout {
    pub(crate) width: f64,
    pub(crate) height: f64,
    /// The upper left corner of each node.
    pub(crate) nodes: Vec<(f64, f64)>,
    /// The points that each edge goes through, from node to node.
    pub(crate) edges: Vec<Vec<(f64, f64)>>,
}

/// A slot in a column, for a node or a crossing edge.
#[derive(Clone, Copy, Debug)]
struct ColumnSlot {
    column: usize,
    height: f64,
    /// The vertical centre.
    y: f64,
}

/// Lays out a graph with this many nodes and these edges.
pub(crate) fn layout(nodes: usize, edges: &[(usize, usize)]) -> GraphLayout {
    let columns = assign_columns(nodes, edges);
    let mut slots: Vec<ColumnSlot> = columns
        .iter()
        .map(|column| ColumnSlot {
            column: *column,
            height: HEIGHT,
            y: 0.0,
        })
        .collect();

    let mut links = Vec::new();
    let routes: Vec<Vec<usize>> = edges
        .iter()
        .map(|(from, to)| {
            let mut route = vec![*from];
            for column in columns[*from] + 1..columns[*to] {
                route.push(slots.len());
                slots.push(ColumnSlot {
                    column,
                    height: PASSING,
                    y: 0.0,
                });
            }
            route.push(*to);
            links.extend(route.windows(2).map(|pair| (pair[0], pair[1])));
            route
        })
        .collect();

    let neighbours = Neighbours::new(slots.len(), &links);
    let mut height = 0.0;
    for group in neighbours.groups() {
        height = arrange_group(&mut slots, &neighbours, &group, height) + GAP;
    }

    let x = |column: usize| column as f64 * (WIDTH + COLUMN_GAP);
    let through = |route: &Vec<usize>| {
        let last = route.len() - 1;
        let point = |(number, slot): (usize, &usize)| {
            let ColumnSlot { column, y, .. } = slots[*slot];
            match number {
                0 => vec![(x(column) + WIDTH, y)],
                _ if number == last => vec![(x(column), y)],
                _ => vec![(x(column), y), (x(column) + WIDTH, y)],
            }
        };
        route.iter().enumerate().flat_map(point).collect()
    };

    let last = columns
        .iter()
        .max()
        .map_or(0.0, |column| x(*column) + WIDTH);
    GraphLayout {
        width: last,
        height: (height - GAP).max(0.0),
        nodes: slots[..nodes]
            .iter()
            .map(|slot| (x(slot.column), slot.y - HEIGHT / 2.0))
            .collect(),
        edges: routes.iter().map(through).collect(),
    }
}

/// Assigns each node a column after all its predecessors, and moves sources next to their
/// consumers. Edges that close a cycle are ignored.
fn assign_columns(nodes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let mut columns = vec![0; nodes];
    // The longest path in an acyclic graph has fewer edges than the graph has nodes.
    for _ in 0..nodes {
        let mut changed = false;
        for (from, to) in edges {
            if columns[*to] <= columns[*from] && columns[*from] + 1 < nodes {
                columns[*to] = columns[*from] + 1;
                changed = true;
            }
        }
        if !changed {
            break;
        }
    }
    for node in 0..nodes {
        let is_source = edges.iter().all(|(_, to)| *to != node);
        let next = edges.iter().filter(|(from, _)| *from == node);
        if let Some(next) = next.map(|(_, to)| columns[*to]).min().filter(|_| is_source) {
            columns[node] = next.saturating_sub(1);
        }
    }
    columns
}

struct Neighbours {
    left: Vec<Vec<usize>>,
    right: Vec<Vec<usize>>,
}

impl Neighbours {
    fn new(slots: usize, links: &[(usize, usize)]) -> Self {
        let mut left = vec![Vec::new(); slots];
        let mut right = vec![Vec::new(); slots];
        for (from, to) in links {
            right[*from].push(*to);
            left[*to].push(*from);
        }
        Self { left, right }
    }

    /// Returns the connected subgraphs, largest first.
    fn groups(&self) -> Vec<Vec<usize>> {
        let mut seen = vec![false; self.left.len()];
        let mut groups = Vec::new();
        for start in 0..seen.len() {
            let mut group = Vec::new();
            let mut open = vec![start];
            while let Some(slot) = open.pop() {
                if !std::mem::replace(&mut seen[slot], true) {
                    group.push(slot);
                    open.extend(self.left[slot].iter().chain(&self.right[slot]));
                }
            }
            if !group.is_empty() {
                group.sort();
                groups.push(group);
            }
        }
        groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
        groups
    }
}

/// Positions a subgraph's slots vertically, starting at `top`. Returns its bottom edge.
fn arrange_group(
    slots: &mut [ColumnSlot],
    neighbours: &Neighbours,
    group: &[usize],
    top: f64,
) -> f64 {
    let last = group
        .iter()
        .map(|slot| slots[*slot].column)
        .max()
        .unwrap_or_default();
    let mut columns = vec![Vec::new(); last + 1];
    for slot in group {
        columns[slots[*slot].column].push(*slot);
    }
    for column in &columns {
        spread_column(slots, column, None);
    }

    for sweep in 0..SWEEPS {
        let (side, numbers): (_, Vec<usize>) = match sweep % 2 {
            0 => (&neighbours.left, (0..=last).collect()),
            _ => (&neighbours.right, (0..=last).rev().collect()),
        };
        for number in numbers {
            let target_y = |slot: usize| {
                let around = &side[slot];
                let sum: f64 = around.iter().map(|other| slots[*other].y).sum();
                match around.len() {
                    0 => slots[slot].y,
                    many => sum / many as f64,
                }
            };
            let mut targets: Vec<(usize, f64)> = columns[number]
                .iter()
                .map(|slot| (*slot, target_y(*slot)))
                .collect();
            targets.sort_by(|one, other| one.1.total_cmp(&other.1));
            columns[number] = targets.iter().map(|(slot, _)| *slot).collect();
            let targets: Vec<f64> = targets.into_iter().map(|(_, target)| target).collect();
            spread_column(slots, &columns[number], Some(&targets));
        }
    }

    let upper = |slot: &usize| slots[*slot].y - slots[*slot].height / 2.0;
    let shift = top - group.iter().map(upper).fold(f64::INFINITY, f64::min);
    let mut end = top;
    for slot in group {
        let slot = &mut slots[*slot];
        slot.y += shift;
        end = f64::max(end, slot.y + slot.height / 2.0);
    }
    end
}

/// Places a column's slots as close to their preferred positions as their order and heights allow.
/// This is a least-squares fit by the pool-adjacent-violators algorithm.
fn spread_column(slots: &mut [ColumnSlot], column: &[usize], targets: Option<&[f64]>) {
    let mut offset = 0.0;
    let mut offsets = Vec::with_capacity(column.len());
    for (number, slot) in column.iter().enumerate() {
        if let Some(before) = number.checked_sub(1) {
            offset += (slots[column[before]].height + slots[*slot].height) / 2.0 + GAP;
        }
        offsets.push(offset);
    }

    // Runs of adjacent slots, each with the sum of its preferred positions and its length.
    let mut blocks: Vec<(f64, usize)> = Vec::new();
    for (number, offset) in offsets.iter().enumerate() {
        let target = targets.map_or(0.0, |targets| targets[number] - offset);
        blocks.push((target, 1));
        while let [.., before, last] = blocks.as_slice()
            && before.0 / before.1 as f64 > last.0 / last.1 as f64
        {
            let joined = (before.0 + last.0, before.1 + last.1);
            blocks.truncate(blocks.len() - 2);
            blocks.push(joined);
        }
    }

    let starts = blocks
        .iter()
        .flat_map(|(sum, many)| std::iter::repeat_n(sum / *many as f64, *many));
    for ((slot, offset), start) in column.iter().zip(&offsets).zip(starts) {
        slots[*slot].y = start + offset;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_flows_from_left_to_right() {
        // 0 -> 1 -> 2 -> 3, 0 -> 3, 4 -> 3; 5 alone.
        let edges = [(0, 1), (1, 2), (2, 3), (0, 3), (4, 3)];
        let layout = layout(6, &edges);
        for (from, to) in edges {
            assert!(
                layout.nodes[from].0 + WIDTH < layout.nodes[to].0,
                "{from} {to}"
            );
        }
        assert_eq!(
            layout.nodes[4].0, layout.nodes[2].0,
            "a source is next to its consumer"
        );

        for one in 0..6 {
            for other in 0..one {
                let (x, y) = layout.nodes[one];
                let (u, v) = layout.nodes[other];
                assert!(x != u || (y - v).abs() >= HEIGHT, "{one} covers {other}");
            }
        }

        let passing = &layout.edges[3];
        assert_eq!(
            passing.len(),
            6,
            "the edge has a slot in both columns that it crosses"
        );
        let bottom = layout
            .nodes
            .iter()
            .map(|node| node.1 + HEIGHT)
            .fold(0.0, f64::max);
        assert!(
            (bottom - layout.height).abs() < 0.01,
            "{bottom} {}",
            layout.height
        );
    }

    #[test]
    fn empty_and_cyclic_graphs_are_laid_out() {
        assert_eq!(layout(0, &[]), GraphLayout::default());
        let circle = layout(2, &[(0, 1), (1, 0)]);
        assert_eq!((circle.nodes.len(), circle.edges.len()), (2, 2));
        assert_eq!(layout(1, &[(0, 0)]).nodes.len(), 1);
    }
}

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
    let columns = columns(nodes, edges);
    let mut places: Vec<ColumnSlot> = columns
        .iter()
        .map(|column| ColumnSlot {
            column: *column,
            height: HEIGHT,
            y: 0.0,
        })
        .collect();
    let mut links = Vec::new();
    let ways: Vec<Vec<usize>> = edges
        .iter()
        .map(|(from, to)| {
            let mut way = vec![*from];
            for column in columns[*from] + 1..columns[*to] {
                way.push(places.len());
                places.push(ColumnSlot {
                    column,
                    height: PASSING,
                    y: 0.0,
                });
            }
            way.push(*to);
            links.extend(way.windows(2).map(|pair| (pair[0], pair[1])));
            way
        })
        .collect();
    let neighbours = Neighbours::new(places.len(), &links);
    let mut height = 0.0;
    for group in neighbours.groups() {
        height = arrange(&mut places, &neighbours, &group, height) + GAP;
    }
    let x = |column: usize| column as f64 * (WIDTH + COLUMN_GAP);
    let through = |way: &Vec<usize>| {
        let last = way.len() - 1;
        let point = |(number, place): (usize, &usize)| {
            let ColumnSlot { column, y, .. } = places[*place];
            match number {
                0 => vec![(x(column) + WIDTH, y)],
                _ if number == last => vec![(x(column), y)],
                _ => vec![(x(column), y), (x(column) + WIDTH, y)],
            }
        };
        way.iter().enumerate().flat_map(point).collect()
    };
    let last = columns
        .iter()
        .max()
        .map_or(0.0, |column| x(*column) + WIDTH);
    GraphLayout {
        width: last,
        height: (height - GAP).max(0.0),
        nodes: places[..nodes]
            .iter()
            .map(|place| (x(place.column), place.y - HEIGHT / 2.0))
            .collect(),
        edges: ways.iter().map(through).collect(),
    }
}

/// Assigns each node a column after all its predecessors, and moves sources next to their
/// consumers. Edges that close a cycle are ignored.
fn columns(nodes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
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
    fn new(places: usize, links: &[(usize, usize)]) -> Self {
        let (mut left, mut right) = (vec![Vec::new(); places], vec![Vec::new(); places]);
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
            let (mut group, mut open) = (Vec::new(), vec![start]);
            while let Some(place) = open.pop() {
                if !std::mem::replace(&mut seen[place], true) {
                    group.push(place);
                    open.extend(self.left[place].iter().chain(&self.right[place]));
                }
            }
            if !group.is_empty() {
                group.sort_unstable();
                groups.push(group);
            }
        }
        groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
        groups
    }
}

/// Positions a subgraph's slots vertically, starting at `top`. Returns its bottom edge.
fn arrange(places: &mut [ColumnSlot], neighbours: &Neighbours, group: &[usize], top: f64) -> f64 {
    let last = group
        .iter()
        .map(|place| places[*place].column)
        .max()
        .unwrap_or_default();
    let mut columns = vec![Vec::new(); last + 1];
    for place in group {
        columns[places[*place].column].push(*place);
    }
    for column in &columns {
        spread(places, column, None);
    }
    for sweep in 0..SWEEPS {
        let (side, numbers): (_, Vec<usize>) = match sweep % 2 {
            0 => (&neighbours.left, (0..=last).collect()),
            _ => (&neighbours.right, (0..=last).rev().collect()),
        };
        for number in numbers {
            let wished = |place: usize| {
                let around = &side[place];
                let sum: f64 = around.iter().map(|other| places[*other].y).sum();
                match around.len() {
                    0 => places[place].y,
                    many => sum / many as f64,
                }
            };
            let mut wishes: Vec<(usize, f64)> = columns[number]
                .iter()
                .map(|place| (*place, wished(*place)))
                .collect();
            wishes.sort_by(|one, other| one.1.total_cmp(&other.1));
            columns[number] = wishes.iter().map(|(place, _)| *place).collect();
            let wishes: Vec<f64> = wishes.into_iter().map(|(_, wish)| wish).collect();
            spread(places, &columns[number], Some(&wishes));
        }
    }
    let upper = |place: &usize| places[*place].y - places[*place].height / 2.0;
    let shift = top - group.iter().map(upper).fold(f64::INFINITY, f64::min);
    let mut end = top;
    for place in group {
        let place = &mut places[*place];
        place.y += shift;
        end = f64::max(end, place.y + place.height / 2.0);
    }
    end
}

/// Places a column's slots as close to their preferred positions as their order and heights allow.
/// This is a least-squares fit by the pool-adjacent-violators algorithm.
fn spread(places: &mut [ColumnSlot], column: &[usize], wishes: Option<&[f64]>) {
    let mut offset = 0.0;
    let mut offsets = Vec::with_capacity(column.len());
    for (number, place) in column.iter().enumerate() {
        if let Some(before) = number.checked_sub(1) {
            offset += (places[column[before]].height + places[*place].height) / 2.0 + GAP;
        }
        offsets.push(offset);
    }
    // Runs of adjacent slots, each with the sum of its preferred positions and its length.
    let mut blocks: Vec<(f64, usize)> = Vec::new();
    for (number, offset) in offsets.iter().enumerate() {
        let wish = wishes.map_or(0.0, |wishes| wishes[number] - offset);
        blocks.push((wish, 1));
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
    for ((place, offset), start) in column.iter().zip(&offsets).zip(starts) {
        places[*place].y = start + offset;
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
                let ((x, y), (u, v)) = (layout.nodes[one], layout.nodes[other]);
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

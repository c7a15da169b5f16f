//! The tree of a search as a flat list in prefix order, with numbers in place of its literals.

use super::literals::Found;
use enroute_filter::keys::{Literal, Tree};

/// An inner node has the position after its last descendant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Node {
    Literal(u32),
    Not { end: u32 },
    All { end: u32 },
    Any { end: u32 },
}

pub(super) fn compile(tree: Tree, number_of: &mut dyn FnMut(Literal) -> u32) -> Box<[Node]> {
    let mut program = Vec::new();
    append(tree, number_of, &mut program);
    program.into()
}

fn append(tree: Tree, number_of: &mut dyn FnMut(Literal) -> u32, program: &mut Vec<Node>) {
    let (node, parts): (fn(u32) -> Node, _) = match tree {
        Tree::Literal(literal) => return program.push(Node::Literal(number_of(literal))),
        Tree::Not(inner) => (|end| Node::Not { end }, vec![*inner]),
        Tree::All(parts) => (|end| Node::All { end }, parts),
        Tree::Any(parts) => (|end| Node::Any { end }, parts),
    };
    let start = program.len();
    program.push(node(0));
    for part in parts {
        append(part, number_of, program);
    }
    program[start] = node(program.len() as u32);
}

/// Returns the literals, with repetitions.
pub(super) fn literals(program: &[Node]) -> impl Iterator<Item = u32> {
    program.iter().filter_map(|node| if let Node::Literal(number) = node { Some(*number) } else { None })
}

#[inline]
fn end(program: &[Node], start: usize) -> usize {
    match program[start] {
        Node::Literal(_) => start + 1,
        Node::Not { end } | Node::All { end } | Node::Any { end } => end as usize,
    }
}

/// Returns the positions of adjacent subtrees, from `next` up to `limit`.
#[inline]
fn siblings(program: &[Node], mut next: usize, limit: usize) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let start = Some(next).filter(|start| *start < limit)?;
        next = end(program, start);
        Some(start)
    })
}

/// Returns the positions of subtrees of which one must hold.
pub(super) fn alternatives(program: &[Node]) -> impl Iterator<Item = usize> {
    siblings(program, usize::from(matches!(program[0], Node::Any { .. })), program.len())
}

pub(super) fn holds(program: &[Node], start: usize, found: &Found) -> bool {
    // Most parts are literals, which need no call.
    let part_holds =
        |at| if let Node::Literal(number) = program[at] { found.has(number) } else { holds(program, at, found) };
    match program[start] {
        Node::Literal(number) => found.has(number),
        Node::Not { .. } => !part_holds(start + 1),
        Node::All { end } => siblings(program, start + 1, end as usize).all(part_holds),
        Node::Any { end } => siblings(program, start + 1, end as usize).any(part_holds),
    }
}

/// Appends the cheapest literals of which one occurs if a subtree holds. Returns their cost, which is infinite if
/// there are no such literals.
///
/// The cost is a sum of squares. With a plain sum, 500 rare literals would cost as much as one that 500 searches share,
/// and an event with that one would evaluate all of those searches.
pub(super) fn choose_keys(program: &[Node], start: usize, cost_of: &dyn Fn(u32) -> u64, keys: &mut Vec<u32>) -> f64 {
    let parts = siblings(program, start + 1, end(program, start));
    match program[start] {
        Node::Literal(number) => {
            keys.push(number);
            let cost = cost_of(number) as f64;
            cost * cost
        }
        Node::Not { .. } => f64::INFINITY,
        Node::Any { .. } => parts.map(|part| choose_keys(program, part, cost_of, keys)).sum(),
        Node::All { .. } => {
            let first = keys.len();
            parts.fold(f64::INFINITY, |least, part| {
                let middle = keys.len();
                let cost = choose_keys(program, part, cost_of, keys);
                keys.drain(if cost < least { first..middle } else { middle..keys.len() });
                cost.min(least)
            })
        }
    }
}

//! Finds the centre of a network, where the shared tree has its root.

use crate::oracle::paths::Graph;
use std::cmp::Reverse;

/// In a larger network, distances are measured to an even sample of this many brokers, so the work is not quadratic.
const MAX_LANDMARKS: usize = 256;

/// The rank of each broker, from 0 for the one whose farthest broker is nearest. The sum of the distances and then the
/// name break ties, so the order of the brokers in a file does not matter.
pub(super) fn ranks(graph: &Graph, names: &[String]) -> Vec<usize> {
    let mut brokers = Vec::from_iter(0..names.len());
    brokers.sort_by_key(|&broker| &names[broker]);
    // The centre of a partitioned network is that of its largest part.
    let mut remoteness = vec![(Reverse(0), 0, 0); names.len()];
    for &landmark in brokers.iter().step_by(names.len().div_ceil(MAX_LANDMARKS)) {
        for ((Reverse(reached), farthest, sum), distance) in remoteness.iter_mut().zip(graph.distances(landmark)) {
            if let Some(distance) = distance {
                *reached += 1;
                *farthest = distance.max(*farthest);
                *sum += distance;
            }
        }
    }
    brokers.sort_by_key(|&broker| remoteness[broker]);
    let mut ranks = vec![0; names.len()];
    for (rank, broker) in brokers.into_iter().enumerate() {
        ranks[broker] = rank;
    }
    ranks
}

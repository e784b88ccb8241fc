//! Which nodes are the replicas of a key: the ring with which Ringdove founds a cluster.

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Partition, Ring, Token};
use ringdove_protocol::testing::rings;

use super::key;

/// The founding ring of a number of nodes.
pub struct Placement(Ring);

impl Placement {
    pub fn new(nodes: u8) -> Self {
        Placement(rings::ring_of((1..=nodes.into()).map(rings::member)))
    }

    /// Whether these are the replica sets of all partitions.
    pub fn is(&self, replica_sets: impl Iterator<Item = impl Iterator<Item = usize>>) -> bool {
        let positions =
            |it: &Partition| Vec::from_iter(it.row.iter().map(|it| usize::from(it.0) - 1));
        self.0.partitions.iter().map(positions).eq(replica_sets.map(Vec::from_iter))
    }

    /// The replicas of a key, as the positions of their nodes in the order of the members.
    pub fn replicas(&self, number: u32) -> [u8; 3] {
        let key = Key::new("default", &key(number)).expect("a short key");
        let replica_set = self.0.replica_set(Token::of(&key).slot());
        std::array::from_fn(|at| replica_set[at].0 as u8 - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_is_the_first_replica_of_its_share_of_the_keys() {
        let (placement, mut firsts) = (Placement::new(12), [0; 12]);
        for number in 0..12_000 {
            let [first, second, third] = placement.replicas(number);
            assert!(first != second && second != third && first != third);
            firsts[usize::from(first)] += 1;
        }
        assert!(firsts.iter().all(|count| (850..1_150).contains(count)), "{firsts:?}");
    }
}

//! Typed failures from end to end: their fields reach the client through a forwarding node.

use ringdove::client::{FailureReason, Level, ProposedChange, Question, RequestError, RingRequest};
use ringdove::rt;

use super::{Cluster, key};

#[test]
fn a_reason_keeps_its_fields_through_every_node() {
    // With four members and three replicas, one node forwards each key.
    let cluster = Cluster::shared_of_four();
    for node in 0..4 {
        let client = cluster.client(node);
        match rt::block_on(client.get(&cluster.key("ann")).level(Level::Count(9)).send()) {
            Err(RequestError::Refused(FailureReason::LevelTooHigh {
                level: Level::Count(9),
                needed: 9,
                replicas: 3,
                ..
            })) => {}
            other => panic!("n{node}: {other:?}"),
        }
    }
}

#[test]
fn a_refused_ring_change_has_its_problem_and_remedy_as_fields() {
    let cluster = Cluster::start(&[1, 1]);
    // The leader finds that the plan is stale, and one of the two nodes is not the leader.
    for node in 0..2 {
        let client = cluster.client(node);
        let changes = vec![ProposedChange::Rebalance];
        let asked = rt::block_on(client.ask(Question::Change { basis: "stale".into(), changes }));
        let Err(RequestError::Refused(FailureReason::RingRequestRefused {
            request: RingRequest::Change,
            problem,
            remedy,
            ..
        })) = asked
        else {
            panic!("n{node}: {asked:?}")
        };
        assert_eq!((&*problem, &*remedy), ("plan stale no longer holds", "plan the change again"));
    }
}

#[test]
fn a_write_that_the_fast_path_sheds_has_a_reason_too() {
    let cluster = Cluster::start_with(&[1], |config| config.limits.request_bytes = Some(500));
    let shed = rt::block_on(cluster.client(0).put(&key("ann"), vec![0; 501]).send());
    assert!(
        matches!(shed, Err(RequestError::Refused(FailureReason::InFlightLimit { .. }))),
        "{shed:?}"
    );
}

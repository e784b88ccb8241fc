//! The control machine: founding, heartbeats, gossip, rings, and their datagrams.
//!
//! Membership protocols have fallen into the same traps again and again. Each has tests here:
//!
//! 1. Ghosts: removed nodes return, or never go. `traps::ghosts`, and `ghosts` in the module
//!    `control::gossip`.
//! 2. A restart loses to old claims that the node is down. `gossip::mass_restart`.
//! 3. A network partition outlasts the memory of the other side. `gossip::long_split`,
//!    `gossip::a_split_of_sixty_heals`.
//! 4. Messages grow with the cluster. `gossip::size_5000`. The simulated network also refuses long
//!    datagrams in every test.
//! 5. Gossip storms. `gossip::quiesce`, `traps::a_crowd_that_restarts_is_quiet_again`.
//! 6. Generation numbers are taken from wall clocks. `traps::clock_chaos`.
//! 7. A paused node declares others down. `gossip::pause_sweep`,
//!    `liveness::a_paused_node_suspects_no_member`.
//! 8. Addresses serve as identities. `gossip::addr_chaos`,
//!    `liveness::a_member_that_moved_is_found_again`,
//!    `liveness::a_cluster_that_moved_as_a_whole_is_found_through_names`.
//! 9. Two processes have one ID, or a disk is an old copy.
//!    `liveness::a_copied_directory_is_noticed`, `liveness::a_disk_that_went_back_is_noticed`.
//! 10. There are two leaders. `liveness::splits_heal`,
//!     `joining::a_join_survives_the_loss_of_leaders`. Every step of a vote is tested in the module
//!     `control::register` and in the simulator.
//! 11. Ring changes rest on views that differ, or hang on one dead node.
//!     `joining::no_node_joins_without_a_majority_and_status_says_so`,
//!     `joining::a_join_survives_the_loss_of_leaders`, `traps::ring_ops`, the module `outages`, and
//!     the simulator's profile `ring`.
//! 12. Anti-entropy depends on order, or starves. `traps::anti_entropy`,
//!     `traps::essentials_before_bulk`.
//! 13. Network errors, malformed bytes or hostile members end the event loop.
//!     `gossip::hostile_members`, `datagrams::no_bytes_are_too_strange`,
//!     `datagrams::malformed_datagrams_stop_no_node`. In the tests of the server: `startup_gate`,
//!     `hostile` and `split::a_node_whose_interface_went_away…`.
//! 14. A start during a network partition founds a second cluster. `traps::no_second_cluster`,
//!     `founding::missing_founders_are_named_and_time_alone_changes_nothing`, the module `seeds`.
//! 15. In small clusters, random probing leaves a member out.
//!     `detector::small_clusters_probe_every_member`.
//! 16. Frequently changing values are gossiped. `traps::hot_soft_state`.
//! 17. A bad value hangs its reader. `gossip::hostile_members`. The machine returns effects and
//!     calls nothing.

mod actor_gc;
mod apart;
mod breakage;
mod change_requests;
mod changes;
mod clocks;
mod copies;
mod datagrams;
mod detector;
mod founding;
mod gossip;
mod joining;
mod liveness;
#[path = "../../../tools/sim/src/machines/mod.rs"]
mod machines;
mod net;
mod outages;
mod partial_cuts;
mod planning;
#[allow(dead_code, reason = "the simulator uses more of its methods")]
#[path = "../../../tools/sim/src/random.rs"]
mod random;
mod readiness;
mod replacements;
mod reports;
mod restored;
mod salvaged;
mod seeds;
mod slowness;
mod stalls;
mod traps;
mod upgrades;
mod voting;

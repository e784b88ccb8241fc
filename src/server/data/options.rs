//! Settings of a node that [`NodeConfig`](super::config::NodeConfig) does not have.

/// Further settings of a node, for [`Node::start_with`](crate::server::Node::start_with). Later releases add fields.
///
/// ```
/// use ringdove::server::NodeOptions;
///
/// let mut options = NodeOptions::default();
/// options.hold_protocol = true;
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Whether this node keeps its cluster from switching to a newer protocol, so that members can go back to the
    /// release that they ran before.
    pub hold_protocol: bool,
}

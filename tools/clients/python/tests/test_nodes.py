"""The choice of nodes, from lists of members."""

from ringdove._nodes import Nodes, address_of


def members(me, **states):
    """A state is U, D or slow, followed by the zone. The member `n1` is at 10.0.0.1."""
    return [
        {"id": name, "addr": f"10.0.0.{name[1:]}:7400", "me": name == me, "zone": it[-1], "state": "DN" if it[0] == "D" else "UN", "latency": {"slow": it[0] == "s"}}
        for name, it in states.items()
    ]


def connected(endpoint="10.0.0.1", scheme="http", **states):
    nodes = Nodes([address_of(endpoint, scheme)], discovers=True)
    nodes.learn(nodes.best(), members("n1", **states))
    return nodes


def discover(nodes, hidden=(), **states):
    for node in nodes.to_ask(0):
        node.is_asked = False
        if node.member not in hidden:
            nodes.learn(node, members(node.member, **states))


def order(nodes):
    tried = set()
    return [nodes.choose(tried).member for _ in range(5) if nodes.best(tried)]


def test_a_member_is_used_once_it_has_answered_and_by_its_state_speed_and_zone():
    states = {"n1": "slow w", "n2": "U e", "n3": "U w", "n4": "D w", "n5": "U w"}
    nodes = connected(**states)
    assert order(nodes) == ["n1"]
    discover(nodes, hidden=["n5"], **states)
    assert order(nodes) == ["n3", "n2", "n1", "n4"]


def test_a_client_returns_to_the_zone_of_its_endpoint():
    nodes = connected(n1="U w", n2="U e")
    discover(nodes, n1="U w", n2="U e")
    nodes.set_reachable(nodes.best(), False)
    discover(nodes, hidden=["n1"], n1="D w", n2="U e")
    assert order(nodes) == ["n2"]
    discover(nodes, n1="U w", n2="U e")
    assert order(nodes) == ["n1", "n2"]


def test_programs_spread_over_equal_members():
    states, chosen = {"n1": "U w", "n2": "U w", "n3": "U w"}, set()
    for _ in range(200):
        nodes = connected(**states)
        discover(nodes, **states)
        chosen.add(nodes.best().member)
    assert chosen == states.keys()


def test_a_member_may_have_the_certificate_of_an_endpoint():
    nodes = connected("db.example.com", "https", n1="U w", n2="U w")
    assert [it.tls_name for it in nodes.addresses(nodes.to_ask(0)[-1])] == ["10.0.0.2", "db.example.com"]

"""Most tests share one node, and each has buckets of its own name."""

import pytest
from ringdove.testing import Cluster


@pytest.fixture(scope="session")
def node():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def db(node):
    # A busy machine must cause no error.
    return node.connect(timeout=30, name="zoë")


@pytest.fixture
def name(request):
    return request.node.name[-40:]


@pytest.fixture
def bucket(db, name):
    return db.bucket(name)

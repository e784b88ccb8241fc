"""The fixtures that pytest finds once this package is installed."""

from collections.abc import Generator

import pytest

from ._blocking import Client
from .testing import Cluster


@pytest.fixture
def ringdove_db() -> Generator[Client]:
    """A client of a new, empty node."""
    with Cluster() as cluster:
        yield cluster.connect()


@pytest.fixture
def ringdove_cluster() -> Generator[Cluster]:
    """Three new nodes, which the test can split, heal and kill."""
    with Cluster(3) as cluster:
        yield cluster

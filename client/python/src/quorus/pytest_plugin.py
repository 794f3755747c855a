"""Fixtures that start a real node. pytest loads them by itself when the package is installed."""

from collections.abc import Iterator

import pytest

from quorus import Client
from quorus.testing import DevCluster


@pytest.fixture(scope="session")
def quorus_cluster() -> Iterator[DevCluster]:
    """A cluster of one node, which all tests share. ``with quorus_cluster.serving(worker):`` connects a worker."""
    with DevCluster() as cluster:
        yield cluster


@pytest.fixture
def quorus_client(quorus_cluster: DevCluster) -> Iterator[Client]:
    """A client of ``quorus_cluster``."""
    with quorus_cluster.client() as client:
        yield client

"""Each library plays the vectors of durable functions. Those of one library run side by side."""

import contextlib
import functools
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from player import Crew, Function

from harness import ROOT

VECTORS = json.loads((ROOT / "client/conformance/vectors/functions.json").read_text())["vectors"]
# More would spend the machine on asking for the state of runs.
AT_ONCE = 10
# The share of the vectors that `make test` plays.
ONE_IN = 6


def fate_of_worker(vector):
    return next((action["worker"] for action in vector.get("script", []) if "worker" in action), None)


def play_all(suite, library, vectors):
    """Returns the ended play of each vector, by name."""

    def play(vector, crew=None):
        try:
            Function(suite, library, crew.queue if crew else library.name, vector).play(crew)
        finally:
            if crew:
                crew.leave()

    plays = {}
    with contextlib.ExitStack() as stack:
        for fate, use, later in [("kill", "own", {}), ("swap options", "elsewhere", {"QUORUS_SWAP_OPTIONS": "1"})]:
            if members := [vector for vector in vectors if fate_of_worker(vector) == fate]:
                crew = stack.enter_context(Crew(suite, library, f"{library.name}-{use}", len(members), **later))
                threads = stack.enter_context(ThreadPoolExecutor(len(members)))
                plays |= {vector["name"]: threads.submit(play, vector, crew) for vector in members}
        threads = stack.enter_context(ThreadPoolExecutor(AT_ONCE))
        others = [vector for vector in vectors if vector["name"] not in plays and not vector.get("alone")]
        plays |= {vector["name"]: threads.submit(play, vector) for vector in others}
    with ThreadPoolExecutor(1) as thread:
        plays |= {vector["name"]: thread.submit(play, vector) for vector in vectors if vector.get("alone")}
    return plays


@pytest.fixture(scope="module")
def plays(request, suite):
    """Plays all selected vectors of a library when a test asks for the first."""
    selected = [item.callspec.params for item in request.session.items if "plays" in item.fixturenames]

    @functools.cache
    def of(name):
        cases = [case for case in selected if case["library"].name == name]
        return play_all(suite, cases[0]["library"], [case["vector"] for case in cases])

    return of


def case(number, vector):
    marks = [] if vector.get("basic") else [pytest.mark.not_rust]
    if number % ONE_IN or vector.get("alone"):
        marks.append(pytest.mark.slow)
    return pytest.param(vector, id=vector["name"], marks=marks)


@pytest.mark.parametrize("vector", [case(number, vector) for number, vector in enumerate(VECTORS)])
def test_vector(plays, library, vector):
    plays(library.name)[vector["name"]].result()

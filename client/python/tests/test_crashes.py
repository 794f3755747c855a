"""Random functions with a crash at each point, on the real journal code in memory.

Each step records what the function had seen when it called the step. Whoever gets the result compares that with what
it has seen itself. So all attempts together must be one execution that could have happened without a crash.
"""

import asyncio
import contextlib
import inspect
import itertools
import json
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorus
from quorus._durable import journal, matching, rules
from quorus._durable import play as playing
from quorus._durable.memory import Memory, World
from quorus._worker.job import Blocked, running_future

SEEDS = range(10)


def program(rng, ids, depth, *, may_wait=True, kinds=("race", "cancelling race")):
    """Returns a list of nodes. Only one of the branches that run side by side waits."""
    nodes = []
    for _ in range(rng.randint(1, 3)):
        kind = rng.choice(["step", "failing", *kinds, *["wait"] * may_wait, *["side by side"] * 3 * (depth > 0)])
        if kind == "side by side":
            waits = [may_wait, False, False][: rng.randint(2, 3)]
            nodes.append((kind, [program(rng, ids, depth - 1, may_wait=one, kinds=kinds) for one in waits]))
        else:
            nodes.append((kind, [next(ids) for _ in range(2)]))
    return nodes


class Execution:
    """One run. The append with the number `crash // 2` ends its attempt, before or after it is stored."""

    def __init__(self, seed, crash, *, shows_ids):
        self.rng, self.crash, self.shows_ids = random.Random(f"{seed} {crash}"), crash, shows_ids
        self.appends, self.stored, self.problems, self.has_crashed = 0, [], [], False

    def play(self, function):
        append, execute = playing._Memory.append, playing._execute

        def crashing(memory, offset, entries):
            self.stored, self.appends = memory.journal, self.appends + 1
            is_crash = self.appends - 1 == self.crash // 2
            if not is_crash or self.crash % 2:
                append(memory, offset, entries)
            answer = running_future()
            if is_crash:
                self.has_crashed = True
                answer.set_exception(quorus.Cancelled())
            elif inspect.iscoroutinefunction(function):
                self.later(self.rng.choice([0, 5, 50]), answer)
            else:
                answer.set_result(None)
            return answer

        def attempt(*arguments):
            self.has_crashed = False
            ended = execute(*arguments)
            return quorus.Released() if self.has_crashed else ended

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(playing._Memory, "append", crashing)
            patch.setattr(playing, "_execute", attempt)
            played = playing.play(function)
        assert not self.problems
        assert played.status == "succeeded", played.failure

    def later(self, turns, answer):
        if turns:
            asyncio.get_running_loop().call_soon(self.later, turns - 1, answer)
        else:
            answer.set_result(None)

    def effect(self, id, seen, fails):
        texts = [entry.failure.message if entry.failure else entry.value and entry.value.data for entry in self.stored]
        if any(f"<{id}>" in str(text) for text in texts):
            self.problems.append(f"the recorded step {id} is called again")
        result = json.dumps([f"<{id}>", seen])
        if fails and self.rng.random() < 0.7:
            raise ConnectionError(result)
        return result

    def check(self, id, seen, result):
        if json.loads(result) != [f"<{id}>", seen]:
            self.problems.append(f"step {id} after {seen} got {result}")

    def run_async(self, nodes):
        async def function(ctx):
            log = []

            async def step(id, fails=False):
                seen = list(log)

                async def execute(*_):
                    for _ in range(self.rng.choice([0, 3, 40, 90])):
                        await asyncio.sleep(0)
                    return self.effect(id, seen, fails)

                # Like a time, the attempt differs without being a reason to fail.
                try:
                    result = await ctx.step("ab"[id % 3 // 2], execute, ctx.attempt)
                    log.append(id)
                except ConnectionError as error:
                    result = str(error)
                    log.append(-id)
                self.check(id, seen, result)
                return log[-1] > 0

            async def run(nodes):
                for kind, parts in nodes:
                    if kind == "side by side":
                        await asyncio.gather(*map(run, parts))
                    elif kind == "wait":
                        await ctx.wait(60)
                        log.append(f"woke {parts[0]}")
                    elif kind.endswith("race"):
                        tasks = [asyncio.create_task(step(id)) for id in parts]
                        done, others = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                        log.append([task in done for task in tasks])
                        for task in others if kind == "cancelling race" else ():
                            task.cancel()
                    elif not await step(parts[0], kind == "failing"):
                        await step(parts[1])

            await run(nodes)
            await step(1000)

        with pytest.MonkeyPatch.context() as patch:
            if not self.shows_ids:
                patch.setattr("quorus._durable.marks._scalars", lambda *_: iter(()))
            self.play(function)

    def run_threads(self, nodes):
        # A step that refers to this object would have its counters in its fingerprint.
        effect = self.effect

        def function(ctx):
            def step(id, log, fails=False):
                seen = list(log)

                def execute(_):
                    time.sleep(random.random() / 1000)
                    return effect(id, seen, fails)

                try:
                    result = ctx.step("a", execute, id)
                    log.append(id)
                except ConnectionError as error:
                    result = str(error)
                    log.append(-id)
                self.check(id, seen, result)
                return log[-1] > 0

            def run(nodes):
                log = []
                for kind, parts in nodes:
                    time.sleep(self.rng.random() / 1000)
                    if kind == "side by side":
                        with ThreadPoolExecutor(3) as pool:
                            log += pool.map(run, parts)
                    elif kind == "wait":
                        ctx.wait(60)
                    elif not step(parts[0], log, kind == "failing"):
                        step(parts[1], log)
                return log

            step(1000, run(nodes))

        self.play(function)


def crash_everywhere(seed, *, threads=False):
    nodes = program(random.Random(seed), itertools.count(1), 1, **({"kinds": ()} if threads else {}))
    for crash in itertools.count():
        # Without any values in the fingerprints, the order alone must be right.
        execution = Execution(seed, crash, shows_ids=seed % 2 == 0)
        (execution.run_threads if threads else execution.run_async)(nodes)
        if execution.appends <= crash // 2:
            return


@pytest.mark.parametrize("seed", SEEDS)
def test_a_crash_at_any_point_changes_nothing(seed):
    crash_everywhere(seed)


@pytest.mark.parametrize("seed", [1, 3, 4])
def test_a_crash_at_any_point_changes_nothing_for_threads(seed, monkeypatch):
    monkeypatch.setattr(rules, "QUIET", 0.005)
    monkeypatch.setattr(journal, "_THREAD_TURN", 0.001)
    crash_everywhere(seed, threads=True)


class Deploy(Execution):
    """A repairable function whose code changes at the crash. `how` says what happens to the node at `place`."""

    def __init__(self, seed, crash, how):
        super().__init__(seed, crash, shows_ids=True)
        self.how, self.is_new, self.ways, self.verdicts = how, False, set(), []

    def run(self, nodes, place):
        async def function(ctx):
            log = []

            async def step(id, name="a"):
                seen = list(log)
                self.check(id, seen, await ctx.with_undo(undo).step(name, self.effect, id, seen, False))
                log.append(id)

            def wait(id):
                return [lambda: ctx.wait(id), lambda: ctx.child("child", id), lambda: ctx.receive(f"s{id % 2}", 99)][
                    id % 3
                ]()

            async def run(nodes):
                for kind, parts in nodes:
                    if kind == "side by side":
                        await asyncio.gather(*map(run, parts))
                    elif kind.endswith("race"):
                        tasks = [asyncio.create_task(wait(id)) for id in parts]
                        done, others = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                        log.append([task in done for task in tasks])
                        for task in others if kind == "cancelling race" else ():
                            task.cancel()
                    elif kind == "wait":
                        log.append(str(await wait(parts[0])))
                    else:
                        await step(parts[0])

            await run(nodes[:place])
            if self.is_new and self.how == "patched" and ctx.patched("change"):
                self.ways.add("new")
                await step(2000, "new")
            else:
                self.ways |= {"old"} if self.is_new else set()
                await step(1000, "renamed" if self.is_new and self.how == "renamed" else "old")
                await run(nodes[place : place + 1])
            await run(nodes[place + 1 :])
            await step(3000)

        def undo(_): ...

        def attempt(handler, job, memory):
            ended = execute(handler, job, memory)
            self.is_new |= self.has_crashed
            return ended

        def compared(handler, job, memory):
            if not self.is_new or self.verdicts:
                return attempt(handler, job, memory)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(Memory, "append", append)
                replayed = execute(handler, job._replace(only_replays=True), Memory(World(0)))
            ended = attempt(handler, job, memory)
            self.verdicts = [isinstance(replayed, Blocked), isinstance(ended, Blocked)]
            # This is the rollback.
            self.is_new = not isinstance(ended, Blocked)
            return ended if self.is_new else quorus.Released()

        execute, append, play = playing._execute, Memory.append, playing.play
        signals = [playing.Send(f"s{number % 2}", number, at=number) for number in range(4)]
        quorus.Worker().task(repairable=True, undo=[undo], children=["child"])(function)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(playing, "_execute", compared)
            patch.setattr(playing, "play", lambda task: play(task, signals=signals, children={"child": 1}))
            self.play(function)


@pytest.mark.parametrize("how", ["patched", "renamed"])
@pytest.mark.parametrize("seed", [0, 1, 2, 4])
@pytest.mark.slow
def test_code_may_change_at_any_point_and_a_replay_says_whether_it_fits(seed, how):
    rng = random.Random(seed)
    nodes = program(rng, itertools.count(1), 1) + program(rng, itertools.count(50), 1)
    place, ways, verdicts = rng.randrange(len(nodes)), set(), set()
    for crash in itertools.count():
        deploy = Deploy(seed, crash, how)
        deploy.run(nodes, place)
        if deploy.appends <= crash // 2:
            break
        assert len(deploy.ways) <= 1
        assert len(set(deploy.verdicts)) == 1
        ways, verdicts = ways | deploy.ways, verdicts | {*deploy.verdicts}
    assert (ways, verdicts) == (({"old", "new"}, {False}) if how == "patched" else ({"old"}, {False, True}))


MISTAKES = {
    "entries come in the order of calls": ("_in_order(slots)", "deque(sorted(_in_order(slots), key=by_call))"),
    "a failure loses its position": ("_replace(position=self._got)", "_replace(position=len(self.entries) + 9)"),
    "a caught failure is not recorded": ("self.entries += self._unrecorded", "pass"),
}


@pytest.mark.parametrize(("right", "wrong"), MISTAKES.values(), ids=MISTAKES)
@pytest.mark.slow
def test_the_crashes_find_a_planted_mistake(monkeypatch, right, wrong):
    source = inspect.getsource(rules.Rules)
    assert source.count(right) == 1, "the rules have changed: plant this mistake in the new code"
    planted = dict(vars(rules), by_call=lambda slot: slot.entry.call)
    exec(source.replace(right, wrong), planted)
    monkeypatch.setattr(journal, "Rules", planted["Rules"])
    monkeypatch.setattr(matching, "PATIENCE", 0.01)
    with contextlib.suppress(AssertionError):
        for seed in SEEDS:
            crash_everywhere(seed)
        pytest.fail("no function has shown the mistake")

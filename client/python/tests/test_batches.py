import threading

from support import PATIENCE

import quorus
from quorus._proto import v1
from quorus._worker.link import Outbox


def outcome(number, size=1):
    return v1.WorkRequest(outcome={"lease": b"%d" % number, "succeeded": {"data": b"1" * size}})


def sent(requests, *, may_batch):
    outbox = Outbox()
    outbox.may_batch = may_batch
    for request in requests:
        outbox.put(request)
    outbox.close()
    return list(outbox)


def test_messages_that_wait_leave_in_order_and_a_long_one_alone():
    requests = [outcome(0), outcome(1), outcome(2, 2**21), outcome(3), outcome(4)]
    first, long, last = sent(requests, may_batch=True)
    assert [*first.batch.requests, long, *last.batch.requests] == requests


def test_a_message_does_not_wait_for_others():
    outbox = Outbox()
    outbox.may_batch = True
    outbox.put(outcome(0))
    assert next(iter(outbox)) == outcome(0)


def test_nothing_is_batched_before_the_registration_is_accepted():
    requests = [outcome(number) for number in range(3)]
    assert sent(requests, may_batch=False) == requests


def test_tasks_that_come_and_end_together_are_executed_once(make_worker, client, name, monkeypatch):
    count, batches = 50, []
    worker, together = make_worker(concurrency=count), threading.Barrier(count)
    parse = v1.WorkResponse.FromString

    def parse_and_note(data):
        batches.append((response := parse(data)).HasField("batch"))
        return response

    monkeypatch.setattr(v1.WorkResponse, "FromString", parse_and_note)

    @worker.task
    def meet(item: int, ctx):
        together.wait(PATIENCE)
        return [item, ctx.attempt]

    workflow = quorus.Workflow(name)
    each = workflow.for_each("items", quorus.expr("input"))
    each.configure(max_parallel=count, collect=each.step("meet", meet, quorus.expr("item")).output)
    workflow.output = each.output.items
    client.apply(workflow)
    worker.start()
    assert client.start(workflow, list(range(count))).result(timeout=PATIENCE) == [[item, 1] for item in range(count)]
    assert any(batches)

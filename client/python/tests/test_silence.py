"""Nodes that keep their connections open, and don't answer."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
from support import PATIENCE, until

import quorus
from quorus._proto import v1

SERVING = b"\x08\x01"


@contextlib.contextmanager
def mock_node(handlers):
    """A server with a handler for each path. It yields its address."""

    class Router(grpc.GenericRpcHandler):
        def service(self, details):
            return handlers.get(details.method.rpartition("/")[2])

    server = grpc.server(ThreadPoolExecutor(16), [Router()])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(0)


def unary(answer):
    return grpc.unary_unary_rpc_method_handler(lambda *_: answer())


def test_a_worker_leaves_a_node_that_sends_no_more_signs_of_life():
    sessions = []

    def work(requests, _):
        sessions.append(v1.WorkRequest.FromString(next(requests)).register.session)
        times = {"lease_ms": 40_000, "heartbeat_interval_ms": 5000, "alive_interval_ms": 20}
        yield v1.WorkResponse(registered=times).SerializeToString()
        with contextlib.suppress(grpc.RpcError):
            list(requests)

    with mock_node({"Work": grpc.stream_stream_rpc_method_handler(work)}) as address:
        worker = quorus.Worker([address])
        worker.task("idle")(lambda _: None)
        worker.start()
        try:
            until(lambda: len(sessions) > 1)
        finally:
            worker.stop(grace=0)
    assert sessions[:2] == [1, 2]


def test_a_node_that_answers_other_calls_is_not_left():
    asked, compared, late_checks, elsewhere = threading.Event(), threading.Event(), [], []

    def health():
        if asked.is_set():
            late_checks.append(1)
            if len(late_checks) > 2:
                compared.set()
            compared.wait(PATIENCE)
        return SERVING

    def slow():
        asked.set()
        compared.wait(PATIENCE)
        return b""

    def wrong():
        elsewhere.append(1)
        compared.set()
        return b""

    busy = {"Check": unary(health), "ListQueues": unary(slow), "ListNodes": unary(bytes)}
    other = {"Check": unary(lambda: SERVING), "ListQueues": unary(wrong)}
    with mock_node(busy) as first, mock_node(other) as second, quorus.Client([first, second]) as client:
        with ThreadPoolExecutor() as pool:
            call = pool.submit(client.call, "QueueService/ListQueues")
            while not call.done():
                client.call("ClusterService/ListNodes")
        call.result()
    assert not elsewhere

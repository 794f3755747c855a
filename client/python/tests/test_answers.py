"""Answers that a node for development does not give."""

import grpc
import pytest
from test_silence import mock_node, unary

import quorus
from quorus._proto import v1


def test_a_hidden_value_is_no_result():
    hidden = {"data": b'"[redacted]"'}
    run = {"status": "RUN_STATUS_SUCCEEDED", "output": hidden, "data_hidden": True}
    journal = {"kind": "JOURNAL_KIND_PUBLISH", "name": "a"}
    events = [{"sequence": 1, "type": "EVENT_TYPE_STEP_JOURNALED", "journal": journal, "payload": hidden}]
    watched = v1.WatchRunResponse(run=run, events=events, whole_run=True).SerializeToString()
    handlers = {
        "GetRun": unary(v1.GetRunResponse(run=run).SerializeToString),
        "GetRunHistory": unary(v1.GetRunHistoryResponse(events=events).SerializeToString),
        "WatchRun": grpc.unary_stream_rpc_method_handler(lambda *_: iter([watched])),
    }
    with mock_node(handlers) as address, quorus.Client([address]) as client:
        handle = client.run("a")
        for read in (handle.result, lambda: handle.state("a"), lambda: list(handle.follow("a"))):
            with pytest.raises(quorus.ApiError, match="may not see data"):
                read()


def test_the_tries_of_a_call_have_one_id_and_rising_numbers():
    names = []

    def apply(_, context):
        names.append(dict(context.invocation_metadata())["quorus-try"].split("."))
        if len(names) == 1:
            context.abort(grpc.StatusCode.UNAVAILABLE, "the answer got lost")
        return v1.ApplyWorkflowResponse().SerializeToString()

    handlers = {"ApplyWorkflow": grpc.unary_unary_rpc_method_handler(apply)}
    with mock_node(handlers) as address, quorus.Client([address]) as client:
        client.apply("metadata: {name: a}")
        client.apply("metadata: {name: a}")
    ids, numbers = zip(*names, strict=True)
    assert numbers == ("0", "1", "0")
    assert ids[0] == ids[1] != ids[2]

"""The messages of the API, made from descriptors.

Generated code works only with versions of protobuf that are as new as its generator, and descriptors work with all.
They live in a pool of their own, so they can't collide with code that an application has generated.
"""

import functools
from dataclasses import dataclass
from importlib.resources import files
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

type Message = Any
"""A protobuf message. Its class is made at run time, so its fields have no static types."""

PAYLOAD_BYTES_MAX = 2 * 1024 * 1024
MESSAGE_BYTES_MAX = 8 * 1024 * 1024
TASK_BYTES_MAX = 64 * 1024 * 1024
"""A task comes with its whole journal."""

_pool = descriptor_pool.DescriptorPool()
for _file in descriptor_pb2.FileDescriptorSet.FromString((files("quorus") / "api.binpb").read_bytes()).file:
    _pool.AddSerializedFile(_file.SerializeToString())


class _Package:
    """The classes of a protobuf package, as attributes."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, name: str) -> Any:
        try:
            found = message_factory.GetMessageClass(_pool.FindMessageTypeByName(f"{self._name}.{name}"))
        except KeyError:
            raise AttributeError(name) from None
        setattr(self, name, found)
        return found


v1 = _Package("quorus.v1")
standard = _Package("quorus.standard")


@dataclass(frozen=True)
class Method:
    """A method of the API."""

    path: str
    request: Any
    response: Any
    streams: bool


@functools.cache
def method(name: str) -> Method:
    """Look up a method by a name such as ``RunService/GetRun``."""
    service, _, short = name.partition("/")
    try:
        found = _pool.FindServiceByName(f"quorus.v1.{service}").methods_by_name[short]
    except KeyError:
        raise ValueError(f"the API has no method {name!r}; expected a name such as 'RunService/GetRun'") from None
    described = descriptor_pb2.MethodDescriptorProto()
    found.CopyToProto(described)
    request, response = (message_factory.GetMessageClass(kind) for kind in (found.input_type, found.output_type))
    return Method(f"/quorus.v1.{name}", request, response, described.server_streaming)


def word(message: Message, field: str) -> str:
    """Return the value of an enum as the command line shows it: ``running`` for ``RUN_STATUS_RUNNING``."""
    values = message.DESCRIPTOR.fields_by_name[field].enum_type.values_by_number
    number = getattr(message, field)
    if number == 0 or number not in values:
        return "unknown"
    name: str = values[number].name.removeprefix(values[0].name.removesuffix("UNSPECIFIED"))
    return name.lower()

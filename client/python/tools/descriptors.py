"""Compiles the API's .proto files to the descriptors that the package contains."""

import sys
from importlib.resources import files
from pathlib import Path

from grpc_tools import protoc

TOOLS = Path(__file__).resolve().parent
API = TOOLS.parents[2] / "proto/proto"


def write(target: Path) -> None:
    """Write the descriptors. They have no comments, so only a change of the API changes them."""
    sources = sorted(path.relative_to(API).as_posix() for path in API.glob("quorus/v1/*.proto"))
    includes = [f"-I{folder}" for folder in (API, TOOLS / "protos", files("grpc_tools") / "_proto")]
    if protoc.main(["protoc", *includes, "--include_imports", f"-o{target}", *sources, "standard.proto"]):
        sys.exit("the .proto files can't be compiled")


if __name__ == "__main__":
    write(Path(sys.argv[1]) if sys.argv[1:] else TOOLS.parent / "src/quorus/api.binpb")

"""Calls tools of a server with the official client of the Model Context Protocol, and prints the answers as JSON.

Usage: assistant.py MODE CALLS COMMAND...

MODE is "legacy" for the handshake, or "auto". CALLS is a JSON list of pairs: the name of a tool, and its arguments.
"""

import asyncio
import json
import os
import sys
from typing import Any

from mcp import Client, MCPError, StdioServerParameters
from mcp.types import TextContent


async def call(client: Client, name: str, arguments: dict[str, Any]) -> dict[str, Any]:
    try:
        result = await client.call_tool(name, arguments)
    except MCPError as error:
        return {"failed": True, "texts": [str(error)]}
    return {"failed": result.is_error, "texts": [part.text for part in result.content if isinstance(part, TextContent)]}


async def main(mode: str, calls: str, command: str, *arguments: str) -> None:
    server = StdioServerParameters(command=command, args=list(arguments), env=dict(os.environ))
    async with Client(server, mode=mode, read_timeout_seconds=60) as client:
        tools = (await client.list_tools()).tools
        answers = await asyncio.gather(*(call(client, name, given) for name, given in json.loads(calls)))
        read_only = {tool.name: tool.annotations is not None and tool.annotations.read_only_hint for tool in tools}
        print(json.dumps({"revision": client.protocol_version, "read_only": read_only, "answers": answers}))


asyncio.run(main(*sys.argv[1:]))

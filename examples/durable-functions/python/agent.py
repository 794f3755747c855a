"""An agent that calls tools, sleeps, and asks a person. Its model is a stub."""

import asyncio
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

import quorus

worker = quorus.Worker()

TURNS_MAX = 20


@dataclass
class Action:
    """What the model wants to do next."""

    kind: Literal["search", "sleep", "ask", "answer"]
    texts: list[str]


async def model(conversation: list[str]) -> Action:
    """Stands for a language model."""
    last = conversation[-1]
    if last.startswith("goal"):
        return Action("search", ["flights", "hotels"])
    if last.startswith("found"):
        return Action("sleep", ["prices may fall"])
    if last == "woke":
        return Action("ask", ["Shall I book?"])
    return Action("answer", ["booked" if last == "reply: yes" else "not booked"])


async def search(query: str) -> str:
    """Stands for a tool."""
    return f"found 3 {query}"


@worker.task(repairable=True, retry={"max_attempts": 10})
async def agent(goal: str, ctx: quorus.AsyncContext) -> str:
    """Work towards a goal. Each call of the model or of a tool is a step, so a later attempt does not repeat it."""
    conversation = [f"goal: {goal}"]
    for _ in range(TURNS_MAX):
        action = await ctx.step("model", model, conversation)
        await ctx.publish("action", action)
        match action.kind:
            case "search":
                conversation += await asyncio.gather(*[ctx.step("search", search, query) for query in action.texts])
            case "sleep":
                await ctx.wait(timedelta(days=1))
                conversation.append("woke")
            case "ask":
                reply = await ctx.receive("reply", timedelta(days=3), type=str)
                conversation.append(f"reply: {reply.value}" if reply else "no reply")
            case "answer":
                return action.texts[0]
    raise quorus.TaskError("TooManyTurns", retryable=False)


if __name__ == "__main__":
    with quorus.Client() as client:
        client.apply(agent)
    worker.run()

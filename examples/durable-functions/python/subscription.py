"""A subscription that bills each month. The signal `price` changes later bills, and `cancel` ends it."""

import calendar
from dataclasses import dataclass
from datetime import datetime

import quorus

worker = quorus.Worker()


@dataclass
class Plan:
    """Who pays how much, and for how long at most."""

    customer: str
    cents: int
    months: int = 120


def add_months(time: datetime, months: int) -> datetime:
    """Return the same day of a later month, or its last day."""
    year, month = divmod(time.year * 12 + time.month - 1 + months, 12)
    return time.replace(year, month + 1, min(time.day, calendar.monthrange(year, month + 1)[1]))


def bill(customer: str, cents: int, key: str) -> int:
    """Stands for a payment service, which recognises a repeated request by its key."""
    return cents


@worker.task
def subscription(plan: Plan, ctx: quorus.Context) -> list[int]:
    """Return the amounts that were billed."""
    began, cents, billed = ctx.now(), plan.cents, []
    for month in range(1, plan.months + 1):
        billed.append(ctx.step("bill", bill, plan.customer, cents, key=f"{ctx.idempotency_key}/{month}"))
        ctx.publish("billed", {"months": month, "cents": sum(billed)})
        while signal := ctx.receive(["price", "cancel"], add_months(began, month)):
            if signal.name == "cancel":
                return billed
            cents = signal.value
    return billed


if __name__ == "__main__":
    with quorus.Client() as client:
        client.apply(subscription)
    worker.run()

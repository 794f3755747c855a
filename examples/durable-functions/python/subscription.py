"""A subscription that bills each month. The signal `price` changes later bills, and `cancel` ends it."""

import calendar
from dataclasses import dataclass, replace
from datetime import datetime

import quorus

worker = quorus.Worker()


@dataclass
class Plan:
    """Who pays how much, and for how long at most. Each year is a round, which passes on what it has billed."""

    customer: str
    cents: int
    months: int = 120
    began: datetime | None = None
    billed: tuple[int, ...] = ()


def add_months(time: datetime, months: int) -> datetime:
    """Return the same day of a later month, or its last day."""
    year, month = divmod(time.year * 12 + time.month - 1 + months, 12)
    return time.replace(year, month + 1, min(time.day, calendar.monthrange(year, month + 1)[1]))


def bill(customer: str, cents: int, key: str) -> int:
    """Stands for a payment service, which recognises a repeated request by its key."""
    return cents


@worker.task(repairable=True)
def subscription(plan: Plan, ctx: quorus.Context) -> list[int]:
    """Return the amounts that were billed."""
    began, cents, billed = plan.began or ctx.now(), plan.cents, list(plan.billed)
    for month in range(len(billed) + 1, plan.months + 1):
        billed.append(ctx.step("bill", bill, plan.customer, cents, key=f"{ctx.idempotency_key}/{month}"))
        ctx.publish("billed", {"months": month, "cents": sum(billed)})
        while signal := ctx.receive(["price", "cancel"], add_months(began, month)):
            if signal.name == "cancel":
                return billed
            cents = signal.value
        if month % 12 == 0 and month < plan.months:
            ctx.continue_with(replace(plan, cents=cents, began=began, billed=tuple(billed)))
    return billed


if __name__ == "__main__":
    with quorus.Client() as client:
        client.apply(subscription)
    worker.run()

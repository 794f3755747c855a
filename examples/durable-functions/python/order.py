"""An order saga. If a step fails for good or the run is cancelled, the earlier steps are undone in reverse order."""

from dataclasses import dataclass
from datetime import timedelta

import quorus

worker = quorus.Worker()

ledger: list[str] = []
"""Stands for the services of a shop."""
effects: set[str] = set()
"""The reservations and payments that these services know."""


@dataclass
class Order:
    """What a customer has ordered."""

    id: str
    item: str
    cents: int


def reserve(order: Order) -> str:
    """Take the item from the stock."""
    ledger.append(f"reserved {order.item}")
    effects.add(f"reservation-{order.id}")
    return f"reservation-{order.id}"


def release(reservation: str, order: Order) -> None:
    """Put the item back, if it was taken."""
    if reservation in effects:
        effects.remove(reservation)
        ledger.append(f"released {order.item}")


def charge(cents: int, key: str) -> str:
    """Charge the card. With the key, a bank recognises a repeated request."""
    if cents > 100_000:
        raise quorus.TaskError("CardDeclined", "over the limit", retryable=False)
    ledger.append(f"charged {cents}")
    effects.add(f"payment-{key}")
    return f"payment-{key}"


def refund(payment: str) -> None:
    """Give the money back, if it was charged."""
    if payment in effects:
        effects.remove(payment)
        ledger.append(f"refunded {payment}")


def ship(reservation: str) -> str:
    """Send the parcel."""
    ledger.append(f"shipped {reservation}")
    return f"parcel for {reservation}"


@worker.task("order", undo=[release, refund])
def place_order(order: Order, ctx: quorus.Context) -> str:
    """Reserve and charge, give the customer an hour to cancel, and ship."""
    ctx.add_undo("reserve", release, f"reservation-{order.id}")
    reservation = ctx.step("reserve", reserve, order)
    ctx.add_undo("charge", refund, f"payment-{order.id}")
    ctx.step("charge", charge, order.cents, key=order.id)
    ctx.publish("status", "paid")
    ctx.wait(timedelta(hours=1))
    parcel = ctx.step("ship", ship, reservation)
    ctx.publish("status", "shipped")
    return parcel


if __name__ == "__main__":
    with quorus.Client() as client:
        client.apply(place_order)
    worker.run()

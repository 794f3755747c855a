"""An order saga. If a step fails for good or the run is cancelled, the earlier steps are undone in reverse order."""

from dataclasses import dataclass
from datetime import timedelta

import quorus

worker = quorus.Worker()

ledger: list[str] = []
"""Stands for the services of a shop."""
effects: set[str] = set()
"""The reservations, payments and parcels that these services know."""


@dataclass
class Order:
    """What a customer has ordered."""

    id: str
    item: str
    cents: int


def once(effect: str, entry: str) -> str:
    """Do nothing if the effect is known already. A step is called again if its worker dies before the record."""
    if effect not in effects:
        effects.add(effect)
        ledger.append(entry)
    return effect


def reserve(order: Order) -> str:
    """Take the item from the stock."""
    return once(f"reservation-{order.id}", f"reserved {order.item}")


def release(reservation: str, order: Order) -> None:
    """Put the item back, if it was taken."""
    if reservation in effects:
        effects.remove(reservation)
        ledger.append(f"released {order.item}")


def charge(cents: int, key: str) -> str:
    """Charge the card. With the key, a bank recognises a repeated request."""
    if cents > 100_000:
        raise quorus.TaskError("CardDeclined", "over the limit", retryable=False)
    return once(f"payment-{key}", f"charged {cents}")


def refund(payment: str) -> None:
    """Give the money back, if it was charged."""
    if payment in effects:
        effects.remove(payment)
        ledger.append(f"refunded {payment}")


def ship(reservation: str) -> str:
    """Send the parcel."""
    return once(f"parcel for {reservation}", f"shipped {reservation}")


def recall(parcel: str) -> None:
    """Call the parcel back, if it was sent."""
    if parcel in effects:
        effects.remove(parcel)
        ledger.append(f"recalled {parcel}")


@worker.task("order", undo=[release, refund, recall], repairable=True)
def place_order(order: Order, ctx: quorus.Context) -> str:
    """Reserve and charge, give the customer an hour to cancel, and ship."""
    ctx.add_undo("reserve", release, f"reservation-{order.id}")
    reservation = ctx.step("reserve", reserve, order)
    ctx.add_undo("charge", refund, f"payment-{order.id}")
    ctx.step("charge", charge, order.cents, key=order.id)
    ctx.publish("status", "paid")
    ctx.wait(timedelta(hours=1))
    ctx.add_undo("ship", recall, f"parcel for {reservation}")
    parcel = ctx.step("ship", ship, reservation)
    ctx.publish("status", "shipped")
    return parcel


if __name__ == "__main__":
    with quorus.Client() as client:
        client.apply(place_order)
    worker.run()

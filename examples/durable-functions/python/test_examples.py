from datetime import UTC, datetime, timedelta

from quorus.testing import Send, play

from agent import agent
from order import Order, charge, effects, ledger, place_order
from subscription import Plan, subscription


def setup_function() -> None:
    ledger.clear()
    effects.clear()


def test_an_order_is_shipped_after_an_hour() -> None:
    played = play(place_order, Order("17", "lamp", 990))
    assert played.result() == "parcel for reservation-17"
    assert (played.published["status"], played.elapsed) == (["paid", "shipped"], timedelta(hours=1))
    assert ledger == ["reserved lamp", "charged 990", "shipped reservation-17"]


def test_a_declined_card_releases_the_stock() -> None:
    played = play(place_order, Order("17", "piano", 500_000))
    assert played.failure
    assert (played.failure.type, ledger) == ("CardDeclined", ["reserved piano", "released piano"])


def test_a_cancelled_order_is_undone_in_reverse_order() -> None:
    played = play(place_order, Order("17", "lamp", 990), cancel_at=timedelta(minutes=10))
    assert (played.status, ledger[2:]) == ("cancelled", ["refunded payment-17", "released lamp"])
    assert play(place_order, Order("18", "lamp", 990), cancel_during="reserve").undone == ["begin reserve"]


def test_a_parcel_is_recalled_before_the_refund() -> None:
    play(place_order, Order("17", "lamp", 990), cancel_during="ship")
    assert ledger[3:] == ["recalled parcel for reservation-17", "refunded payment-17", "released lamp"]


def test_a_repeated_charge_does_nothing() -> None:
    assert charge(990, key="17") == charge(990, key="17")
    assert ledger == ["charged 990"]


def test_a_year_of_bills_with_a_new_price_and_a_cancellation() -> None:
    signals = [Send("price", 1100, at=timedelta(days=170)), Send("cancel", at=timedelta(days=350))]
    played = play(subscription, Plan("ann", 900), signals=signals, start=datetime(2027, 1, 31, tzinfo=UTC))
    assert played.result() == [900] * 6 + [1100] * 6
    days = [f"{entry.ended_at:%m-%d}" for entry in played.journal if entry.name == "bill"]
    assert days[:4] == ["01-31", "02-28", "03-31", "04-30"]
    assert played.published["billed"][-1] == {"months": 12, "cents": 12_000}


def test_each_year_is_a_round_that_keeps_the_price() -> None:
    played = play(subscription, Plan("ann", 900, months=25), signals=[Send("price", 1100)])
    assert (played.result(), played.round) == ([900] + [1100] * 24, 2)


def test_the_agent_books_when_a_person_agrees() -> None:
    played = play(agent, "a week in Oslo", signals=[Send("reply", "yes", at=timedelta(days=2))])
    assert played.result() == "booked"
    assert [action["kind"] for action in played.published["action"]] == ["search", "sleep", "ask", "answer"]


def test_the_agent_gives_up_without_a_reply() -> None:
    played = play(agent, "a week in Oslo")
    assert (played.result(), played.elapsed) == ("not booked", timedelta(days=4))

"""Tests that always pass. A dozen of them use threads, timers, clocks or randomness."""

import asyncio
import queue
import random
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
import shop


@pytest.mark.parametrize("count", range(10))
@pytest.mark.parametrize("cents", range(0, 900, 100))
def test_total_is_a_sum(cents: int, count: int) -> None:
    assert shop.total(cents, count) == sum([cents] * count)


class TestTax:
    @pytest.mark.parametrize("percent", range(91))
    def test_of_one_euro(self, percent: int) -> None:
        assert shop.with_tax(100, percent) == 100 + percent


def test_threads_take_under_the_lock() -> None:
    stock = shop.Stock(3)
    with ThreadPoolExecutor(3) as pool:
        for _ in range(3):
            pool.submit(stock.take)
    assert stock.count == 0


def test_pool_keeps_the_order() -> None:
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(abs, [-1, -2, -3])) == [1, 2, 3]


def test_queue_hands_over() -> None:
    orders: queue.Queue[int] = queue.Queue()
    worker = threading.Thread(target=orders.put, args=[7])
    worker.start()
    assert orders.get() == 7
    worker.join()


def test_mail_is_sent_after_a_join() -> None:
    mailer = shop.Mailer()
    mailer.send_later("bob@example.org").join()
    assert mailer.sent == ["bob@example.org"]


def test_timer_sets_an_event() -> None:
    event = threading.Event()
    threading.Timer(0.05, event.set).start()
    assert event.wait(60)


def test_tasks_are_gathered() -> None:
    async def both() -> list[int]:
        return list(await asyncio.gather(asyncio.sleep(0.02, 1), asyncio.sleep(0.01, 2)))

    assert asyncio.run(both()) == [1, 2]


def test_sleep_takes_its_time() -> None:
    start = time.monotonic()
    time.sleep(0.02)
    assert time.monotonic() - start > 0.019


def test_invoice_is_due_in_two_weeks() -> None:
    invoice = shop.Invoice()
    assert invoice.due - invoice.issued == timedelta(days=14)


def test_time_survives_its_text(tmp_path: Path) -> None:
    now = datetime.now(timezone(timedelta(hours=1)))
    (tmp_path / "time").write_text(now.isoformat())
    assert datetime.fromisoformat((tmp_path / "time").read_text()) == now


def test_shuffle_keeps_the_items() -> None:
    assert sorted(random.sample(range(20), 20)) == list(range(20))


def test_coupon_is_a_number() -> None:
    assert shop.coupon().isdigit()


def test_identifiers_differ() -> None:
    assert uuid.uuid4() != uuid.uuid4()

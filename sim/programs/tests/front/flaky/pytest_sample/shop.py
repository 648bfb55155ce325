"""A small shop, whose tests are the sample of the search for flaky tests."""

import random
import threading
from datetime import date, timedelta

SETTINGS = {"currency": "EUR"}


def total(cents: int, count: int) -> int:
    return cents * count


def with_tax(cents: int, percent: int) -> int:
    return cents + cents * percent // 100


def label(cents: int) -> str:
    return f"{cents // 100}.{cents % 100:02} {SETTINGS['currency']}"


def coupon() -> str:
    return str(random.randrange(10_000))


class Invoice:
    def __init__(self) -> None:
        self.issued = date.today()
        self.due = self.issued + timedelta(days=14)


class Stock:
    def __init__(self, count: int) -> None:
        self.count = count
        self.lock = threading.Lock()

    def available(self) -> int:
        with self.lock:
            return self.count

    def take(self) -> None:
        with self.lock:
            self.count -= 1

    def reserve(self) -> bool:
        if self.available() == 0:
            return False
        self.take()
        return True


class Mailer:
    def __init__(self) -> None:
        self.sent: list[str] = []

    def send_later(self, address: str) -> threading.Thread:
        worker = threading.Timer(0.01, self.sent.append, [address])
        worker.start()
        return worker

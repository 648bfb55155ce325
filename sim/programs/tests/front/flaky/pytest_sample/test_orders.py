"""Five flaky tests, one that always fails, and one that pollutes."""

import threading
import time
from datetime import date

import shop


def test_last_item_is_sold_once() -> None:
    stock = shop.Stock(1)
    buyers = [threading.Thread(target=stock.reserve) for _ in range(2)]
    for buyer in buyers:
        buyer.start()
    for buyer in buyers:
        buyer.join()
    assert stock.count == 0


def test_receipt_is_sent() -> None:
    mailer = shop.Mailer()
    mailer.send_later("ada@example.org")
    time.sleep(0.25)
    assert mailer.sent == ["ada@example.org"]


def test_label_is_in_euros() -> None:
    assert shop.label(250) == "2.50 EUR"


def test_label_follows_the_currency() -> None:
    shop.SETTINGS["currency"] = "USD"
    assert shop.label(250) == "2.50 USD"


def test_invoice_is_issued_today() -> None:
    invoice = shop.Invoice()
    assert invoice.issued == date.today()


def test_coupon_has_four_digits() -> None:
    assert len(shop.coupon()) == 4


def test_tax_is_added() -> None:
    assert shop.with_tax(1000, 19) == 1200

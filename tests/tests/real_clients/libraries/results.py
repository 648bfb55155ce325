"""The result backend of Celery."""

from support import TIMEOUT_S, URLS, equal


def celery():
    from celery import Celery

    a, b = [Celery("app", backend=url, broker="memory://") for url in URLS[:2]]

    def store_result():
        a.backend.store_result("task", 42, "SUCCESS")
        equal(b.AsyncResult("task").get(timeout=TIMEOUT_S), 42)

    return [store_result]

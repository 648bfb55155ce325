"""Checks one Python library: checks.py LIBRARY URL URL URL. libraries.rs describes the output."""

import importlib.metadata
import json
import sys
import traceback

import caches
import limiters
import locks
import results

# For each library: its packages, and a function that returns its checks.
LIBRARIES = {
    "Django cache": (["Django"], caches.django_cache),
    "Django sessions": (["Django"], caches.django_sessions),
    "django-redis": (["django-redis"], caches.django_redis),
    "cachelib": (["cachelib"], caches.cachelib),
    "Flask-Caching": (["Flask-Caching"], caches.flask_caching),
    "Flask-Session": (["Flask-Session"], caches.flask_session),
    "dogpile.cache": (["dogpile.cache"], caches.dogpile),
    "redis-py Lock": (["redis"], locks.redis_py),
    "limits": (["limits", "Flask-Limiter"], limiters.limits),
    "celery": (["celery"], results.celery),
}


def outcome(check):
    try:
        check()
    except Exception as error:
        # The frames of the libraries would bury the line of the check.
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if "site-packages" not in frame.filename]
        return "".join(traceback.format_list(frames[1:]) + traceback.format_exception_only(error))
    return "ok"


packages, checks = LIBRARIES[sys.argv[1]]
outcomes = {check.__name__: outcome(check) for check in checks()}
print(json.dumps({"version": ", ".join(map(importlib.metadata.version, packages)), "checks": outcomes}))

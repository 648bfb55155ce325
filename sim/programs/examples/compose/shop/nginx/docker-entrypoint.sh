#!/bin/sh
# Runs the hooks before nginx. Its master process stays root, and its workers drop to a user.
set -eu

if [ "$1" = nginx ]; then
    for hook in /docker-entrypoint.d/*.sh; do
        if [ -x "$hook" ]; then
            echo "entrypoint: running $hook"
            "$hook"
        fi
    done
fi

exec "$@"

#!/bin/sh
# Gives the data directory to `redis`, drops to that user, and executes the server.
set -eu

case $1 in
-* | *.conf) set -- redis-server "$@" ;;
esac

if [ "$1" = redis-server ] && [ "$(id -u)" = 0 ]; then
    find . ! -user redis -exec chown redis {} +
    exec gosu redis "$0" "$@"
fi

umask 077
exec "$@"

#!/bin/sh
# Gives the data directory to `etcd`, drops to that user, and executes the server.
set -eu

case $1 in
-*) set -- etcd "$@" ;;
esac

if [ "$1" = etcd ] && [ "$(id -u)" = 0 ]; then
    chmod 700 "$ETCD_DATA_DIR"
    find "$ETCD_DATA_DIR" ! -user etcd -exec chown etcd:etcd {} +
    exec gosu etcd "$@"
fi

exec "$@"

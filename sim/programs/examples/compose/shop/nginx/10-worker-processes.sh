#!/bin/sh
# Writes NGINX_WORKER_PROCESSES to the configuration.
set -eu

config=/etc/nginx/nginx.conf
directive="worker_processes ${NGINX_WORKER_PROCESSES:-auto};"

if ! grep -qxF "$directive" "$config"; then
    sed -i "s/^worker_processes .*/$directive/" "$config"
    # sed does not fsync, so a power failure could leave the file empty.
    sync "$config"
fi

#!/bin/sh
# Starts mini-redis, and passes each request to its command-line client.

mini-redis-server >&2 &
until mini-redis-cli set register 0 >&2; do sleep 0.01; done

while read -r request; do
    case $request in
        *write*) mini-redis-cli set register "$(echo "$request" | tr -dc 0-9)" >&2 && echo '{"ok": null}' ;;
        *) echo "{\"ok\": $(mini-redis-cli get register)}" ;;
    esac
done

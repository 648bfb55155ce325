#!/usr/bin/env bash
# Drops from root to `postgres`, creates the database at the first start, and executes the server.
set -euo pipefail

socket_directory=/var/run/postgresql

take_directories() {
    mkdir -p "$PGDATA" "$socket_directory"
    chmod 00700 "$PGDATA"
    chmod 03775 "$socket_directory"
    find "$PGDATA" "$socket_directory" ! -user postgres -exec chown postgres {} +
}

sql() {
    psql --no-psqlrc --no-password --set ON_ERROR_STOP=1 --username "$POSTGRES_USER" "$@"
}

run_init_files() {
    local file
    for file in /docker-entrypoint-initdb.d/*; do
        case $file in
        *.sql)
            echo "entrypoint: running $file"
            sql --dbname "$POSTGRES_DB" --file "$file"
            ;;
        *.sh)
            echo "entrypoint: running $file"
            bash "$file"
            ;;
        esac
    done
}

# The arguments are the server's options.
initialize() {
    local initdb_arguments
    read -r -a initdb_arguments <<<"${POSTGRES_INITDB_ARGS:-}"
    : "${POSTGRES_PASSWORD:?set it or POSTGRES_PASSWORD_FILE for the first start}"

    initdb --username "$POSTGRES_USER" --pwfile <(echo "$POSTGRES_PASSWORD") "${initdb_arguments[@]}"
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    # If a power failure lost that line, no other host could connect again.
    sync "$PGDATA/pg_hba.conf"

    # Without TCP, no client sees a database that lacks its schema.
    pg_ctl start --wait --options "${*@Q} -c listen_addresses=''"
    if [ "$POSTGRES_DB" != postgres ]; then
        sql --dbname postgres --set name="$POSTGRES_DB" <<<'CREATE DATABASE :"name"'
    fi
    run_init_files
    pg_ctl stop --wait --mode fast
}

# A power failure during a start can leave an empty lock file, with which PostgreSQL refuses to start.
remove_empty_locks() {
    local lock
    for lock in "$PGDATA/postmaster.pid" "$socket_directory"/.s.PGSQL.*.lock; do
        if [ -e "$lock" ] && [ ! -s "$lock" ]; then
            rm "$lock"
        fi
    done
}

if [[ $1 == -* ]]; then
    set -- postgres "$@"
fi
if [ "$1" != postgres ]; then
    exec "$@"
fi

# The secret may be readable only by root.
if [ -n "${POSTGRES_PASSWORD_FILE:-}" ]; then
    POSTGRES_PASSWORD=$(<"$POSTGRES_PASSWORD_FILE")
    export POSTGRES_PASSWORD
    unset POSTGRES_PASSWORD_FILE
fi
export POSTGRES_USER=${POSTGRES_USER:-postgres}
export POSTGRES_DB=${POSTGRES_DB:-$POSTGRES_USER}

if [ "$(id -u)" = 0 ]; then
    take_directories
    exec gosu postgres "$0" "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initialize "${@:2}"
fi
remove_empty_locks
exec "$@"

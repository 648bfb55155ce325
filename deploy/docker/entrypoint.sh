#!/bin/sh
# The entry point of the image. Runs `orrery` with the given arguments, or `orrery serve` if they begin with a flag.
set -eu

case ${1:-} in
    -h | --help | -V | --version) ;;
    '' | -*) set -- serve "$@" ;;
esac
case $1 in
    serve | config) ;;
    *) exec orrery "$@" ;;
esac

config=${ORRERY_CONFIG:-}
client=${ORRERY_CLIENT:-0.0.0.0:7001}
peer=${ORRERY_PEER:-0.0.0.0:17001}
access=${ORRERY_PASSWORD:-}${ORRERY_PASSWORD_FILE:-}${ORRERY_ACL_FILE:-}${ORRERY_TLS_CLIENT_CA:-}${ORRERY_TRUSTED_NETWORK:-}
previous=
for argument; do
    for flag in "$argument" "$previous=$argument"; do
        case $flag in
            --config=*) config=${flag#*=} ;;
            --client=*) client=${flag#*=} ;;
            --peer=*) peer=${flag#*=} ;;
            --password-file=* | --acl-file=* | --tls-client-ca=* | --trusted-network) access=$flag ;;
        esac
    done
    previous=$argument
done

# Prints the address to advertise for a listening address.
advertised() {
    case $1 in
        0.0.0.0:* | '[::]':*) echo "$(uname -n):${1##*:}" ;;
        *) echo "$1" ;;
    esac
}

# Defaults for a container. They are variables, which would override a configuration file, so a file turns them off.
if [ -z "$config" ]; then
    export ORRERY_CLIENT="$client" ORRERY_PEER="$peer" ORRERY_HTTP="${ORRERY_HTTP:-0.0.0.0:8001}"
    export ORRERY_ADVERTISE_CLIENT="${ORRERY_ADVERTISE_CLIENT:-$(advertised "$client")}"
    export ORRERY_ADVERTISE_PEER="${ORRERY_ADVERTISE_PEER:-$(advertised "$peer")}"
    case $(echo "${ORRERY_IN_MEMORY:-}" | tr '[:upper:]' '[:lower:]') in
        1 | t | true | y | yes | on) ;;
        *) export ORRERY_DATA="${ORRERY_DATA:-/var/lib/orrery/data}" ;;
    esac

    # Unless something else decides who may connect, the node gets a password of its own, in the working directory.
    if [ -z "$access" ]; then
        export ORRERY_PASSWORD_FILE="$PWD/password"
        if [ ! -s password ]; then
            (umask 077 && od -An -N32 -tx1 -v /dev/urandom | tr -d ' \n' > password)
            echo "generated a password file=$ORRERY_PASSWORD_FILE" >&2
        fi
    fi
fi

# In Kubernetes, take the zone from the label of the pod's machine. Starting without it could form a cluster without zones.
if [ -z "${ORRERY_ZONE:-}" ] && [ -n "${ZONE_OF_NODE:-}" ]; then
    account=${SERVICE_ACCOUNT_DIR:-/var/run/secrets/kubernetes.io/serviceaccount}
    case ${KUBERNETES_SERVICE_HOST:?} in
        *:*) api="[$KUBERNETES_SERVICE_HOST]:${KUBERNETES_SERVICE_PORT:?}" ;;
        *) api="$KUBERNETES_SERVICE_HOST:${KUBERNETES_SERVICE_PORT:?}" ;;
    esac
    # The token goes through standard input, to keep it out of the process list.
    ORRERY_ZONE=$(echo "Authorization: Bearer $(cat "$account/token")" |
        curl --silent --show-error --fail --max-time 5 --retry 2 --noproxy '*' --header @- --cacert "$account/ca.crt" \
            "https://$api/api/v1/nodes/$ZONE_OF_NODE" |
        jq -r '.metadata.labels["topology.kubernetes.io/zone"] // empty') || ORRERY_ZONE=
    if [ -z "$ORRERY_ZONE" ]; then
        echo "error: cannot read the label topology.kubernetes.io/zone of the node $ZONE_OF_NODE" >&2
        exit 1
    fi
    export ORRERY_ZONE
fi

# A member that has left cannot start again from its directory, which a StatefulSet keeps for the next scale-up. The
# marker of the preStop hook shows only that a leave began, so the directory goes only if it is intact and has no records.
data=${ORRERY_DATA:-}
data=${data%/}
if [ "$1" = serve ] && [ -n "$data" ] && [ -e "$data.leaving" ]; then
    if [ -d "$data" ] && [ "$(orrery check --json "$data" | jq '.is_whole and .records == 0')" = true ]; then
        echo "discarding the data directory of a member that has handed over its records dir=$data" >&2
        rm -rf "$data.left"
        # Atomic, so that a crash cannot leave half a journal behind.
        mv "$data" "$data.left"
    fi
    [ -d "$data" ] || rm -rf "$data.left" "$data.leaving"
fi

exec orrery "$@"

#!/bin/sh
# The preStop hook. Kubernetes runs it whenever it stops the container, and does not say why. The node leaves the ring
# only if the StatefulSet no longer includes its pod. On any doubt it stays a member, which loses nothing. A restart
# waits until the other members are up.
#
# Arguments are passed to `orrery`, for TLS and a login. Exits with 1 if the API cannot be read, if the scale-down would remove
# a zone, or if the leave fails. Kubernetes then records a FailedPreStopHook event, and stops the pod all the same.
set -eu

: "${POD_NAME:?}" "${POD_NAMESPACE:?}" "${KUBERNETES_SERVICE_HOST:?}" "${KUBERNETES_SERVICE_PORT:?}"
: "${ORRERY_JOIN:?}" "${ORRERY_DATA:?}" "${ORRERY_ADVERTISE_CLIENT:?}"
account=${SERVICE_ACCOUNT_DIR:-/var/run/secrets/kubernetes.io/serviceaccount}
ordinal=${POD_NAME##*-}
founders=$(echo "$ORRERY_JOIN" | awk -F, '{ print NF }')

# Usage: stay EXIT-CODE REASON
stay() {
    echo "staying in the ring: $2" >&2
    exit "$1"
}

case $KUBERNETES_SERVICE_HOST in
    *:*) api="[$KUBERNETES_SERVICE_HOST]:$KUBERNETES_SERVICE_PORT" ;;
    *) api="$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT" ;;
esac

# Sets `replicas` to the desired number of pods, or fails. Sets `http_status` in either case.
read_replicas() {
    # The token goes through standard input, to keep it out of the process list.
    response=$(echo "Authorization: Bearer $(cat "$account/token")" |
        curl --silent --show-error --fail --max-time 5 --retry 2 --noproxy '*' --header @- --cacert "$account/ca.crt" \
            --write-out ' %{http_code}' \
            "https://$api/apis/apps/v1/namespaces/$POD_NAMESPACE/statefulsets/${POD_NAME%-*}") || true
    http_status=${response##* }
    replicas=$(printf %s "${response% *}" | jq '
        if .metadata.deletionTimestamp then 0
        elif (.spec.ordinals.start // 0) == 0 then .spec.replicas
        else null end') || return
    case $replicas in
        '' | *[!0-9]*) return 1 ;;
    esac
}

# Succeeds if this node is part of a quorum while another member is not known to be alive.
is_needed() {
    # A node closes its connections after a pause, so one failure does not show that it is broken.
    for delay in 0 1; do
        sleep "$delay"
        ring=$(orrery ring --json --connect "$ORRERY_ADVERTISE_CLIENT" "$@") || continue
        [ "$(printf %s "$ring" | jq 'any(.members[]; (.seems // "alive") != "alive")')" = true ] || return
        case $(orrery status --json --connect "$ORRERY_ADVERTISE_CLIENT" "$@" | jq -r .health) in
            no_quorum | disk_stalled | loading) return 1 ;;
            *) return 0 ;;
        esac
    done
    return 1
}

# Fails if the pod is known not to return: it is scaled away, or the cluster is being shut down.
may_restart() {
    if read_replicas; then
        [ "$ordinal" -lt "$replicas" ] && [ "$replicas" -ge "$founders" ]
    else
        # The StatefulSet was deleted, perhaps with its Role and its ServiceAccount.
        case $http_status in
            401 | 403 | 404) return 1 ;;
        esac
    fi
}

# Prints this node's zone if the cluster has others, and no pod below `replicas` is a member of it.
removed_zone() {
    orrery ring --json --connect "$ORRERY_ADVERTISE_CLIENT" "$@" | jq -r --argjson replicas "$replicas" '
        def ordinal: [.address | split(".")[0] | capture("-(?<number>[0-9]+)$").number | tonumber][0] // 0;
        .node as $node | (.members[] | select(.id == $node) | .zone // empty) as $zone
        | select(any(.members[]; .zone != $zone) and all(.members[]; .zone != $zone or ordinal >= $replicas))
        | $zone' 2>/dev/null
}

case $ordinal in
    '' | *[!0-9]*) stay 1 "$POD_NAME is not a pod of a StatefulSet" ;;
esac

# A rolling update ignores the disruption budget, and pods that are down at lower ordinals. The node keeps serving its
# peers while this hook runs, up to the pod's grace period.
while is_needed "$@" && may_restart; do
    echo "delaying the restart: another member is down" >&2
    sleep 2
done

[ "$ordinal" -ge "$founders" ] || stay 0 "new nodes join through this pod"
read_replicas || stay 1 "cannot read which pods the StatefulSet includes"
[ "$ordinal" -ge "$replicas" ] || stay 0 "the pod will be restarted"
[ "$replicas" -ge "$founders" ] || stay 0 "the cluster is being shut down"

zone=$(removed_zone "$@") || zone=
[ -z "$zone" ] || stay 1 "the scale-down would remove zone $zone, whose members are now down. Scale back up, or remove the zone \
with \`orrery evict --zone $zone\` at another pod"

# The marker comes first: the container ends, and this hook with it, as soon as the node has left.
touch "${ORRERY_DATA%/}.leaving"
sync "$(dirname "$ORRERY_DATA")"
# A node closes its connections after a pause, and repeating a leave is harmless.
for delay in 0 1 2 4; do
    sleep "$delay"
    { errors=$(orrery leave --connect "$ORRERY_ADVERTISE_CLIENT" "$@" 2>&1 >&3) && exit; } 3>&1
    echo "$errors" >&2
    case $errors in
        *'nothing was changed'*)
            rm "${ORRERY_DATA%/}.leaving"
            stay 1 "the leave was refused, and this member is now down. Scale back up, and make room as the error says"
            ;;
    esac
done
echo "the leave was not confirmed; check \`orrery ring\` at another pod, and evict this member if it is still listed" >&2
exit 1

#!/bin/sh
# The preStop hook. Kubernetes runs it whenever it stops the container, and does not say why. The node leaves the ring
# only if the StatefulSet no longer includes its pod. On any doubt it stays a member, which loses nothing.
#
# Arguments are passed to `orrery leave`, for TLS and a login. Exits with 1 if the API cannot be read or the leave fails;
# Kubernetes then records a FailedPreStopHook event, and stops the pod all the same.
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

case $ordinal in
    '' | *[!0-9]*) stay 1 "$POD_NAME is not a pod of a StatefulSet" ;;
esac
[ "$ordinal" -ge "$founders" ] || stay 0 "new nodes join through this pod"

case $KUBERNETES_SERVICE_HOST in
    *:*) api="[$KUBERNETES_SERVICE_HOST]:$KUBERNETES_SERVICE_PORT" ;;
    *) api="$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT" ;;
esac
# The token goes through standard input, to keep it out of the process list.
stateful_set=$(echo "Authorization: Bearer $(cat "$account/token")" |
    curl --silent --show-error --fail --max-time 5 --retry 2 --noproxy '*' --header @- --cacert "$account/ca.crt" \
        "https://$api/apis/apps/v1/namespaces/$POD_NAMESPACE/statefulsets/${POD_NAME%-*}") ||
    stay 1 "cannot read the StatefulSet"

replicas=$(printf %s "$stateful_set" | jq '
    if .metadata.deletionTimestamp then 0
    elif (.spec.ordinals.start // 0) == 0 then .spec.replicas
    else null end') || replicas=
case $replicas in
    '' | *[!0-9]*) stay 1 "cannot tell which pods the StatefulSet includes" ;;
esac
[ "$ordinal" -ge "$replicas" ] || stay 0 "the pod will be restarted"
[ "$replicas" -ge "$founders" ] || stay 0 "the cluster is being shut down"

# The marker comes first: the container ends, and this hook with it, as soon as the node has left.
touch "${ORRERY_DATA%/}.leaving"
sync "$(dirname "$ORRERY_DATA")"
# A node closes its connections after a pause, and repeating a leave is harmless.
for delay in 0 1 2 4; do
    sleep "$delay"
    orrery leave --connect "$ORRERY_ADVERTISE_CLIENT" "$@" && exit
done
echo "the leave was not confirmed; check \`orrery ring\` at another pod, and evict this member if it is still listed" >&2
exit 1

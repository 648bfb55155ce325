#!/bin/bash
# Checks that every member recovers, and that all have the same keys and values.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=helper_etcd.sh
source "${0%/*}/helper_etcd.sh"

ATTEMPTS=60
REVISION_FIELD='"revision": *"([0-9]+)"'

# Prints the reply to a range request, and fails only if the member does not recover: member, body.
read_with_retries() {
    local attempt reply
    for ((attempt = 0; attempt < ATTEMPTS; attempt++)); do
        if reply=$(request "$1" range "$2"); then
            echo "$reply"
            return
        fi
        sleep 1
    done
    return 1
}

# A write that timed out may still commit, so all members are read at the revision of the first reply. 0 is the newest.
revision=0
for member in "${members[@]}"; do
    is_serving=true
    reply=$(read_with_retries "$member" "{$ALL_KEYS, \"revision\": $revision}") || is_serving=false
    assert always "every member serves reads after the faults" "{\"member\": \"$member\"}" "$is_serving"
    if ! "$is_serving"; then
        continue
    fi

    # The header comes first, and differs between members.
    contents=${reply#*\}}
    if [ "$revision" = 0 ]; then
        [[ $reply =~ $REVISION_FIELD ]]
        revision=${BASH_REMATCH[1]}
        expected=$contents
    else
        details="{\"member\": \"$member\", \"revision\": $revision}"
        assert always "all members have the same keys and values" "$details" test "$contents" = "$expected"
    fi
done

#!/bin/bash
# Writes new keys, and reads each back from a random member. A request may fail, but a read must not miss the write.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=helper_etcd.sh
source "${0%/*}/helper_etcd.sh"

KEYS=3
VALUE_FIELD='"value": *"([^"]*)"'

for ((count = 0; count < KEYS; count++)); do
    # The gateway takes base64, and any 16 hexadecimal digits are valid base64.
    printf -v key '%08x%08x' "$SRANDOM" "$SRANDOM"
    printf -v written '%08x%08x' "$SRANDOM" "$SRANDOM"
    writer=${members[SRANDOM % ${#members[@]}]}
    reader=${members[SRANDOM % ${#members[@]}]}

    is_acknowledged=true
    request "$writer" put "{\"key\": \"$key\", \"value\": \"$written\"}" >/dev/null || is_acknowledged=false
    assert sometimes "a write is acknowledged" null "$is_acknowledged"
    if ! "$is_acknowledged" || ! reply=$(request "$reader" range "{\"key\": \"$key\"}"); then
        continue
    fi

    found=
    if [[ $reply =~ $VALUE_FIELD ]]; then
        found=${BASH_REMATCH[1]}
    fi
    details="{\"key\": \"$key\", \"written\": \"$written\", \"found\": \"$found\", \"reader\": \"$reader\"}"
    assert always "a read returns the acknowledged write" "$details" test "$found" = "$written"
    assert sometimes "a key is read back from another member" null test "$reader" != "$writer"
done

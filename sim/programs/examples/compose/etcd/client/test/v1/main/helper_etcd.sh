# shellcheck shell=bash
# shellcheck disable=SC2034 # The commands use these variables.
# Requests to etcd's JSON gateway, and assertions in the JSON lines of Antithesis's SDKs.

read -r -a members <<<"$ETCD_MEMBERS"

# The range from the byte 0 to the byte 0 means every key.
ALL_KEYS='"key": "AA==", "range_end": "AA=="'

# Prints the reply to a request: member, operation, body. After a failure the outcome is unknown.
request() {
    wget -q -T 2 -O - --header 'Content-Type: application/json' --post-data "$3" "http://$1/v3/kv/$2"
}

emit() {
    if [ -n "${ANTITHESIS_OUTPUT_DIR:-}" ]; then
        echo "$1" >>"$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"
    else
        echo "$1"
    fi
}

# Reports whether a command succeeds: type, message, details in JSON, command. The message must need no escapes.
assert() {
    local type=$1 message=$2 details=$3 condition=false
    shift 3
    if "$@"; then
        condition=true
    fi

    local identity="\"id\": \"$message\", \"message\": \"$message\""
    local kind="\"assert_type\": \"$type\", \"display_type\": \"${type^}\", \"must_hit\": true"
    local line="\"begin_line\": ${BASH_LINENO[0]}, \"begin_column\": 0"
    local location="\"location\": {\"file\": \"$0\", \"class\": \"\", \"function\": \"\", $line}"
    local outcome="\"hit\": true, \"condition\": $condition, \"details\": $details"
    emit "{\"antithesis_assert\": {$identity, $kind, $location, $outcome}}"
}

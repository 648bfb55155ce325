#!/bin/bash
# Waits for every member, reports the end of the set-up, and stays alive for the test commands.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=test/v1/main/helper_etcd.sh
source /opt/antithesis/test/v1/main/helper_etcd.sh

for member in "${members[@]}"; do
    until request "$member" range "{$ALL_KEYS, \"count_only\": true}" >/dev/null; do
        sleep 1
    done
    echo "$member serves reads"
done

emit '{"antithesis_setup": {"status": "complete", "details": null}}'
exec sleep infinity

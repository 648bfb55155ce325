#!/bin/sh
# Runs a test or a search for flaky tests, a shard or a merge, and collects its reports. Exits with the code of orrery-sim.
set -eu

fail() {
    echo "error: $1" | tee -a "$GITHUB_STEP_SUMMARY" >&2
    exit 2
}

case $INPUT_FLAKY in
    true | True | TRUE)
        [ -z "$INPUT_FILE" ] || fail "the inputs 'flaky' and 'file' exclude each other"
        [ -z "$INPUT_FROM" ] || fail "the inputs 'flaky' and 'from' exclude each other"
        ;;
    false | False | FALSE | "")
        [ -n "$INPUT_FILE" ] || fail "the input 'file' is missing"
        [ -z "$INPUT_ARGUMENTS" ] || fail "the input 'arguments' needs 'flaky'"
        ;;
    *) fail "the input 'flaky' must be true or false" ;;
esac
case $INPUT_SHARD in
    *[!0-9/]*) fail "the input 'shard' must be I/N, such as 1/4" ;;
esac

reports=$(mktemp -d "$RUNNER_TEMP/orrery-sim-reports.XXXXXX")
name=$("$GITHUB_ACTION_PATH/name.sh")
artifact=$name
case $INPUT_MERGE in
    true | True | TRUE)
        [ -z "$INPUT_SHARD" ] || fail "the inputs 'merge' and 'shard' exclude each other"
        set -- "$RUNNER_TEMP/orrery-sim/shards/$name"/shard-*.json
        [ -f "$1" ] || fail "no shard of '$name' has a result; see the logs of their jobs"
        if [ -n "$INPUT_FILE" ]; then
            set -- merge "$INPUT_FILE" "$@"
        else
            set -- merge "$@" --junit "$reports/junit.xml"
        fi
        ;;
    false | False | FALSE | "")
        if [ -n "$INPUT_FILE" ]; then
            set -- run "$INPUT_FILE" --junit "$reports/junit.xml"
        else
            set -- flaky --junit "$reports/junit.xml"
        fi
        [ -z "$INPUT_SEEDS" ] || set -- "$@" --seeds "$INPUT_SEEDS"
        [ -z "$INPUT_FROM" ] || set -- "$@" --from "$INPUT_FROM"
        if [ -n "$INPUT_SHARD" ]; then
            shard=shard-${INPUT_SHARD%%/*}
            artifact=$name-$shard
            set -- "$@" --shard "$INPUT_SHARD" --out "$reports/$shard.json"
        fi
        if [ -z "$INPUT_FILE" ]; then
            [ -z "$INPUT_TIME" ] || set -- "$@" --time "$INPUT_TIME"
        elif [ -z "$INPUT_SHARD" ] && [ -n "$INPUT_TIME$INPUT_SEEDS" ]; then
            # The file's own limit would cut the seeds short. Six hours is the limit of a hosted job.
            set -- "$@" --time "${INPUT_TIME:-6h}"
        fi
        ;;
    *) fail "the input 'merge' must be true or false" ;;
esac
[ -z "$INPUT_DATE" ] || set -- "$@" --date "$INPUT_DATE"
[ -z "$INPUT_DIRECTORY" ] || set -- "$@" --directory "$INPUT_DIRECTORY"
if [ -n "$INPUT_ARGUMENTS" ]; then
    # Each word is quoted again, so that the shell expands none.
    words=$(python3 -I -c 'import os, shlex; print(shlex.join(shlex.split(os.environ["INPUT_ARGUMENTS"])))' 2>/dev/null) ||
        fail "the input 'arguments' has a quotation or an escape without an end"
    eval "set -- \"\$@\" $words"
fi
printf 'artifact=%s\nreports=%s\n' "$artifact" "$reports" >>"$GITHUB_OUTPUT"

# A story quotes the programs' logs, which the runner must not take for its own commands.
token=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
echo "::stop-commands::$token"
code_file=$(mktemp "$RUNNER_TEMP/orrery-sim-code.XXXXXX")
{ orrery-sim "$@" 2>&1 >"$reports/verdict.txt" || echo $? >"$code_file"; } | tee "$reports/log.txt"
code=$(cat "$code_file")
cat "$reports/verdict.txt"
echo "::$token::"

# Without a verdict, the end of the log has the error. Indented, either is plain text in Markdown.
if [ "$code" = 2 ] || [ ! -s "$reports/verdict.txt" ]; then
    tail -n 20 "$reports/log.txt" >>"$reports/verdict.txt"
fi
sed 's/^/    /' "$reports/verdict.txt" >>"$GITHUB_STEP_SUMMARY"

if [ -n "$INPUT_FILE" ]; then
    file_name=$(basename -- "$INPUT_FILE")
    saved=${INPUT_DIRECTORY:-$(dirname -- "$INPUT_FILE")/regressions/${file_name%.*}}
    extension=ron
else
    saved=${INPUT_DIRECTORY:-regressions/flaky}
    extension=toml
fi
for report in "$saved"/*."$extension" "$saved"/*.html; do
    [ ! -f "$report" ] || cp -- "$report" "$reports/"
done
exit "${code:-0}"

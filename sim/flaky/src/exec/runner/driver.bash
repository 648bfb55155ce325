#!/usr/bin/env bash
# Usage: driver.bash PROGRAM TABLE LANES REPORT TEST...
#
# Runs each test of a program in a process of its own, as nextest and rustdoc do. PROGRAM and TABLE are files beside this one, and
# TABLE may be empty. It replaces `look_up`. LANES is 1 or 4.
#
# | REPORT | Output |
# | --- | --- |
# | `nextest`, `rustdoc` | A line for each test in that tool's manner, and the output of a failed test |
# | `marks` | The same in lines with a mark, which name a test by its position |
# | `events` | The results with a mark, and the events of libtest in JSON |

here=${0%/*}
program=$here/$1
table=$2
lanes=$3
report=$4
shift 4
tests=("$@")
mark=$'\036orrery-sim'

# It may set `variables`. For a doc test it also sets `kind` to `passes`, `panics`, `compiled` or `ignored`, and `file`.
look_up() { :; }
# shellcheck source=/dev/null
[[ -z $table ]] || source "$here/$table"

# Returns the exit code of the test's process, unless a doc test should panic.
start_test() {
    case $kind in
        compiled) ;;
        passes) "$here/$file" ;;
        panics)
            "$here/$file" || return 0
            echo 'Error: the doc test has passed, but it should panic'
            return 1
            ;;
        *)
            NEXTEST_TEST_NAME=$test NEXTEST_ATTEMPT_ID=$NEXTEST_RUN_ID:$NEXTEST_BINARY_ID\$$test \
                NEXTEST_TEST_GLOBAL_SLOT=$lane NEXTEST_TEST_THREADS=$lanes \
                "$program" --exact "$test" --include-ignored "$@"
            ;;
    esac
}

run_test() {
    local log=/dev/shm/orrery-sim-test-$lane lines status
    ((${#variables[@]} == 0)) || local -x "${variables[@]}"

    case $report in
        events)
            start_test -Zunstable-options --format=json
            return
            ;;
        marks) echo "$mark START $index" ;;
        nextest) echo "START $test" ;;
    esac

    start_test --nocapture &> "$log" && return
    status=$?
    if [[ $report == marks ]]; then
        mapfile -t lines < "$log"
        printf "$mark OUTPUT $index %s\n" "${lines[@]}"
    else
        cat "$log"
        echo
    fi
    return "$status"
}

# Takes PASS, SKIP or FAIL, and with that the exit code. It also writes the first to descriptor 4.
announce() {
    case $report-$1 in
        rustdoc-PASS) echo "test $test ... ok" ;;
        rustdoc-SKIP) echo "test $test ... ignored" ;;
        rustdoc-FAIL) echo "test $test ... FAILED" ;;
        nextest-*) echo "$* $test" ;;
        *) echo "$mark $1 $index ${2-}" ;;
    esac
    [[ $1 == PASS ]] || echo "$1" >&4
}

run_lane() {
    local lane=$1 index test kind file variables

    for ((index = lane; index < ${#tests[@]}; index += lanes)); do
        test=${tests[index]} kind='' variables=()
        look_up "$test"
        if [[ $kind == ignored ]]; then
            announce SKIP
        elif run_test 3>&- 4>&-; then
            announce PASS
        else
            announce FAIL $?
        fi
    done < /dev/null >&3
}

# Unlike jobs in the background, the parts of a pipeline do not ignore SIGINT, which the tests would inherit.
run_lanes() {
    if ((lanes == 1)); then
        run_lane 0
    else
        run_lane 0 | run_lane 1 | run_lane 2 | run_lane 3
    fi
}

exec 3>&1
failed=0 ignored=0
for result in $(run_lanes 4>&1); do
    if [[ $result == FAIL ]]; then ((++failed)); else ((++ignored)); fi
done

if [[ $report == rustdoc ]]; then
    if ((failed == 0)); then result=ok; else result=FAILED; fi
    echo "test result: $result. $((${#tests[@]} - failed - ignored)) passed; $failed failed; $ignored ignored"
    ((failed == 0)) || exit 101
else
    echo "${#tests[@]} tests run"
    ((failed == 0))
fi

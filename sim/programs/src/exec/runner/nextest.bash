#!/usr/bin/env bash
# Usage: nextest.bash PROGRAM LANES REPORT TEST...
#
# Runs each test of a program beside this file in a process of its own, as nextest does. LANES is 1 or 4. With the REPORT `events`,
# libtest writes its events in JSON. With `lines`, only a failed test's output is shown.

program=${0%/*}/$1
lanes=$2
report=$3
shift 3
tests=("$@")

run_test() {
    local test=$1 log=/dev/shm/orrery-sim-nextest-$2

    if [[ $report == events ]]; then
        "$program" --exact "$test" --include-ignored -Zunstable-options --format=json
        return
    fi

    echo "START $test"
    "$program" --exact "$test" --include-ignored --nocapture &> "$log" && return
    local status=$?
    cat "$log"
    echo
    return "$status"
}

# It writes its failures to descriptor 4, and all else to 3.
run_lane() {
    local lane=$1 index test

    for ((index = lane; index < ${#tests[@]}; index += lanes)); do
        test=${tests[index]}
        if NEXTEST_TEST_NAME=$test NEXTEST_TEST_GLOBAL_SLOT=$lane run_test "$test" "$lane" 3>&- 4>&-; then
            echo "PASS $test"
        else
            echo "FAIL $? $test"
            echo failed >&4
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
failures=$(run_lanes 4>&1)
echo "${#tests[@]} tests run"
[[ -z $failures ]]

#!/bin/sh
# Usage: hook.sh MODE PROGRAM [ARGUMENT...]
#
# Records the call of a test program in a new directory beside this file. The mode `copy` also keeps the program, and `list` runs a
# program that is asked for its list. The mode `doc` keeps only doc tests, and fails each with the name of its record.
set -eu

# The harness of merged doc tests passes no argument.
[ $# -gt 0 ] || set -- doc "$ORRERY_SIM_MERGED"
mode=$1
shift

if [ "$mode" = doc ]; then
    [ "${1##*/}" = rust_out ] || exit 0

    # That harness starts the program in this variable for each of its tests, so it runs none of them by itself.
    for source in "${1%/*}"/doctest_runner_*.rs; do
        if [ -e "$source" ] && [ -z "${RUSTDOC_DOCTEST_RUN_NB_TEST-}" ]; then
            ORRERY_SIM_MERGED=$1 RUSTDOC_DOCTEST_BIN_PATH=$0 exec "$@"
        fi
    done
fi

call=$(command -p mktemp -d "${0%/*}/call.XXXXXXXX")
printf '%s\0' "$@" > "$call/words"
pwd -P > "$call/directory"

# The shell itself drops variables such as CARGO_BIN_EXE_my-tool, and adds others.
command -p cat "/proc/$$/environ" > "$call/variables"

case $mode in
    copy) command -p cp "$1" "$call/program" ;;
    doc) command -p ln "$1" "$call/program" 2> /dev/null || command -p cp "$1" "$call/program" ;;
esac

# Go runs several hooks at once, so this is one write.
echo "${call##*/}" >> "${0%/*}/calls"

case "$mode $* " in
    list*' --list '*) exec "$@" ;;
    doc*)
        echo "orrery-sim has recorded ${call##*/}" >&2
        exit 101
        ;;
esac

#!/bin/sh
# Usage: hook.sh MODE PROGRAM [ARGUMENT...]
#
# Records the call of a test program in a new directory beside this file. The mode `copy` also keeps the program, and `run` also runs it.
set -eu

mode=$1
shift
call=$(command -p mktemp -d "${0%/*}/call.XXXXXXXX")

printf '%s\0' "$@" > "$call/words"
pwd -P > "$call/directory"

# The shell itself drops variables such as CARGO_BIN_EXE_my-tool, and adds others.
command -p cat "/proc/$$/environ" > "$call/variables"

if [ "$mode" = copy ]; then
    command -p cp "$1" "$call/program"
fi

# Go runs several hooks at once, so this is one write.
echo "${call##*/}" >> "${0%/*}/calls"

if [ "$mode" = run ]; then
    exec "$@"
fi

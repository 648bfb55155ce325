#!/bin/sh
# Prints the name of a test's artifacts. By default it follows from the file, so that two tests do not replace each other's.
set -eu

# Only a search for flaky tests has no file.
file=${INPUT_FILE:-flaky}
printf %s "${INPUT_NAME:-orrery-sim-${file%.toml}}" | tr -c 'A-Za-z0-9_-' -

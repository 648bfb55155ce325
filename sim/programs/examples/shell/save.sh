#!/bin/sh
# Adds a line to the file `notes`, by way of a copy: save.sh NOTE
set -e

cat notes > notes.new
echo "$1" >> notes.new
sync notes.new
mv notes.new notes

# A rename is durable only after an fsync of its directory.
if [ -n "$FIXED" ]; then
    sync .
fi

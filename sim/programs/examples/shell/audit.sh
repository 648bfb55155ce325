#!/bin/sh
# Reads a history, and fails unless the file has each note whose command has succeeded.
sed -n '/"ok"/s/.*"note": *\([0-9]*\).*/\1/p' | while read -r note; do
    if ! grep -qx "$note" notes; then
        echo "note $note was saved, but is not in the file" >&2
        exit 1
    fi
done

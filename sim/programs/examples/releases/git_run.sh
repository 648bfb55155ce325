#!/bin/sh
# Runs `commit ITEM` or `gc` in the current repository.
set -eu

# Commands never overlap, so these files are from a crash. Git asks its user to remove them.
find .git \( -name '*.lock' -o -name gc.pid -o -name packed-refs.new \) -delete

case $1 in
commit)
    echo "$2" >item
    git add item
    git commit --quiet --message "$2"
    ;;
gc) git gc --quiet ;;
esac

if [ -n "$FSYNC_DIRECTORIES" ]; then
    find .git/ref* -type d -exec sync {} +
fi

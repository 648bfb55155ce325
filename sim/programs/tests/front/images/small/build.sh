#!/bin/bash
# Builds `small:latest`, an image of two layers from Debian 13, as a docker-archive.
# Needs root, mmdebstrap, buildah and musl-gcc.
set -euo pipefail
umask 022

output=$(realpath "${1:?usage: build.sh OUTPUT.tar}")
sources=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" # apt downloads as another user.

packages=base-files,bash,busybox,coreutils,dash,findutils,gosu,grep,hostname,libc-bin,mawk,musl,sed,tini,util-linux
buildah=(buildah --storage-driver vfs --root "$work/storage" --runroot "$work/run")

mmdebstrap --quiet --variant=extract --include="$packages" trixie "$work/root"
sh "$sources/lower.sh" "$work/root"

mkdir "$work/context"
tar --create --numeric-owner --file "$work/context/root.tar" --directory "$work/root" .
musl-gcc -O1 -s -Wall -Wextra -o "$work/context/musl-hello" "$sources/musl-hello.c"
cp "$sources/Containerfile" "$sources/upper.sh" "$work/context"

"${buildah[@]}" bud --quiet --pull-never --isolation chroot --format docker --tag small "$work/context"
rm -f "$output"
"${buildah[@]}" push --quiet small "docker-archive:$output:small:latest"

#!/bin/bash
# Builds the two images into DIRECTORY, by default `images`. See ../debian.sh for what it needs.
#
#     build.sh [DIRECTORY]
set -euo pipefail

here=$(dirname "$(realpath "$0")")
output=$(realpath -m "${1:-$here/images}")
# shellcheck source-path=SCRIPTDIR source=../debian.sh
source "$here/../debian.sh"

build_base
package_layer etcd etcd-server

for name in client server; do
    build_image "etcd/$name" "$here/$name/Containerfile"
done
save_images "$output" etcd/{client,server}

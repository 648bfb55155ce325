#!/bin/bash
# Builds the shop's four images into DIRECTORY, by default `images`. See ../debian.sh for what it needs. Redis also needs
# make, musl-gcc and dpkg-source.
#
#     build.sh [DIRECTORY]
set -euo pipefail

here=$(dirname "$(realpath "$0")")
output=$(realpath -m "${1:-$here/images}")
# shellcheck source-path=SCRIPTDIR source=../debian.sh
source "$here/../debian.sh"

# Compiles Redis against musl, into the directory $1.
compile_redis() {
    mkdir "$work/source"
    (cd "$work/source" && debian_apt source redis >/dev/null)
    local source=("$work"/source/redis-*/)

    # musl-gcc has no C++ library, so the C library's strtod replaces fast_float, whose archive stays empty.
    printf 'libfast_float: ; ar rc libfast_float.a\nclean:\n' >"${source[0]}/deps/fast_float/Makefile"
    make --silent --jobs "$(nproc)" --directory "${source[0]}/src" redis-server redis-cli \
        CC=musl-gcc MALLOC=libc OPTIMIZATION=-O1 DEBUG= USE_SYSTEMD=no \
        REDIS_CFLAGS=-Dfast_float_strtod=strtod FINAL_LIBS=-lm
    install -D --strip --target-directory "$1" "${source[0]}"/src/redis-{server,cli}
}

# Makes the layer `musl`, which is laid out as Alpine is: musl, and busybox for every tool.
musl_layer() {
    local root=$work/musl packages=$work/musl-packages
    extract "$packages" busybox-static gosu musl

    mkdir -p "$root"/{bin,dev,etc,home,lib,proc,root,run,sys,tmp,usr/local/bin,var}
    chmod 1777 "$root/tmp"
    cp "$packages/usr/lib/x86_64-linux-musl/libc.so" "$root/lib/ld-musl-x86_64.so.1"
    cp "$packages/usr/sbin/gosu" "$root/usr/local/bin"
    cp "$packages/usr/bin/busybox" "$root/bin"
    chroot "$root" /bin/busybox --install -s /bin
    echo 'root:x:0:0:root:/root:/bin/sh' >"$root/etc/passwd"
    echo 'root:x:0:' >"$root/etc/group"
    pack_layer musl "$root"
}

build_base
package_layer nginx nginx
package_layer postgres postgresql-17
package_layer python python3 python3-psycopg2 python3-redis
if ! has_layer musl; then
    musl_layer
fi
if ! has_layer redis; then
    compile_redis "$work/redis/usr/local/bin"
    pack_layer redis "$work/redis"
fi

for name in app nginx postgres redis; do
    build_image "shop/$name" "$here/$name/Containerfile"
done
save_images "$output" shop/{app,nginx,postgres,redis}

#!/bin/sh
# Builds the Debian package, and prints its path. Needs cargo-deb and dpkg-dev.
set -eu

usage() {
    echo "usage: $0 [--binary FILE] [--sim-binary FILE] [--output DIR] [-- CARGO-DEB-FLAG...]"
    echo "  --binary FILE      Package this build of orrery [default: a new release build]"
    echo "  --sim-binary FILE  Package this build of orrery-sim [default: a new release build]"
    echo "  --output DIR       Directory for the package [default: target/debian]"
}

root=$(cd "$(dirname "$0")/../.." && pwd)
binary=
sim_binary=
output=$root/target/debian
while [ $# -gt 0 ]; do
    case $1 in
        --binary) binary=${2:?--binary needs a file} && shift 2 ;;
        --sim-binary) sim_binary=${2:?--sim-binary needs a file} && shift 2 ;;
        --output) output=${2:?--output needs a directory} && shift 2 ;;
        --) shift && break ;;
        -h | --help) usage && exit ;;
        *) usage >&2 && exit 2 ;;
    esac
done

if ! cargo deb --version >/dev/null 2>&1; then
    echo "error: cargo-deb is not installed; run: cargo install cargo-deb --locked" >&2
    exit 1
fi
if [ -z "$binary" ]; then
    cargo build --release --locked --manifest-path "$root/kv/Cargo.toml" --bin orrery --target-dir "$root/target"
    binary=$root/target/release/orrery
fi
if [ -z "$sim_binary" ]; then
    cargo build --release --locked --manifest-path "$root/sim/programs/Cargo.toml" --bin orrery-sim --target-dir "$root/target"
    sim_binary=$root/target/release/orrery-sim
fi

# cargo-deb looks for the assets under `target/release` in CARGO_TARGET_DIR. A temporary one keeps a given binary from
# overwriting the release build, and stale man pages out of the package.
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
assets=$stage/release
mkdir -p "$assets/man" "$assets/completions" "$output"
install -m 755 "$binary" "$assets/orrery"
install -m 755 "$sim_binary" "$assets/orrery-sim"
for program in orrery orrery-sim; do
    "$assets/$program" man "$assets/man" >/dev/null
    for shell in bash zsh fish; do
        "$assets/$program" completions "$shell" >"$assets/completions/$program.$shell"
    done
done
gzip -9n "$assets"/man/*.1

# Debian policy requires a changelog. The commit's date makes it reproducible.
version=$("$assets/orrery" --version | cut -d ' ' -f 2)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
gzip -9n >"$assets/changelog.Debian.gz" <<END
orrery ($version-1) unstable; urgency=medium

  * Package Orrery $version.

 -- The Orrery developers <maintainers@orrery.invalid>  $(date -uR -d "@$SOURCE_DATE_EPOCH")
END

CARGO_TARGET_DIR=$stage cargo deb --no-build --locked --manifest-path "$root/kv/Cargo.toml" --output "$output/" "$@"

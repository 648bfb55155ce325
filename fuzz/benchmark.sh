#!/bin/bash
# Prints the CPU seconds until the fuzzer, and until seeds, find each of a set of bugs. Needs cargo-fuzz.
set -euo pipefail

readonly LIMIT_SECONDS=60
if [[ $# -ne 1 || ($1 != raft && ! -d $1) ]]; then
    echo "usage: [ENGINES='fuzzer seeds'] $0 raft|DIRECTORY_OF_PATCHES" >&2
    exit 2
fi
[[ $1 == raft ]] || patches=$(realpath "$1")
cd "$(dirname "$0")/.."
root=$PWD
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

if [[ $1 == raft ]]; then
    target=raft
    tree=.
    mapfile -t bugs < <(sed -n 's/^    "\(.*\)",$/\1/p' sim/harness/tests/raft_bugs/textbook/bugs.rs)
    cargo build --quiet -p harness --example raft --profile bench --target-dir target/sim \
        --config "target.'cfg(all())'.rustflags=['--cfg','madsim']"
    cp target/sim/release/examples/raft "$scratch/seeds"
else
    target=cluster
    tree=target/bugs/tree
    mapfile -t bugs < <(basename -s .patch "$patches"/*.patch | LC_ALL=C sort)
    cargo sim bugs --dir "$patches" --check >&2
    cp target/bugs/out/release/sim "$scratch/seeds"
    mkdir -p $tree/fuzz
    cp -pr fuzz/Cargo.* fuzz/fuzz_targets $tree/fuzz
fi
# The flags here and below are those of `cargo verify --fuzz`.
(cd $tree && RUSTFLAGS='--cfg madsim' cargo fuzz build --sanitizer=none --codegen-units=16 --no-trace-compares \
    --target-dir="$root/target/fuzz" $target)
cp "target/fuzz/$(rustc --print host-tuple)/release/$target" "$scratch/fuzzer"

fuzzer() {
    mkdir corpus
    [[ $target == raft ]] || cp "$root/fuzz/corpus/$target"/?? corpus
    "$scratch/fuzzer" corpus -seed=1 -max_len=264 -len_control=0 -entropic=0 -print_funcs=0
}

# Repeats the default sweep with new seeds. A second process may overrun the limit, and is then not counted.
seeds() {
    local stat=/proc/$BASHPID/stat from=0 options=(--jobs 1)
    [[ $target == raft ]] || options+=(--stop-at-first)
    while (($(awk '{ print $16 + $17 }' $stat) < LIMIT_SECONDS * 100)); do
        "$scratch/seeds" "${options[@]}" --from $from || return
        from=$((from + 10000))
    done
}

# Runs an engine, and prints its CPU time if it reports a violation within the limit.
measure() (
    cd "$(mktemp -d -p "$scratch")"
    ulimit -c 0 -t $LIMIT_SECONDS
    TIMEFORMAT='%U %S'
    { time SHRINK_SECONDS=0 "$1" >log 2>&1 || true; } 2>cpu
    if grep -Eq '^FAILED |seeds? failed' log; then
        tail -n 1 cpu | awk -v limit=$LIMIT_SECONDS '{ printf($1 + $2 > limit ? "missed" : "%.1f s", $1 + $2) }'
    else
        printf missed
    fi
)

for index in "${!bugs[@]}"; do
    export RAFT_BUG=${bugs[index]} PLANTED=$((index + 1))
    printf '%-40s' "${bugs[index]}"
    for engine in ${ENGINES:-fuzzer seeds}; do
        printf ' %s %-8s' "$engine" "$(measure "$engine")"
    done
    echo
done

#!/bin/sh
# rustdoc with its unstable JSON output. Build scripts watch RUSTC_BOOTSTRAP, so setting it for cargo would rebuild every
# dependency.
export RUSTC_BOOTSTRAP=1
exec rustdoc "$@"

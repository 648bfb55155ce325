#!/bin/sh
# A runner for cargo that runs the tests of one package, and passes over the others: only-package.sh PACKAGE PROGRAM [ARG...]
# `cargo test -p` would enable other features than the workspace does, and so build everything again.
[ "$1" = "$CARGO_PKG_NAME" ] || exit 0
shift
exec "$@"

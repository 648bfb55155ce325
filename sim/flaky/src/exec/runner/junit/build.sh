#!/bin/sh
# Renews plugin.jar, which is in the tree because a project needs no compiler of Java to run its tests.
#
# The jar also holds its source without compression, so that a test can see whether it is up to date.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
files=$(mktemp -d)
trap 'rm -r "$files"' EXIT
cd "$files"

javac --release 8 -proc:none -cp /usr/share/java/junit-platform-console-standalone.jar -d . "$here/Plugin.java"
cp "$here/Plugin.java" orrery/sim
mkdir -p META-INF/services
for service in PostDiscoveryFilter TestExecutionListener; do
    echo orrery.sim.Plugin > "META-INF/services/org.junit.platform.launcher.$service"
done
jar --create --no-compress --no-manifest --date 2000-01-01T00:00:00Z --file "$here/plugin.jar" META-INF/services/* orrery/sim/*

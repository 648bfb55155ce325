#!/bin/sh
# A client program that is its own counter. It is correct if STEP is 1.
read -r count < initial
while read -r request; do
    case $request in *increment*) count=$((count + STEP)) ;; esac
    echo "{\"ok\": $count}"
done

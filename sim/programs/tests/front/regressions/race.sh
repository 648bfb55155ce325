#!/bin/sh
# A client program that is its own counter. It is correct if the second process writes last.
echo 7 > step &
echo 1 > step &
wait

count=0
read -r step < step
while read -r request; do
    case $request in *increment*) count=$((count + step)) ;; esac
    echo "{\"ok\": $count}"
done

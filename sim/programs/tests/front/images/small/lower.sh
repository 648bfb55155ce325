#!/bin/sh
# Completes the first layer in the directory $1, where packages were extracted but not configured.
set -eu
cd "$1"

cat >etc/passwd <<'END'
root:x:0:0:root:/root:/bin/bash
app:x:1001:1001::/home/app:/bin/sh
nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin
END
cat >etc/group <<'END'
root:x:0:
staff:x:50:app
app:x:1001:
nogroup:x:65534:
END
cp usr/share/libc-bin/nsswitch.conf etc/
install -d -o 1001 -g 1001 -m 750 home/app
install -d usr/local/bin

ln -s mawk usr/bin/awk
for applet in nc httpd wget ps; do
    ln -s /usr/bin/busybox "usr/bin/$applet"
done

# The host's name and resolver must not leak into the image.
rm -f etc/hostname etc/resolv.conf
rm -rf dev/* usr/share/doc usr/share/info usr/share/locale usr/share/man usr/lib/x86_64-linux-gnu/gconv

mkdir -p srv/lower/tree/branch srv/lower/empty srv/lower/removed-directory
for name in kept changed removed tree/leaf tree/branch/leaf removed-directory/file; do
    echo "lower $name" >"srv/lower/$name"
done

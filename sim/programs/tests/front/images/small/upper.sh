#!/bin/sh
# Makes the second layer, from inside the image.
set -eu

rm -r /srv/lower/removed /srv/lower/removed-directory
echo "upper changed" >/srv/lower/changed

mkdir /srv/upper
cd /srv/upper
echo "linked" >original
ln original link
ln -s /srv/lower/kept absolute
ln -s ../lower/kept relative

echo "of app" >owned
chown app:staff owned
chmod 640 owned
echo "of root" >secret
chmod 600 secret
install -d -m 700 private
echo "behind private" >private/file
install -d -o app -g staff -m 2775 shared

install -m 4755 /usr/bin/id /usr/local/bin/setuid-id
install -m 2755 -g staff /usr/bin/id /usr/local/bin/setgid-id

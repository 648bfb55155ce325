#!/bin/bash
# Exercises users and permissions, as root in the image `small`. The output is the same under any runtime that grants
# Docker's default capabilities. Nothing here depends on the `fs.protected_*` settings.
# shellcheck disable=SC2016 # Inner shells expand the quoted commands.
export LC_ALL=C TZ=UTC
exec 2>&1
umask 022

section() {
    printf '\n== %s\n' "$1"
    mkdir -m 777 "/tmp/$1"
    cd "/tmp/$1" || exit
}

# Prints a command, its output, and its status unless that is 0.
try() {
    echo "\$ $*"
    "$@" || echo "status $?"
}

show() { stat -c '%n: %F %a %u:%g' "$@"; }
links() { stat -c '%n: %h links' "$@"; }
app() { setpriv --reuid 1001 --regid 1001 --init-groups "$@"; }
nobody() { setpriv --reuid 65534 --regid 65534 --clear-groups "$@"; }

# Makes a file: name, owner, mode.
file() {
    echo "$1" >"$1"
    chown "$2" "$1"
    chmod "$3" "$1"
}

# Prints the result of access(2) for each path: user, paths.
access() {
    local user=$1
    shift
    gosu "$user" sh -c '
        for path; do
            rights=
            for right in r w x; do
                if test "-$right" "$path"; then rights=$rights$right; else rights=$rights-; fi
            done
            echo "$0 $rights $path"
        done' "$user" "$@"
}

section identity
try id -u
try id -g
try id app
try getent passwd app
try getent group staff
try gosu app id
try gosu app:staff id
try gosu 4242:4243 id
try gosu app sh -c 'echo "$HOME"'
try gosu app gosu root id
try gosu app musl-hello
try app id
try nobody id
try setpriv --reuid app --regid app --groups 50,7,65534 id
try setpriv --euid 1001 --egid 50 --clear-groups id
try setpriv --ruid 1001 --rgid 50 --clear-groups id
try app grep -E '^(Uid|Gid|Groups):' /proc/self/status
try setpriv --euid 1001 --egid 50 --clear-groups grep -E '^(Uid|Gid):' /proc/self/status
try app setpriv --reuid 0 id
try app setpriv --regid 50 --keep-groups id
try app setpriv --clear-groups id
try app setpriv --reuid 1001 id
try setpriv --euid 1001 --clear-groups setpriv --euid 0 id -u
try app stat -L -c %u:%g /proc/self

section capabilities
file secret app:app 600
file plain root:root 644
try app grep -E '^Cap(Prm|Eff|Amb):' /proc/self/status
try setpriv --inh-caps -all --bounding-set -all grep ^Cap /proc/self/status
try setpriv --inh-caps -all --bounding-set -all,+chown,+kill grep ^Cap /proc/self/status
try app --inh-caps -all --bounding-set -all --no-new-privs grep -E '^(Cap|NoNewPrivs)' /proc/self/status
try app --inh-caps -all,+chown --ambient-caps +chown --bounding-set -all,+chown grep ^Cap /proc/self/status
try app --inh-caps -all --bounding-set -all sh -c 'setpriv -d | grep -E "id:|groups|apabilit|no_new"'
try setpriv --inh-caps -all --bounding-set -chown chown app plain
try setpriv --inh-caps -all --bounding-set -fowner chmod 644 secret
try setpriv --inh-caps -all --bounding-set -dac_override,-dac_read_search cat secret
try setpriv --inh-caps -all --bounding-set -setuid setpriv --reuid 1001 id -u
try app --inh-caps +chown --ambient-caps +chown chown nobody plain
try app setpriv --inh-caps +chown true
show plain secret

section chown
file mine app:app 644
file theirs root:root 666
try app chown nobody mine
try app chown app mine
try app chgrp staff mine
try app chgrp nogroup mine
try app chown app theirs
try app chgrp app theirs
try app chown root theirs
show mine theirs
ln -s theirs link
try chown -h app:staff link
show link theirs
try chown 4242:4243 link
show link theirs
mkdir -p tree/branch
touch tree/branch/leaf
try chown -R app:staff tree
show tree tree/branch tree/branch/leaf
try find . -mindepth 1 '!' -user app

section chmod
file mine app:app 644
file theirs root:root 666
file foreign-group app:nogroup 644
try app chmod 0 mine
try app cat mine
try app chmod 7755 mine
try app chmod 777 theirs
try app chmod 2755 foreign-group
show mine theirs foreign-group
try chmod 2750 foreign-group
show foreign-group

section access
file owner app:root 700
file group root:staff 070
file other root:root 007
file not-owner app:staff 077
file not-group root:staff 707
file none app:app 000
mkdir -m 000 closed
for user in root app nobody; do
    access "$user" owner group other not-owner not-group none closed
done
try app cat group
try app cat not-owner
try app cat not-group
try setpriv --reuid 1001 --regid 1001 --clear-groups cat group
try app sh -c 'echo more >>none'
try app truncate -s 0 none
try sh -c 'echo more >>none && cat none'
try setpriv --ruid 1001 --clear-groups cat none
try setpriv --euid 1001 --clear-groups cat none
try app sh -c 'exec 3>open; chmod 0 open; echo "through the descriptor" >&3'
try app sh -c 'umask 777; echo "at creation" >unwritable'
try cat open unwritable
try sh -c 'exec 3<none; setpriv --reuid 65534 --regid 65534 --clear-groups cat <&3'
try sh -c 'exec 3<none; setpriv --reuid 65534 --regid 65534 --clear-groups cat /dev/fd/3'
try nobody sh -c 'echo lost >/dev/null && head -c 1 /dev/urandom | wc -c'

section execute
printf '#!/bin/sh\nid -u\n' >script
cp /usr/bin/id binary
try env ./script
chmod 700 script binary
try env ./script
try app env ./binary -u
chmod 711 script binary
try app env ./binary -u
try app env ./script
chmod 4755 script
try app env ./script

section search
mkdir -p unsearchable/inner unreadable unwritable/inner
echo text | tee unsearchable/file unsearchable/inner/file unreadable/file unwritable/file >/dev/null
chmod 666 unwritable/file
chmod 744 unsearchable
chmod 711 unreadable
ln -s unsearchable/file link
try app sh -c 'echo unsearchable/*'
try app cat unsearchable/file unsearchable/missing unsearchable/inner/file link
try app stat -c %a unsearchable/file
try app cat unsearchable/../unreadable/file
try app env -C unsearchable true
try app readlink link
try app ls unreadable
try app cat unreadable/file unreadable/missing
try env -C unsearchable/inner setpriv --reuid 1001 --regid 1001 --clear-groups cat file ../file
try app touch unwritable/new
try app mkdir unwritable/new unwritable/inner
try app ln -s file unwritable/new
try app mkfifo unwritable/new
try app rm -f unwritable/file
try app unlink unwritable/missing
try app rmdir unwritable/inner
try app mv unwritable/file moved
try app sh -c 'echo more >>unwritable/file'
mkdir target of-root
chmod 777 target
try app mv of-root renamed
try app mv renamed target/

section sticky
chmod 1777 .
show . /tmp
file of-root root:root 666
file of-app app:app 644
file of-nobody nobody:nogroup 666
mkdir -m 777 directory
try app rm -f of-root
try app mv of-nobody taken
try app mv -f of-app of-nobody
try app rmdir directory
try app mv of-app moved
try app rm moved
chown app .
try app rm -f of-root
try rm of-nobody
try ls

section setgid
mkdir shared
chown root:staff shared
chmod 2777 shared
try nobody touch shared/file file
try nobody mkdir shared/directory directory
try nobody ln -s file shared/link
try nobody mkfifo shared/fifo
show shared/* file directory
try nobody mv file shared/moved
try nobody chmod g+s shared/file
show shared/moved shared/file

section umask
for mask in 000 027 077; do
    app sh -c 'umask "$0"; touch "file-$0"; mkdir "directory-$0"; mkfifo "fifo-$0"; ln -s none "link-$0"' "$mask"
done
show ./*
try sh -c 'umask 037; gosu app sh -c umask'

section setuid
try app setuid-id
try nobody setgid-id
try app --no-new-privs setuid-id
install -m 6755 -o app -g staff /usr/bin/id id-as-app
install -m 4755 /usr/bin/cat cat-as-root
install -m 4755 /usr/bin/env env-as-root
file secret root:root 600
try nobody ./id-as-app
try nobody ./cat-as-root secret
try nobody sh -c './cat-as-root /proc/self/status | grep -E "^(Uid|Gid):"'
# The loader removes this variable when AT_SECURE is set.
try nobody env TMPDIR=/tmp ./env-as-root printenv TMPDIR

section clearing
for name in chowned same-owner written written-by-root truncated; do
    file "$name" app:app 6777
done
file not-executable app:app 6666
mkdir -m 6755 directory
try chown nobody chowned not-executable directory
try chown app:app same-owner
try nobody sh -c 'echo more >>written'
try nobody truncate -s 1 truncated
try sh -c 'echo more >>written-by-root'
show ./*

section times
file writable root:root 666
file readable root:root 644
file mine app:app 444
try app touch writable
try app touch -d @1000000000 writable
try app touch -m writable
try app touch readable
try app touch -d @1000000000 mine
try sh -c 'test "$(stat -c %Y mine)" = 1000000000'
try touch -d @1100000000 mine
try chown nobody mine
try sh -c 'test "$(stat -c %Y mine)" = 1100000000'

section signals
mkfifo -m 666 started
setpriv --reuid 1001 --regid 1001 --clear-groups sh -c 'echo >started; exec sleep 60' &
export SLEEPER=$!
read -r <started
try nobody sh -c 'kill -0 "$SLEEPER"'
try nobody sh -c 'kill -TERM "$SLEEPER"'
try setpriv --inh-caps -all --bounding-set -kill sh -c 'kill -0 "$SLEEPER"'
try sh -c 'kill -0 "$SLEEPER"'
try app sh -c 'kill -0 "$PPID"'
try nobody sh -c 'cat "/proc/$SLEEPER/environ" >/dev/null 2>&1'
try app sh -c 'kill -TERM "$SLEEPER"'
wait "$SLEEPER"
echo "the sleeper's status is $?"

section links
file first app:app 644
mkdir closed
try app ln first second
try app ln first closed/third
try app chmod 600 second
try chown nobody second
show first
links first
try ln -d closed directory-link
try app rm -f first
links second

section layers
cd /srv || exit
try sh -c 'find . -mindepth 1 -printf "%p %y %m %U:%G\n" | sort'
show /usr/local/bin/set?id-id /home/app /root
try cat lower/changed upper/absolute upper/relative
try cat lower/removed lower/removed-directory/file
try app cat upper/owned upper/secret upper/private/file
try nobody cat upper/owned
try nobody ls /home/app
try app sh -c 'echo more >>upper/owned && cat upper/owned'
try app sh -c 'echo more >>lower/kept'
try app rm -f lower/kept
try app chmod 666 lower/kept
try app touch /etc/new /home/app/new upper/shared/new
show upper/owned /home/app/new upper/shared/new

section layer-links
cd /srv/upper || exit
links original link
try test original -ef link
try sh -c 'echo more >>original && cat link'
try chown app link
show original
try rm original
links link
try ln ../lower/kept kept-link
try test kept-link -ef ../lower/kept
links ../lower/kept

section layer-changes
cd /srv/lower || exit
touch -r changed /tmp/layer-changes/before
try chown app:staff changed
try chmod 600 changed
try sh -c 'test "$(stat -c %y changed)" = "$(stat -c %y /tmp/layer-changes/before)"'
try app cat changed
try sed -i s/upper/edited/ changed
show changed
try sh -c 'exec 3<changed; rm changed; cat <&3'
try sh -c 'exec 3<tree/leaf; echo more >>tree/leaf; cat <&3'
try mkdir tree
try rmdir tree
try mv -T empty tree
try mv tree moved
try cat moved/branch/leaf tree/branch/leaf
try mkdir tree removed-directory
try ls -A tree removed-directory
try mv -T moved/branch empty
try mv -f empty/leaf kept
try cat kept ../upper/kept-link ../upper/absolute
try rm -r moved
try mkdir changed
try sh -c 'echo again >removed && cat removed'
try sh -c 'find . -mindepth 1 -printf "%p %y %m %U:%G\n" | sort'
try mv /usr/bin/tac /usr/bin/reverse
try sh -c 'printf "1\n2\n" | reverse'
try sed -i s/^app:/renamed:/ /etc/passwd
try id -un 1001

#!/bin/bash
# Serves one request on its standard input. It keeps notes in files, and has the pages that a crawler must survive.
#
#     busybox nc -ll -p 80 -e bash server.sh
#
# The variable TRAITS lists its peculiarities.

has() { [[ " $TRAITS " == *" $1 "* ]]; }

# Sends a status, a body and a further header, and ends.
reply() {
    printf 'HTTP/1.1 %s X\r\nContent-Length: %s\r\n%s\r\n%s' "$1" "${#2}" "${3:+$3$'\r\n'}" "$2"
    exit
}

read -r method path _ || exit
length=0
headers=
while read -r line && [[ $line != $'\r' ]]; do
    headers+=$line
    [[ $line =~ ^Content-Length:\ ([0-9]+) ]] && length=${BASH_REMATCH[1]}
done
read -r -N "$length" body

if has hostile; then
    case $path in
    /) reply 200 "$RANDOM <a href='/random/$RANDOM'> '/away' '/private' '/stream' '/huge' '/broken' '/exit'" ;;
    /random/*) reply 200 "$RANDOM" ;;
    /away) reply 302 '' 'Location: http://elsewhere.invalid/followed' ;;
    /private) reply 302 '' 'Location: /login' ;;
    /login) reply 200 'a form' ;;
    /broken) reply 500 'always broken' ;;
    /exit | /followed) kill "$PPID" ;;
    /stream)
        printf 'HTTP/1.1 200 OK\r\n\r\n'
        while echo 'data: tick'; do sleep 1; done
        ;;
    /huge)
        printf 'HTTP/1.1 200 OK\r\nContent-Length: 1073741824\r\n\r\n'
        exec head -c 1G /dev/zero
        ;;
    esac
fi

case "$method $path" in
'GET /')
    has walled && reply 401 'log in'
    has form && reply 200 "<form method=post action=/sign><input name=who></form>$(</data/book)"
    reply 200 '<a href="/status">'
    ;;
'GET /status')
    has stale && [[ ! -e /dev/shm/first-start ]] && reply 503 'the cache is cold'
    reply 200 fine
    ;;
'GET /openapi.json') has documented && reply 200 "$(</app/openapi.json)" ;;
'POST /session')
    has sessionless && reply 500 'no table of sessions'
    [[ $body == *password* ]] || reply 400 'no password'
    [[ -e /dev/shm/token ]] || echo "t$RANDOM" >/dev/shm/token
    has cookies && reply 204 '' "Set-Cookie: session=$(</dev/shm/token); HttpOnly"
    reply 200 "{\"access_token\": \"$(</dev/shm/token)\"}"
    ;;
'POST /sign')
    has locked && [[ ! -e /dev/shm/first-start ]] && reply 503 'the book is locked'
    # After a restart it reports an error only to the user's eyes: once, or if it is mute for good.
    [[ -e /dev/shm/first-start || -e /dev/shm/warm ]] && echo "$body" >>/data/book && sync
    has mute || : >/dev/shm/warm
    reply 303 '' 'Location: /'
    ;;
'POST /shelves') reply 201 "{\"id\": ${EPOCHREALTIME/./}}" ;;
'GET /shelves/'*) reply 200 "$(<"/data/${path#/shelves/}")" ;;
'POST /shelves/'*)
    file=/data/${path#/shelves/}
    books=$(<"$file")
    ((${#books} < 60)) || reply 409 'the shelf is full'
    sleep 0.1
    echo "$books $body" >"$file" && sync
    reply 201 ''
    ;;
'POST /trees') reply 422 'no tree is right' ;;
esac

[[ $path == /notes* ]] || reply 404 'no such page'
if has guarded && ! [[ -s /dev/shm/token && $headers == *"$(</dev/shm/token)"* ]]; then
    has careless && reply 400 'invalid token'
    reply 401 'log in'
fi

file=/data/${path#/notes/}
case "$method $path" in
'POST /notes')
    has refusing && [[ ! -e /dev/shm/first-start ]] && reply 400 'the lock is stale'
    notes=(/data/*)
    has throttled && ((${#notes[@]} >= 3)) && reply 429 'slow down'
    ((${#notes[@]} < 12)) || reply 409 'too many notes'
    # The oldest note loses its text, and still counts.
    has bounded && ((${#notes[@]} >= 6)) && : >"${notes[-6]}"
    id=${EPOCHREALTIME/./}
    printf %s "$body" >"/data/$id"
    has volatile && mv "/data/$id" /dev/shm && ln -s "/dev/shm/$id" /data
    sync
    has located && reply 201 '' "Location: /notes/$id"
    reply 201 "{\"note\": {\"id\": $id}}"
    ;;
'GET /notes')
    notes=(/data/*)
    has paged && notes=("${notes[@]:0:8}")
    reply 200 "$(cat "${notes[@]}" 2>/dev/null)"
    ;;
'GET /notes/'*)
    has agreeable && reply 200 'a page for any path'
    [[ -s $file && ! -e /dev/shm/deleted-${file##*/} ]] && reply 200 "$(<"$file")"
    ;;
'DELETE /notes/'*)
    if has forgetful; then touch "/dev/shm/deleted-${file##*/}"; else rm "$file" && sync; fi
    reply 204 ''
    ;;
esac
reply 404 'no such note'

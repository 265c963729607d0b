#!/bin/sh
# A cluster's life in one go: founded, grown, backed up, shrunk, stopped, looked at, restored.
#
#   BASE=7000 sh operate.sh DIRECTORY
#
# Clients connect to BASE+1 ..., nodes to BASE+11 ..., admin pages are on BASE+21 ...
set -eu

base=${BASE:-7000}
dir=$1
pids=
trap 'for pid in $pids; do kill -9 "$pid" 2>/dev/null || true; done' EXIT

client() { echo "127.0.0.1:$((base + $1))"; }
peer() { echo "127.0.0.1:$((base + 10 + $1))"; }
admin() { echo "127.0.0.1:$((base + 20 + $1))"; }

# expect CODE COMMAND...: the command must end with this exit code
expect() {
    wanted=$1
    shift
    code=0
    "$@" >"$dir/out" 2>&1 || code=$?
    if [ "$code" != "$wanted" ]; then
        echo "$*: exit code $code instead of $wanted" >&2
        cat "$dir/out" >&2
        exit 1
    fi
}

start() {
    id=$1
    shift
    quorate serve --id "$id" "$@" >>"$dir/log-$id" 2>&1 &
    eval "pid_$id=$!"
    pids="$pids $!"
}

# patiently COMMAND...: until it succeeds, for ten seconds
patiently() {
    for _ in $(seq 100); do
        if "$@" >"$dir/out" 2>&1; then return; fi
        sleep 0.1
    done
    echo "$*: still not after ten seconds" >&2
    exit 1
}

founders="1=$(peer 1),2=$(peer 2),3=$(peer 3)"
QUORATE_SERVERS="$(client 1),$(client 2),$(client 3)"
QUORATE_ADMIN="$(admin 1),$(admin 2),$(admin 3)"
export QUORATE_SERVERS QUORATE_ADMIN

echo "== nothing runs yet"
expect 1 quorate status
expect 1 quorate cluster status

echo "== three nodes"
for id in 1 2 3; do
    cat >"$dir/$id.toml" <<END
id = $id
data = "$dir/node-$id"
listen = "$(client $id)"
admin_listen = "$(admin $id)"
cluster = "$founders"
election_timeout = "500ms"
log_format = "json"
END
    start $id --config "$dir/$id.toml" --log-level debug
done
patiently quorate cluster status
grep -q "tolerates 1 more failure" "$dir/out"
expect 0 quorate status

echo "== some data"
quorate shell create -p /app/greeting hello
printf 'good\0morning' | quorate shell set /app/greeting -
quorate shell get /app/greeting | quorate shell create /app/copy -
[ "$(quorate shell get /app/copy | wc -c)" = 12 ]
expect 1 quorate shell set --version 7 /app/copy x
expect 2 quorate shell sing
printf 'create /app/list\ncreate -s /app/list/n-\nls /app/list\n' | quorate shell | tail -n 1

echo "== a fourth node"
start 4 --data "$dir/node-4" --listen "$(client 4)" --peer-listen "$(peer 4)" --join "$(peer 1)"
expect 0 quorate cluster add 4="$(peer 4)"
expect 0 quorate cluster transfer 4
expect 2 quorate cluster add nonsense
expect 1 quorate cluster promote 9

echo "== a backup, and the fourth node leaves"
expect 0 quorate snapshot save "$dir/backup"
expect 2 quorate snapshot save "$dir/backup"
expect 0 quorate cluster remove 4
expect 7 wait "$pid_4"

echo "== all stop"
kill "$pid_1" "$pid_2" "$pid_3"
expect 0 wait "$pid_1"
expect 0 wait "$pid_2"
expect 0 wait "$pid_3"
grep -q '"event":"node_stopped"' "$dir/log-1"
expect 0 quorate log verify "$dir/node-1"
expect 0 quorate log inspect --records "$dir/node-1"

echo "== what is refused"
expect 2 env QUORATE_ELECTON_TIMEOUT=1s quorate serve --id 1 --data "$dir/node-1"
expect 2 quorate check "$dir/no-such-history"
expect 2 quorate log verify "$dir"
expect 5 quorate serve --id 2 --data "$dir/node-1" --listen "$(client 2)"

echo "== a new cluster from the backup"
expect 0 quorate snapshot restore "$dir/backup" --data "$dir/new" --id 1 --cluster "1=$(peer 1)"
start 1 --data "$dir/new" --listen "$(client 1)" --admin-listen "$(admin 1)"
patiently quorate cluster status
[ "$(quorate shell get /app/copy | tr '\0' ' ')" = "good morning" ]
kill "$pid_1"
expect 0 wait "$pid_1"

echo "== a damaged disk"
printf damage | dd of="$(ls "$dir"/new/snapshot-*)" bs=1 seek=200 conv=notrunc 2>/dev/null
expect 1 quorate log verify "$dir/new"
expect 4 quorate serve --id 1 --data "$dir/new" --listen "$(client 1)"
echo "== done"

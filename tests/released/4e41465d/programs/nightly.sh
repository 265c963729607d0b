#!/bin/sh
# Jobs under `quorate lock` and `quorate lead`, on a node that is checked, recorded and backed up.
#
#   BASE=7000 sh nightly.sh DIRECTORY
#
# The node listens on BASE+1, BASE+11 and BASE+21.
set -eu

base=${BASE:-7000}
dir=$1
node=
holder=
trap 'for pid in $holder $node; do kill -9 "$pid" 2>/dev/null || true; done' EXIT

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

# hold COMMAND OPTION...: a job that holds /locks/job until the file "holding" is removed
hold() {
    quorate "$@" --session-timeout 40s --fence-env FENCE /locks/job -- sh -c \
        'echo "$FENCE" >>"$0/fences"; : >"$0/holding"; while [ -e "$0/holding" ]; do sleep 0.05; done' \
        "$dir" &
    holder=$!
    until [ -e "$dir/holding" ]; do
        kill -0 "$holder"
        sleep 0.05
    done
}

cat >"$dir/quorate.toml" <<END
id = 1
data = "$dir/data"
listen = "127.0.0.1:$((base + 1))"
peer_listen = "127.0.0.1:$((base + 11))"
admin_listen = "127.0.0.1:$((base + 21))"
cluster = "1=127.0.0.1:$((base + 11))"
log_format = "text"
END
export QUORATE_SERVERS="127.0.0.1:$((base + 1))" QUORATE_ADMIN="127.0.0.1:$((base + 21))"

echo "== the settings are checked, and a variable wins over the file"
expect 0 quorate serve --check --config "$dir/quorate.toml"
[ ! -e "$dir/data" ]
QUORATE_LOG_FORMAT=json quorate serve --config "$dir/quorate.toml" --record "$dir/recording" \
    2>"$dir/log" &
node=$!
until grep -qs '"event": *"serving"' "$dir/log"; do
    kill -0 "$node"
    sleep 0.05
done
expect 0 quorate cluster wait

echo "== the exit code is the command's"
expect 42 quorate lock --session-timeout 40s /locks/job -- sh -c 'exit 42'
expect 127 quorate lock --session-timeout 40s /locks/job -- "$dir/no-such-command"

echo "== nobody runs beside a leader"
hold lead
expect 1 quorate lock --no-wait /locks/job -- touch "$dir/ran"
expect 0 quorate lock -n -E 0 --shared /locks/job -- touch "$dir/ran"
[ ! -e "$dir/ran" ]
rm "$dir/holding"
expect 0 wait "$holder"

echo "== a job is stopped when its znode is deleted"
hold lock --note nightly
expect 0 quorate shell rm -r /locks/job
expect 124 wait "$holder"
holder=
[ "$(head -n 1 "$dir/fences")" -lt "$(tail -n 1 "$dir/fences")" ]

echo "== a backup is verified, and the recording is replayed"
expect 0 quorate snapshot save "$dir/backup"
expect 0 quorate snapshot status "$dir/backup"
kill "$node"
expect 0 wait "$node"
node=
expect 0 quorate replay "$dir/recording"
echo "== done"

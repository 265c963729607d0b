#!/bin/sh
# Two teams share a node. One deletes its settings, and the operator brings them back.
#
#   BASE=7000 sh teams.sh DIRECTORY
#
# The node listens on BASE+1 and BASE+21.
set -eux
cd "$1"
node=
trap '[ -z "$node" ] || kill -9 "$node"' EXIT

# refused COMMAND...: the command must end with the exit code 1
refused() {
    code=0
    "$@" || code=$?
    [ "$code" = 1 ]
}

umask 077
secret() { od -An -N32 -tx1 /dev/urandom | tr -d ' \n'; }
secret >ops.password
echo "ops:$(cat ops.password)" >users
echo "ops:$(secret)" >tokens
listen="127.0.0.1:$((BASE + 1))"
export QUORATE_ADMIN="127.0.0.1:$((BASE + 21))"
as() { echo "quorate://$1@$listen${2:-}?auth=sasl&password_file=$1.password"; }

cat >quorate.toml <<END
id = 1
data = "data"
listen = "$listen"
admin_listen = "$QUORATE_ADMIN"
require_auth = "sasl"
sasl_users = "users"
superusers = "sasl:ops"
admin_token_file = "tokens"
audit_log = "audit.jsonl"
END
quorate serve --config quorate.toml --log-format json 2>log &
node=$!
until grep -qs '"event": *"serving"' log; do
    kill -0 "$node"
    sleep 0.05
done
QUORATE_SERVERS=$(as ops)
export QUORATE_SERVERS

echo "== each team stays in its subtree, and in its quota"
quorate access enable
quorate access user add shop >shop.password
quorate access grant /shop sasl:shop --quota 1MiB,3
quorate access user add mail >mail.password
printf 'create /config\ncreate /config/workers 8\n' | quorate shell --servers "$(as shop /shop)"
refused quorate shell --servers "$(as shop /shop)" create /one-too-many
refused quorate shell --servers "$(as mail)" get /shop/config/workers
quorate access grant /shop/config sasl:mail --read-only
[ "$(quorate shell --servers "$(as mail)" get /shop/config/workers)" = 8 ]

echo "== a password changes, and a team leaves"
quorate access user rotate shop >new.password
mv new.password shop.password
quorate access user rotate shop --finish
quorate access user remove mail

echo "== a mistake is undone"
quorate shell --servers "$(as shop /shop)" rm -r /config
until=$(quorate log find data /shop/config | sed -n 's/.*snapshot rewind .*--until \([0-9]*\) .*/\1/p')
quorate snapshot rewind --log data --until "$until" --to before.q
quorate import --from-backup before.q --path /shop/config
[ "$(quorate shell --servers "$(as shop /shop)" get /config/workers)" = 8 ]

echo "== a backup needs the token"
refused quorate snapshot save backup
quorate snapshot save backup --admin-token-file tokens
kill "$node"
wait "$node"
node=
grep -q "remove user mail" audit.jsonl

#!/usr/bin/env bash
# Starts each of the programs in a directory, and has a member create a tenant: smoke.sh DIRECTORY.
# It needs only bash and coreutils, so that it runs in the bare images of other systems.
set -euo pipefail
programs=$(realpath "$1")
work=$(mktemp -d)
cd "$work"
export XDG_CONFIG_HOME=$work

"$programs/tenure-operator" --version
"$programs/tenured" --data-dir data --listen-client-urls http://127.78.0.3:2379 --listen-peer-urls http://127.78.0.3:2380 &
member=$!
trap 'kill -KILL $member 2> /dev/null || true; rm -rf "$work"' EXIT

ctl() { "$programs/tenurectl" --endpoint "unix:$work/data/admin.sock" "$@"; }
until ctl tenant list &> /dev/null; do
  kill -0 $member
  sleep 0.2
done
ctl tenant create acme
ctl tenant get acme

kill $member
wait $member

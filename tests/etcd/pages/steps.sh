#!/usr/bin/env bash
# Follows one page: steps.sh PAGE BLOCK… See pages_test.go.
set -euo pipefail
HERE=$(dirname "$0") PAGE=$1 BLOCKS=("${@:2}") NEXT=0
. "$HERE/machines.sh"

# Runs the next blocks of the page, one by default.
next() {
  local count
  for ((count = ${1:-1}; count > 0; count--)); do
    printf '$ %s' "${BLOCKS[NEXT]}"
    eval "${BLOCKS[NEXT++]}"
    # `set -e` overlooks a list whose first command fails.
    [ $? = 0 ]
  done
}
# Runs the next block as in another terminal, with its output in a file.
beside() {
  (eval "exec ${BLOCKS[NEXT]}") &> "$1" &
  NEXT=$((NEXT + 1))
}

init() { tenurectl cell init --out cell --member "m1=$NET.0.1" --member "m2=$NET.0.2" --member "m3=$NET.0.3" > /dev/null; }
members() {
  init
  for i in 1 2 3; do installed "m$i" "$NET.0.$i" "$@"; launch; done
  for i in 3 2 1; do on "m$i"; await has_started; done
}
# Does what "Get access" says: CELL-NAME ADDRESS…
access() {
  local urls
  urls=$(printf ',https://%s:PORT' "${@:2}") urls=${urls:1}
  tenurectl cell add "$1" --endpoint "${urls//PORT/2382}" --cacert cell/ca.crt --cert cell/admin.crt --key cell/admin.key
  tenurectl tenant credentials default --cell "$1" --out operator --force
  export ETCDCTL_CACERT=$PWD/operator/ca.crt ETCDCTL_CERT=$PWD/operator/client.crt ETCDCTL_KEY=$PWD/operator/client.key
  export ETCDCTL_ENDPOINTS=${urls//PORT/2379}
}
cell() { members "$@"; access west "$NET".0.{1,2,3}; }
as_acme() { ETCDCTL_CACERT=acme/ca.crt ETCDCTL_CERT=acme/client.crt ETCDCTL_KEY=acme/client.key etcdctl "$@"; }
acme() { tenurectl tenant create acme; tenurectl tenant credentials acme --out acme; as_acme put k kept; }
acme_is_whole() { [ "$(as_acme get k --print-value-only)" = kept ]; }
is_raised() { (($(as_acme get k -w fields | sed -n 's/^"Revision" : //p') > 1000000000)); }
voters_are() { [ "$(etcdctl member list | grep -c ', false$')" = "$1" ]; }
# Starts a cell of one member with the same CA.
another_cell() {
  tenurectl cell init --out cell --add-members --member "e1=$NET.3.1"
  installed e1 "$NET.3.1" ETCD_INITIAL_CLUSTER= "$@"
  systemctl start tenured
  access east "$NET.3.1"
}
old_etcd() {
  tenurectl cell init --out old --member "e=$NET.5.1" > /dev/null
  cp old/ca.crt etcd-ca.crt && cp old/e/peer.crt etcd.crt && cp old/e/peer.key etcd.key
  etcd --data-dir "$MACHINE/var/lib/etcd" --{listen,advertise}-client-urls="https://$NET.5.1:2379" \
    --listen-peer-urls "http://$NET.5.1:2380" --cert-file etcd.crt --key-file etcd.key --trusted-ca-file etcd-ca.crt 2> old.log &
  await at_old_etcd put k kept
}
at_old_etcd() { env -i PATH="$PATH" etcdctl --endpoints "https://$NET.5.1:2379" --cacert etcd-ca.crt --cert etcd.crt --key etcd.key "$@"; }
BACKUP=("ETCD_BACKUP=file://$HOME/cells" "ETCD_BACKUP_KEY_FILE=$HOME/backup.key")
# Sets MOMENT to one at which the backup has acme.
backed_up() {
  await tenurectl backup verify acme
  MOMENT=$(date -u +%FT%TZ --date='1 second')
  await tenurectl tenant restore acme --at "$MOMENT" --as trial
}

page_operations() { members; next; }
page_audit-log() { cell; next; }
page_sick-machines() { cell; next; }
page_slow-tenant() { cell; acme; next; }
page_disk-full() { cell; acme; next 2; }
page_limits() {
  cell; acme; next 4
  for name in a b c; do as_acme put "/registry/events/shop/$name" event; done
  next; [ -z "$(as_acme get --prefix /registry/events/)" ]
  next; acme_is_whole
}
page_tenants() { cell; tenurectl tenant create globex; next 5; as_acme put k kept; }
page_upgrade() { cell; acme; ln -s "$(command -v tenured)" "$(command -v tenurectl)" .; next 5; acme_is_whole; }

page_status() {
  members
  # The first block needs the access that the third one gives.
  NEXT=1; next 4; acme
  if next > found; then false; fi
  grep '^problem.*it keeps no backup' found; next 3
  NEXT=0; next; NEXT=9
}

page_start() {
  next
  installed m2 "$NET.0.2"; launch
  installed m3 "$NET.0.3"; next 2
  installed m1 "$NET.0.1"; beside "$MACHINE/journal"; await is_ready
  access west "$NET.0.1"; MEMBER=m1; next; voters_are 3
}

page_members() {
  cell; next 2
  installed m4 "$NET.0.4" "$(grep ^ETCD_ changed)"; next 2; voters_are 4
  halt; MEMBER=m4; next 2
  MEMBER=m3; next; voters_are 2
  MEMBER=m1; next 2
  installed m1 "$NET.0.9"; systemctl restart tenured; await etcdctl put k v
}

page_addresses() {
  local i leader
  openssl rand -hex 32 > backup.key
  export ETCD_BACKUP_INTERVAL=1s
  members "${BACKUP[@]}"; access first "$NET".0.{1,2,3}; acme; settled first
  lose m2 m3; on m1; halt; next
  installed m1 "$NET.1.1" "${BACKUP[@]}" ETCD_FORCE_NEW_CLUSTER{,_BUMP_REVISION}=true; systemctl start tenured
  installed m1 "$NET.1.1" "${BACKUP[@]}"; systemctl restart tenured
  await grep -q "etcdctl member update .* --peer-urls=https://$NET.1.1:2380" "$MACHINE/journal"
  MEMBER=m1; next
  for i in 2 3; do
    etcdctl member add "m$i" --learner --peer-urls="https://$NET.1.$i:2380"
    installed "m$i" "$NET.1.$i" "${BACKUP[@]}" "$(grep ^ETCD_ changed)"; systemctl start tenured
    etcdctl member promote ID
  done
  await eval 'grep "acme.* has the address of no member" <(tenurectl check)'
  next; grep -q "$NET.1.3" acme/apiserver-flags
  await eval "${BLOCKS[NEXT++]}"

  backed_up; mkdir new
  leader=$(tenurectl cell status | awk '$3 == "leader" { print $1 }')
  for i in m1 m2 m3; do [ "$i" = "$leader" ] || { on "$i"; eval "${BLOCKS[NEXT]}"; }; done
  on "$leader"; next
  await eval "${BLOCKS[NEXT++]}"; next
  rm -r cells; await tenurectl backup verify acme; tenurectl check; acme_is_whole
}

page_damaged-data() {
  cell; acme
  on m3; halt; MEMBER=m3; next 2; voters_are 2
  # The mark of a damaged member. Nobody reads the block that it stands for.
  on m2; halt; echo 'Corruption: block checksum mismatch' > "$MACHINE/var/lib/tenure/data/DAMAGED"
  next; await acme_is_whole
}

page_lost-majority() {
  cell; acme
  for member in m2 m3; do on "$member"; halt; done
  on m1; next
  on m2; next
  on m1; next 3; voters_are 1; acme_is_whole; is_raised
}

page_certificates() {
  cell; acme; next
  cp -r cell/m1 .; next 5
  for i in 1 2 3; do cp old-first.crt "machines/m$i/etc/tenure/ca.crt"; done
  next 2; acme_is_whole
  for i in 1 2 3; do CA=next installed "m$i" "$NET.0.$i"; cp new-first.crt "$MACHINE/etc/tenure/ca.crt"; done
  next; await eval "${BLOCKS[NEXT++]}"
  for i in 1 2 3; do cp next/ca.crt "machines/m$i/etc/tenure/ca.crt"; done
  next; acme_is_whole; tenurectl cell status
}

page_backup() {
  cell; acme; next 2
  # The rollback comes first, because `--replace` compacts its revision.
  NEXT=3; next 2; NEXT=2; next; NEXT=5
  ETCD_LISTEN_PEER_URLS=http://$NET.5.1:2380 ETCD_LISTEN_CLIENT_URLS=http://$NET.5.1:2379 ETCD_ADVERTISE_CLIENT_URLS=http://$NET.5.1:2379 next
  await grep -qs 'ready to serve' etcd.log
  tenurectl tenant delete acme --yes; next
  tenurectl tenant credentials acme --out acme --force; acme_is_whole

  # The copy of a whole cell.
  next
  tenurectl cell init --out cell --add-members --member "learner=$NET.0.9"
  installed learner "$NET.0.9" "$(grep ^ETCD_ changed)"; systemctl start tenured; next
  for member in learner m1 m2 m3; do on "$member"; halt; done
  next
  installed r1 "$NET.1.1" "ETCD_INITIAL_CLUSTER=r1=https://$NET.1.1:2380" ETCD_FORCE_NEW_CLUSTER{,_BUMP_REVISION}=true
  mkdir "$MACHINE/backup"; mv machines/learner/backup/* "$MACHINE/backup/2026-01-31-0400"
  MEMBER=r1; next 4
  tenurectl cell remove west; access west "$NET.1.1"; is_raised; tenurectl tenant delete acme --yes
  next; acme_is_whole
}

page_continuous-backup() {
  next; cell "${BACKUP[@]}"; acme; backed_up
  await eval "${BLOCKS[NEXT++]}"; next 3
  await tenurectl backup verify acme
  tenurectl tenant delete acme --yes; next; acme_is_whole
  # For a moment the command still verifies the tenant from before the deletion.
  await eval 'tenurectl backup verify acme | grep "equal to the tenant"'
  next
  tenurectl tenant create acme-tenure-verify-1; next; acme_is_whole
}

# Does to acme what the cell does to a tenant whose command ends members.
stop_acme() { tenurectl tenant suspend acme; tenurectl tenant labels acme tenure.dev/stopped=of-a-bug; }

page_stopped-tenant() {
  openssl rand -hex 32 > backup.key
  cell "${BACKUP[@]}"; acme; backed_up
  stop_acme
  if next > found; then false; fi
  grep '^problem.*"acme" is stopped' found
  next; await acme_is_whole
  stop_acme; next; await acme_is_whole
  stop_acme; next; await acme_is_whole
}

page_backup-store() {
  openssl rand -hex 32 > backup.key
  cell "${BACKUP[@]}"; acme; backed_up
  next > keys; grep -q 'seals what is written' keys
  tenurectl tenant delete acme --yes; next
  if tenurectl tenant undelete acme; then false; fi
}

# Starts members on empty machines, with the commands that `cell init` has printed into a file.
start_printed() {
  local command name names=()
  while read -r command; do
    read -r _ _ name _ <<< "$command"
    on "$name"; mkdir -p "$MACHINE"; names+=("$name")
    launch by_hand "$command --backup file://$HOME/cells --backup-key-file $HOME/backup.key"
  done < <(grep '^tenured ' "$1")
  for name in "${names[@]}"; do on "$name"; await has_started; done
}
# Succeeds if the backup of a cell is whole, and reaches beyond a second.
backup_passes() {
  local until
  until=$(tenurectl backup status --cell "$1" -o json | sed -n 's/^ *"until": "\(.*\)".*/\1/p') || return
  (($(date +%s --date="$until") > $2))
}
settled() { local name; for name; do await backup_passes "$name" "$(date +%s)"; done; }
# Runs etcdctl with the credentials in a directory: DIRECTORY ADDRESS ARGUMENT…
client() { etcdctl --cacert "$1/ca.crt" --cert "$1/client.crt" --key "$1/client.key" --endpoints "https://$2:2379" "${@:3}"; }
reads() { [ "$(client "$1" "$2" get k --print-value-only)" = "$3" ]; }
# Runs the next block until it exits with 0, and the remedies that it prints in between.
mend() {
  local remedy
  until eval "${BLOCKS[NEXT]}" > found; do
    cat found
    while read -r remedy; do eval "$remedy"; done < <(grep -A 1 '^problem' found | grep '^  tenurectl ')
    sleep 0.2
  done
  NEXT=$((NEXT + 1))
}

page_disaster-recovery() {
  local folder name
  # Each restore watches its folder for three intervals, which would outlast the test.
  export ETCD_BACKUP_INTERVAL=1s
  # The region that is lost is made by the page's blocks too, with new CAs.
  openssl rand -hex 32 > backup.key
  eval "${BLOCKS[1]//--existing-ca /}" > printed; start_printed printed; eval "${BLOCKS[2]}"
  for name in acme globex; do
    tenurectl tenant create "$name" --cell west; tenurectl tenant credentials "$name" --out "$name"
    client "$name" "$NET.0.1" put k "$name"
  done
  settled west east
  tenurectl tenant move acme --to-cell east; client acme "$NET.0.1" put k moved
  settled west east
  lose m{1,2,3} e{1,2,3}; rm -r .config printed
  find west east -mindepth 1 -maxdepth 1 ! -name ca.crt ! -name ca.key -exec rm -r {} +

  next > listed; cat listed
  for name in west east; do
    grep -F "$(openssl x509 -in "$name/ca.crt" -noout -fingerprint -sha256 | cut -d = -f 2 | cut -c -11)" listed
  done
  next > printed; start_printed printed; next 2; mend
  # The clients know only their first cell, and have their first credentials.
  reads acme "$NET.0.2" moved; reads globex "$NET.0.3" globex
  ETCDCTL_ENDPOINTS=https://$NET.0.1:2379 is_raised

  # "A lost CA", for the cell to which the other one proxies acme. Only the client has
  # its credentials.
  mv acme proxied; client proxied "$NET.0.1" put k later; settled east
  lose e{1,2,3}; rm -r east; tenurectl cell remove east
  eval "${BLOCKS[0]}" > listed
  folder=$(grep -v 'continued in' listed | grep -F "e1=$NET.3.1" | cut -d ' ' -f 1)
  eval "$(grep east <<< "${BLOCKS[1]//--existing-ca /}")" > printed; start_printed printed
  eval "$(grep -A 1 'add east' <<< "${BLOCKS[2]}")"
  eval "$(grep east <<< "${BLOCKS[3]}") --backup-cell $folder" 2>&1 | tee said; grep -q 'warning: .*CA' said
  next; reads acme "$NET.3.2" later
  NEXT=4; mend; NEXT=6
  reads proxied "$NET.0.2" later

  # The rehearsal, of the cell that serves acme.
  folder=$(tenurectl backup status --cell east | awk 'NR == 2 { print $2 }')
  BLOCKS[NEXT]=${BLOCKS[NEXT]/FOLDER/$folder}; next > said; grep -q '^Now acme stores' said
}

page_look-inside() {
  openssl rand -hex 32 > backup.key
  cell "${BACKUP[@]}"; acme
  as_acme put /registry/deployments/shop/web '{"apiVersion":"apps/v1","kind":"Deployment"}'
  as_acme put /registry/configmaps/shop/settings '{"apiVersion":"v1","kind":"ConfigMap"}'
  backed_up; as_acme del /registry/deployments/shop/web
  ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%%,*} as_acme snapshot save etcd-snapshot; gzip etcd-snapshot
  next 5 > said; grep -q '^kind: ConfigMap' said
}

page_report() {
  openssl rand -hex 32 > backup.key
  cell "${BACKUP[@]}"; acme; backed_up
  next; grep -q acme fleet.html; grep -q 'Tenant acme' acme.html
}

# Runs the next two blocks: an import until it has caught up, and its cut-over.
import_and_cut_over() {
  beside "$1"; await grep -qs 'the copy has caught up: stop what writes' "$1"; kill $!
  BLOCKS[NEXT]="${BLOCKS[NEXT]%$'\n'} --silence 1"; next 2> said
  grep -q '"acme" is open, and nothing may write' said
}

page_move-in() {
  cell; old_etcd; next
  import_and_cut_over import.log; acme_is_whole; next 2

  # An etcd that control planes share.
  tenurectl tenant delete acme --yes; rm -r acme; eval "${BLOCKS[0]}"
  at_old_etcd put /acme/k own
  import_and_cut_over prefix.log
  [ "$(as_acme get '' --from-key --keys-only)" = /acme/k ]
}

page_move-in-snapshot() {
  local etcd
  cell; old_etcd; etcd=$!; next 2
  next > hashes; [ "$(grep ^https hashes | cut -d , -f 2- | uniq -c | awk '{ print $1 }')" = 2 ]
  next; acme_is_whole

  kill "$etcd"; wait "$etcd" || true
  tenurectl tenant delete acme --yes; rm -r acme acme.db
  # The etcd of this block gets addresses of this test in place of its default ones.
  BLOCKS[NEXT]=${BLOCKS[NEXT]//etcdctl/etcdctl --endpoints=$NET.5.1:2379}
  ETCD_LISTEN_PEER_URLS=http://$NET.5.1:2380 ETCD_LISTEN_CLIENT_URLS=http://$NET.5.1:2379 ETCD_ADVERTISE_CLIENT_URLS=http://$NET.5.1:2379 next
  wait $! || true
  next; acme_is_whole; is_raised
}

page_move-tenants() {
  openssl rand -hex 32 > backup.key
  cell "${BACKUP[@]}"; acme; backed_up; another_cell "${BACKUP[@]}"; next 5; acme_is_whole
  tenurectl cell cordon west
  # Only its backup has the moments before the move.
  if next; then false; fi
  await tenurectl cell retire west --keep-backup
}

page_kubernetes() {
  local i flags=() cluster=''
  for i in 0 1 2 3; do flags+=(--member "tenure-$i=$NET.2.1$i"); done
  for i in 0 1 2; do cluster+=,tenure-$i=https://$NET.2.1$i:2380; done
  tenurectl cell init --out cell "${flags[@]}" > /dev/null
  mkdir -p machines/tenure-0
  REPLICAS=3 VARIABLES=("ETCD_INITIAL_CLUSTER=${cluster:1}")
  for i in 0 1 2; do await pod_is_ready "tenure-$i"; done
  access west "$NET".2.1{0,1,2}; acme; next 3
  MEMBER=tenure-1; next 2
  next; voters_are 4
  MEMBER=tenure-3; next
  next 6
  MEMBER=tenure-3; next 3; voters_are 3; acme_is_whole
}

"page_$PAGE"
[ "$NEXT" = "${#BLOCKS[@]}" ] || { echo "steps.sh runs $NEXT of the page's ${#BLOCKS[@]} blocks"; exit 1; }

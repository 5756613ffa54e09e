#!/usr/bin/env bash
# Runs Go tests: go-test.sh MODULE/PACKAGE… The package `...` stands for all of a module. Prints a
# line for each package, the slowest tests, and last what failed. The whole output is in LOGS.
#
# Packages run side by side. In the full tier etcd/cluster runs after the others, because its
# tests keep all processors busy, or fail at an election that they have not caused.
set -uo pipefail
cd "$(dirname "$0")" || exit
LOGS=$(mktemp -d -t tenure-go-test.XXXX)
# The tests, etcd and Kubernetes then spend less time collecting garbage.
export GOGC=300

# Prints the chosen packages of a module. The longest come first, so that the run does not end with
# one of them alone. `make test-clients` runs the package `libraries`, whose clients it installs.
packages_of() {
  local all longest='/(restore|platform)$'
  all=$(printf '%s\n' "${@:2}" | sed -n "s|^$1/|./|p" | xargs -r go list -C "$1") || return
  grep -E "$longest" <<< "$all"
  grep -vE "$longest|/libraries$" <<< "$all" || true
}

# Tests the packages on standard input: test_packages LOG MODULE FLAG… `make lint` runs go vet.
test_packages() {
  xargs -r go test -C "$2" -count=1 -vet=off -v "${@:3}" 2>&1 | tee "$LOGS/$1.log" |
    sed -nuE $'/^(ok  |FAIL)\t/p' || mv "$LOGS/$1".{log,failed}
}

apiserver=$(packages_of apiserver "$@") && etcd=$(packages_of etcd "$@") || exit
[ -n "$apiserver$etcd" ] || { echo "tenure: no package to test among: $*" >&2; exit 1; }
if [ "${TENURE_FULL:-}" = 1 ]; then
  test_packages apiserver apiserver -p 2 -parallel 2 -timeout 90m <<< "$apiserver" &
  grep -v '/cluster$' <<< "$etcd" | test_packages etcd etcd -p 1 -parallel 2 -timeout 60m
  wait
  grep '/cluster$' <<< "$etcd" | test_packages cluster etcd -parallel 2 -timeout 60m
else
  # Most tests wait for timers, but cells lose their leaders beside too many other tests.
  cores=${TENURE_CORES:-$(../make/cores.sh)}
  test_packages apiserver apiserver -p $((cores > 1 ? 3 : 1)) -parallel $((cores + 1)) -timeout 40m <<< "$apiserver" &
  grep '/restore$' <<< "$etcd" | test_packages restore etcd -parallel $((2 * cores + 1)) -timeout 40m &
  grep -v '/restore$' <<< "$etcd" | test_packages etcd etcd -p $((cores > 1 ? 2 : 1)) -parallel $((cores + 1)) -timeout 40m
  wait
fi

# A machine may be unable to cut the power or to mount a disk, which must not pass for a test of it.
grep -hoE '(no power was cut|no disk was filled): .*' "$LOGS"/* | sort -u | sed 's/^/SKIPPED: /'
echo "Tests that did not run: $(cat "$LOGS"/* | grep -c -e '--- SKIP: ')"
echo "The slowest tests, of those in $LOGS:"
sed -nE 's/^ *--- (PASS|FAIL): (.*) \((.*)s\)$/\3 s\t\2/p' "$LOGS"/* | sort -rn | sed -n 1,20p
for log in "$LOGS"/*.failed; do
  [ -e "$log" ] || exit 0
  # A package that does not compile has no such report.
  if grep -q '^What failed:' "$log"; then sed -n $'/^What failed:/,/^FAIL\t/p' "$log"; else tail -n 100 "$log"; fi
done
exit 1

#!/usr/bin/env bash
# Runs Go tests: go-test.sh MODULE/PACKAGE… The package `...` stands for all of a module. Prints a
# line for each package, the slowest tests, and last what failed. The whole output is in LOGS.
#
# In the small tier packages run side by side. In the full one each has the machine to itself,
# because some tests keep all processors busy.
set -uo pipefail
cd "$(dirname "$0")" || exit
LOGS=$(mktemp -d -t tenure-go-test.XXXX)

# Tests the packages of one module. `make lint` runs go vet, and `make test-clients` runs the
# package `libraries`, whose clients it installs.
test_module() {
  # The clusters of the operator mostly wait. Cells lose their leaders beside too many other tests.
  local packages flags=(-p 3 -parallel 3 -timeout 20m)
  [ "$1" != apiserver ] || flags=(-p 2 -parallel 5 -timeout 20m)
  [ "${TENURE_FULL:-}" != 1 ] || flags=(-p 1 -parallel 2 -timeout 60m)
  mapfile -t packages < <(go list -C "$1" "${@:2}" | grep -v '/libraries$')
  go test -C "$1" -count=1 -vet=off -v "${flags[@]}" "${packages[@]}" 2>&1 | tee "$LOGS/$1.log" |
    grep --line-buffered -E $'^(ok  |FAIL)\t' || mv "$LOGS/$1".{log,failed}
}

for module in apiserver etcd; do
  mapfile -t patterns < <(printf '%s\n' "$@" | sed -n "s|^$module/|./|p")
  ((${#patterns[@]} == 0)) || test_module "$module" "${patterns[@]}" &
  [ "${TENURE_FULL:-}" != 1 ] || wait
done
wait

# A machine may be unable to cut the power, which must not pass for a test of it.
grep -hoE 'no power was cut: .*' "$LOGS"/* | sort -u | sed 's/^/SKIPPED: /'
echo "The slowest tests, of those in $LOGS:"
sed -nE 's/^ *--- (PASS|FAIL): (.*) \((.*)s\)$/\3 s\t\2/p' "$LOGS"/* | sort -rn | sed -n 1,20p
for log in "$LOGS"/*.failed; do
  [ -e "$log" ] || exit 0
  # A package that does not compile has no such report.
  if grep -q '^What failed:' "$log"; then sed -n $'/^What failed:/,/^FAIL\t/p' "$log"; else tail -n 100 "$log"; fi
done
exit 1

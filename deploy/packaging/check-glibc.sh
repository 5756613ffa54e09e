#!/usr/bin/env bash
# Fails if a program needs a newer glibc than VERSION, or another library:
# check-glibc.sh VERSION PROGRAM…
set -euo pipefail
floor=$1

# Prints the libraries and the versions of glibc that a program needs.
needs_of() { objdump -p "$1" | awk '$1 == "NEEDED" || $NF ~ /^GLIBC_/ { print $NF }' | sort -u; }

is_allowed() {
  case $1 in
    libc.so.6 | libm.so.6 | ld-linux-*) true ;;
    GLIBC_[0-9]*) printf '%s\n' "${1#GLIBC_}" "$floor" | sort --version-sort --check=quiet ;;
    *) false ;;
  esac
}

status=0
for program in "${@:2}"; do
  needs=$(needs_of "$program")
  for need in $needs; do
    is_allowed "$need" && continue
    echo "tenure: $program needs $need, but may need only glibc $floor" >&2
    objdump -T "$program" | awk -v version="($need)" 'NF > 1 && $(NF - 1) == version { print "  for " $NF }' >&2
    status=1
  done
done
exit $status

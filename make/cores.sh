#!/usr/bin/env bash
# Prints how many cores the tests may take. The tests of one core get 3 GB of memory.
set -euo pipefail
# `make help` also works on other systems.
[ -e /proc/meminfo ] || { echo 1; exit; }

cores=$(nproc)
memory_kib=$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)
cores_with_memory=$((memory_kib / 3000000))

if ((cores > cores_with_memory)); then cores=$cores_with_memory; fi
echo $((cores > 0 ? cores : 1))

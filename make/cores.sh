#!/usr/bin/env bash
# Prints how many cores the tests may take. The tests of one core get 3 GB of memory.
set -euo pipefail
# `make help` also works on other systems.
[ -e /proc/meminfo ] || { echo 1; exit; }

least() { echo $(($1 < $2 ? $1 : $2)); }

cores=$(nproc)
memory_kib=$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)

# In a container those two are the host's, and the cgroup has the limits.
if read -r quota period 2> /dev/null < /sys/fs/cgroup/cpu.max && [ "$quota" != max ]; then
  cores=$(least "$cores" $(((quota + period - 1) / period)))
fi
if read -r bytes 2> /dev/null < /sys/fs/cgroup/memory.max && [ "$bytes" != max ]; then
  memory_kib=$(least "$memory_kib" $((bytes / 1024)))
fi

cores=$(least "$cores" $((memory_kib / 3000000)))
echo $((cores > 0 ? cores : 1))

#!/usr/bin/env bash
# Git for Windows writes each symbolic link as a file that names the link's target. This script
# turns such files into links, because the build and the chart read through them.
set -euo pipefail
cd "$(dirname "$0")/.."
[ "$(git config --local --type bool core.symlinks 2> /dev/null)" = false ] || exit 0

link_mode=120000
git ls-files --stage | while read -r mode blob _ path; do
  [[ $mode = "$link_mode" && -f $path && ! -L $path ]] || continue
  target=$(git cat-file blob "$blob")
  # A file that somebody has edited stays.
  if [ "$(< "$path")" = "$target" ]; then
    ln -sfn "$target" "$path"
  fi
done

#!/usr/bin/env bash
# Succeeds if bindgen will find a libclang and its headers. Distributions keep them in different
# places, so this looks where the crate clang-sys does.
set -u
shopt -s nullglob

# Succeeds if one of the paths exists.
any() {
  local path
  for path; do [ ! -e "$path" ] || return 0; done
  return 1
}

# libclang-cpp is another library.
has_library() { any "$1"/libclang.so* "$1"/libclang-[0-9]*.so*; }

if [ -n "${LIBCLANG_PATH:-}" ]; then
  [ -f "$LIBCLANG_PATH" ] || has_library "$LIBCLANG_PATH"
  exit
fi

IFS=: read -r -a named <<< "$("${LLVM_CONFIG_PATH:-llvm-config}" --libdir 2> /dev/null):${LD_LIBRARY_PATH:-}:${LIBRARY_PATH:-}"
for directory in "${named[@]}" /usr/local/llvm*/lib* /usr{/local,}/lib*/{,*/,*/*/}; do
  if has_library "$directory" && any {"$directory","$directory/../lib",/usr/lib}/clang/*/include/stddef.h; then
    exit 0
  fi
done
exit 1

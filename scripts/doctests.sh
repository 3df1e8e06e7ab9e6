#!/usr/bin/env bash
# Runs the examples in doc comments, which nextest leaves out. rustdoc needs seconds for each crate, and few have one.
set -euo pipefail
cd "$(dirname "$0")/.."

# Every second fence opens a block.
crates=$(grep -rE --include='*.rs' --exclude-dir={.git,target,node_modules,fastant} '^\s*//[/!] *```' . |
  awk -F: '++fences[$1] % 2 && !/```(text|sh)$/ && sub("/(src|harness)/.*", "", $1) { print $1 }' | sort -u)
status=0
for crate in $crates; do
  cargo test --doc --manifest-path "$crate/Cargo.toml" || status=1
done
exit $status

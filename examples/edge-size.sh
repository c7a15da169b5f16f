#!/usr/bin/env bash
# Builds the edge example for this machine, and prints its size, and its memory and wake-ups while it idles below a broker (Linux).
# ENROUTE names the program of that broker, if it is built already.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
# Matching, sorting, keys and hashes by their shortest code, and short paths in the messages of panics.
small=(-C force-unwind-tables=no --cfg 'curve25519_dalek_backend="serial"' --cfg 'chacha20_backend="soft"'
    --cfg enroute_small --cfg 'sha2_backend="soft"' --cfg 'sha2_backend_soft="compact"')
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do small+=(--remap-path-prefix "$sources="); done
# Without tables for unwinding, and with equal pieces of code joined, which takes the linker lld: Rust's own on x86-64 Linux.
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${small[*]}") \
    cargo rustc --locked --quiet --profile edge --no-default-features --features no-log -p enroute-examples --bin edge -- \
    -C llvm-args=-enable-machine-outliner=always -C llvm-args=-machine-outliner-reruns=2 \
    -C link-arg=-Wl,-O2,--icf=all,--no-eh-frame-hdr,-z,pack-relative-relocs,-T,examples/edge.ld
[ -n "${ENROUTE:-}" ] || cargo build --locked --quiet -p enroute-cli
edge=$target/edge/edge
printf 'size, stripped:     %s bytes\n' "$(stat --format %s "$edge")"

said=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}"; rm -r "$said"' EXIT
# Waits for a line of a program's output, at most a minute.
line() {
    for _ in $(seq 600); do
        if grep -m 1 "$2" "$1"; then return; fi
        sleep 0.1
    done
    echo "$1: nothing with '$2'" >&2
    exit 1
}
"${ENROUTE:-$target/debug/enroute}" run --listen /ip4/127.0.0.1/tcp/0 > "$said/broker" 2> /dev/null &
pids+=($!)
address=$(line "$said/broker" '^listening ' | cut -d ' ' -f 2)
"$edge" "$address" > "$said/edge" &
pids+=($!)
line "$said/edge" '^no subscribers' > /dev/null
# A while, in which it only renews its lease and shows signs of life.
seconds=${IDLE_SECONDS:-60}
woken() { awk '$1 == "voluntary_ctxt_switches:" {sum += $2} END {print sum}' "/proc/${pids[1]}"/task/*/status; }
before=$(woken)
sleep "$seconds"
printf 'wake-ups a minute:  %s\n' $((($(woken) - before) * 60 / seconds))
memory() { awk -v what="$1:" '$1 == what {print $2}' "/proc/${pids[1]}/status"; }
printf 'memory when idle:   %s KiB resident, %s KiB of them its own, %s KiB at most so far\n' \
    "$(memory VmRSS)" "$(memory RssAnon)" "$(memory VmHWM)"

# shellcheck shell=bash
# Exports SEKALI, the binary to measure. If it is not set, builds Sekali with the dist profile.
# Source it from the project's root.

if [ -z "${SEKALI:-}" ]; then
    cargo build --profile dist -p sekali-server
    SEKALI=$(realpath "${CARGO_TARGET_DIR:-target}/dist/sekali")
fi
export SEKALI

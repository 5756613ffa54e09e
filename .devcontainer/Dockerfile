# A Linux in which to build and test Tenure. CONTRIBUTING.md says how to start it.
FROM rust:1-bookworm
COPY --from=golang:1.26-bookworm /usr/local/go /usr/local/go
ENV PATH=/usr/local/go/bin:$PATH
RUN apt-get update \
    && apt-get install -y --no-install-recommends g++ make perl pkg-config libssl-dev libclang-dev jq shellcheck mypy \
    && rm -rf /var/lib/apt/lists/*
RUN rustup component add clippy rustfmt rust-src
# The clone belongs to a user of the host.
RUN git config --system --add safe.directory '*'

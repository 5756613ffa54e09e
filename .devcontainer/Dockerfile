# A Linux in which to build and test Tenure. CONTRIBUTING.md says how to start it.
FROM golang:1.26.10-bookworm@sha256:fe3da92a5cb2881e4aa75e625cb0b7c50571632fb4cf340cbe53e6ccdcffdd51 AS go

FROM rust:1.100.0-bookworm@sha256:1b9dc70890ec494e466c87f5ad41ad544bfb30ea6acc99a3e068c47a4ae3f23e
COPY --from=go /usr/local/go /usr/local/go
ENV PATH=/usr/local/go/bin:$PATH
RUN apt-get update \
    && apt-get install -y --no-install-recommends g++ make perl pkg-config libssl-dev libclang-dev jq shellcheck mypy \
    && rm -rf /var/lib/apt/lists/*
RUN rustup component add clippy rustfmt rust-src
# The clone belongs to a user of the host.
RUN git config --system --add safe.directory '*'

# An image with all three programs: docker build -f deploy/Dockerfile -t tenure .
FROM rust:1.100.0-bookworm@sha256:1b9dc70890ec494e466c87f5ad41ad544bfb30ea6acc99a3e068c47a4ae3f23e AS build
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev cmake make g++ && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/target \
    CARGO_TARGET_DIR=/target cargo build --release --locked -p tenure-etcd-shim -p tenure-provisioner -p tenure-operator --bins \
    && install -D -t /out /target/release/tenured /target/release/tenurectl /target/release/tenure-operator

FROM debian:bookworm-20261123-slim@sha256:e67eeead736ff7bbe258ef088bff683635c561b1fcfefad0806c1df4ab49ce0e
# The pinned image lacks the fixes that Debian has made since.
RUN apt-get update && apt-get upgrade -y \
    && apt-get install -y --no-install-recommends ca-certificates libstdc++6 && rm -rf /var/lib/apt/lists/*
COPY --from=build /out/ /usr/local/bin/
RUN install -d -o 65532 -g 65532 -m 0700 /var/lib/tenure
USER 65532:65532
WORKDIR /var/lib/tenure
VOLUME /var/lib/tenure
EXPOSE 2379 2380 2381 2382
ENTRYPOINT ["tenured"]

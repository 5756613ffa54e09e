# An image with all three programs: docker build -f deploy/Dockerfile -t tenure .
FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev cmake make g++ && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/target \
    CARGO_TARGET_DIR=/target cargo build --release --locked -p tenure-etcd-shim -p tenure-provisioner -p tenure-operator --bins \
    && install -D -t /out /target/release/tenured /target/release/tenurectl /target/release/tenure-operator

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libstdc++6 && rm -rf /var/lib/apt/lists/*
COPY --from=build /out/ /usr/local/bin/
RUN install -d -o 65532 -g 65532 -m 0700 /var/lib/tenure
USER 65532:65532
WORKDIR /var/lib/tenure
VOLUME /var/lib/tenure
EXPOSE 2379 2380 2381 2382
ENTRYPOINT ["tenured"]

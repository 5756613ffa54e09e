#!/usr/bin/env bash
# Builds the clients of tests/etcd/libraries into the given directory, and installs Patroni there.
#
# Each client takes HOST:PORT,HOST:PORT,… as its argument. For each line of its input it puts that
# value, gets it, and watches the put's revision. It prints the two values that it read, or an
# error.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
protos=$here/../../etcd-shim/proto

packages=(libgrpc++-dev protobuf-compiler-grpc libprotobuf-dev pkg-config postgresql python3-venv)
command -v mvn > /dev/null || packages+=(maven default-jdk-headless)
command -v npm > /dev/null || packages+=(npm)
if ! dpkg --status "${packages[@]}" > /dev/null 2>&1; then
  sudo=$([ "$(id -u)" = 0 ] || echo sudo)
  $sudo apt-get update -qq
  $sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-upgrade "${packages[@]}"
fi

mkdir -p "$1"
cd "$1"
cp "$here"/{client.py,client.mjs,Main.java,pom.xml} .

/usr/bin/python3 -m venv python
python/bin/pip install --quiet 'grpcio-tools==1.*'
python/bin/python -m grpc_tools.protoc -I "$protos" --python_out=. --grpc_python_out=. {rpc,kv,auth}.proto
python/bin/pip install --quiet --upgrade --target patroni 'patroni[etcd3,psycopg2-binary]==4.*'

protoc -I "$protos" --cpp_out=. --grpc_out=. --plugin="protoc-gen-grpc=$(command -v grpc_cpp_plugin)" {rpc,kv,auth}.proto
read -ra libraries <<< "$(pkg-config --cflags --libs grpc++ protobuf)"
c++ -std=c++17 -I . -o client-cc "$here/client.cc" {rpc,rpc.grpc,kv,auth}.pb.cc "${libraries[@]}"

npm install --silent --prefix . etcd3@1.1.2
mvn --quiet --batch-mode dependency:copy-dependencies -DoutputDirectory=jars
go build -C "$here/../etcd" -o "$PWD/client-go" ./libraries/client

// A client with gRPC for C++, which names its endpoints as etcd-cpp-apiv3 does; see build.sh.

#include <grpcpp/grpcpp.h>

#include <chrono>
#include <iostream>

#include "rpc.grpc.pb.h"

using namespace etcdserverpb;

static std::string OneRound(const std::shared_ptr<grpc::Channel>& channel, const std::string& value) {
  grpc::ClientContext of_put, of_range, of_watch;
  for (auto* context : {&of_put, &of_range, &of_watch}) {
    context->set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(5));
  }
  auto kv = KV::NewStub(channel);
  PutRequest put;
  put.set_key("k");
  put.set_value(value);
  PutResponse written;
  if (auto status = kv->Put(&of_put, put, &written); !status.ok()) return status.error_message();

  RangeRequest range;
  range.set_key("k");
  RangeResponse read;
  if (auto status = kv->Range(&of_range, range, &read); !status.ok()) return status.error_message();

  WatchRequest create;
  create.mutable_create_request()->set_key("k");
  create.mutable_create_request()->set_start_revision(written.header().revision());
  auto watch = Watch::NewStub(channel)->Watch(&of_watch);
  watch->Write(create);
  for (WatchResponse response; watch->Read(&response);) {
    if (response.events_size() > 0) return read.kvs(0).value() + " " + response.events(0).kv().value();
  }
  return watch->Finish().error_message();
}

int main(int, char** arguments) {
  grpc::ChannelArguments options;
  options.SetLoadBalancingPolicyName("round_robin");
  auto target = std::string("ipv4:///") + arguments[1];
  auto channel = grpc::CreateCustomChannel(target, grpc::InsecureChannelCredentials(), options);
  for (std::string value; std::getline(std::cin, value);) std::cout << OneRound(channel, value) << std::endl;
}

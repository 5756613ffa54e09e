//! Code that `build.rs` generates, one module for each protobuf package.

#![allow(clippy::all, clippy::pedantic, dead_code, unreachable_pub, reason = "generated")]

pub(crate) mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

pub(crate) mod mvccpb {
    tonic::include_proto!("mvccpb");
}

pub(crate) mod authpb {
    tonic::include_proto!("authpb");
}

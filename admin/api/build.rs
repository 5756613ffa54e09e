//! Generates both sides of the admin API from `proto/`, without protoc.

use std::error::Error;
use std::path::Path;

/// The methods that version 0.2.0 lacks. Each gets a default that answers UNIMPLEMENTED, so that an
/// implementation of the trait `Admin` which was written before still compiles.
const LATER_METHODS: &[&str] = &[
    "restore_stay",
    "get_highest_limits",
    "read_folder",
    "read_folder_changes",
    "shred_in_folders",
    "list_folders",
    "get_member_report",
    "get_member",
    "list_clients",
    "get_signed_from",
    "compact_restore",
    "get_cluster_version",
    "finalize_cell",
    "downgrade_cell",
    "skip_command",
    "get_cell_problem",
    "match_restore",
    "read_key",
    "list_all_tenants",
    "list_many_credentials",
    "get_waits",
    "get_member_problems",
    "get_tenant_facts",
    "change_tenant_state",
];

/// Those of them that return a stream, with its message. The stream is boxed, because an associated
/// type has no default.
const LATER_STREAMS: &[(&str, &str)] = &[
    ("ListAllTenants", "ListAllTenantsResponse"),
    ("ListManyCredentials", "ListManyCredentialsResponse"),
    ("ListFolders", "ListFoldersResponse"),
    ("ReadFolder", "ReadBackupResponse"),
    ("ReadFolderChanges", "ChangesResponse"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["tenure/admin/v1/admin.proto"], ["proto"])?;
    tonic_prost_build::configure().build_transport(false).compile_fds(files)?;

    // tonic gives defaults to all methods or to none, and with them it drops the released types.
    let path = Path::new(&std::env::var("OUT_DIR")?).join("tenure.admin.v1.rs");
    let generated = std::fs::read_to_string(&path)?;
    let (client, server) = generated.split_once("pub mod admin_server").ok_or("no server was generated")?;
    let mut server = server.to_string();

    for method in LATER_METHODS {
        let end = statement(&server, &format!("async fn {method}("))?.end;
        server.replace_range(end - 1..end, " { let _ = request; Err(tonic::Status::unimplemented(\"\")) }");
    }

    for (call, message) in LATER_STREAMS {
        let stream_type = statement(&server, &format!("/// Server streaming response type for the {call} "))?;
        server.replace_range(stream_type, "");
        for owner in ["Self", "T"] {
            server = server.replace(&format!("{owner}::{call}Stream"), &format!("BoxStream<super::{message}>"));
        }
    }

    Ok(std::fs::write(path, format!("{client}pub mod admin_server{server}"))?)
}

/// Returns the place of the text from `start` through the next semicolon.
fn statement(code: &str, start: &str) -> Result<std::ops::Range<usize>, String> {
    let missing = || format!("the generated server has no {start:?}");
    let begin = code.find(start).ok_or_else(missing)?;
    let semicolon = begin + code[begin..].find(';').ok_or_else(missing)?;
    Ok(begin..semicolon + 1)
}

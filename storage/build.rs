//! Compiles `native.cc` against the headers of the RocksDB that `librocksdb-sys` links.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    #[cfg(feature = "rocksdb")]
    compile_native();
}

#[cfg(feature = "rocksdb")]
fn compile_native() {
    use std::env::{var, var_os};
    use std::path::Path;

    const SOURCE: &str = "src/engine/rocks/native.cc";
    println!("cargo::rerun-if-changed={SOURCE}");
    println!("cargo::rerun-if-env-changed=ROCKSDB_INCLUDE_DIR");

    // `librocksdb-sys` reads the same variable, and takes it as relative to its own directory.
    let sources = var_os("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys names its directory");
    let headers = Path::new(&sources).join(var("ROCKSDB_INCLUDE_DIR").unwrap_or_else(|_| "rocksdb/include".into()));

    cc::Build::new()
        .cpp(true)
        .std("c++20")
        .define("NDEBUG", None)
        // A system's RocksDB may lack the type information of the classes that the file extends.
        .flag("-fno-rtti")
        .flag("-isystem")
        .flag(headers)
        // `librocksdb-sys` links the standard library, after RocksDB.
        .cpp_link_stdlib(None)
        .file(SOURCE)
        .compile("tenure_native");
}

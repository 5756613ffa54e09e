//! Compiles the one call of RocksDB that its C interface lacks.

fn main() {
    const SOURCE: &str = "src/engine/rocks/rate_limiter.cc";
    println!("cargo::rerun-if-changed={SOURCE}");
    println!("cargo::rerun-if-env-changed=ROCKSDB_INCLUDE_DIR");
    #[cfg(feature = "rocksdb")]
    {
        use std::env::var;
        // The headers that librocksdb-sys takes.
        let bundled = |_| var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").map(|dir| dir + "/rocksdb/include");
        let headers = var("ROCKSDB_INCLUDE_DIR").or_else(bundled).expect("librocksdb-sys names its directory");
        cc::Build::new()
            .cpp(true)
            .std("c++20")
            .define("NDEBUG", None)
            .include(headers)
            .file(SOURCE)
            .compile("rate_limiter");
    }
}

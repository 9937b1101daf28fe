//! Rejects Windows. The server and the CLI depend on this crate, so the build stops before compiling them.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_WINDOWS").is_some() {
        println!(
            "cargo::error=rs-registry does not run natively on Windows. Build it in WSL 2, or use the container image."
        );
    }
}

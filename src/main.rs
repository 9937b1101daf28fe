//! The `rs-registry` binary.

use std::process::ExitCode;

/// musl's allocator is many times slower than jemalloc. Other system allocators perform as well as jemalloc,
/// which takes minutes to build.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    rs_registry::cli::run()
}

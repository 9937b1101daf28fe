//! Harness self-test: an address from `free_addr` must be bindable immediately, or other tests become flaky.

use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rs_registry_testkit::free_addr;

#[test]
fn address_is_bindable_while_other_threads_spawn_processes() {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        // Between fork and exec, a child process holds copies of all its parent's sockets.
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                Command::new("true").status().expect("run true");
            }
        });
        let taken = (0..5_000).map(|_| free_addr()).find(|addr| TcpListener::bind(addr).is_err());
        done.store(true, Ordering::Relaxed);
        assert_eq!(taken, None, "address already in use");
    });
}

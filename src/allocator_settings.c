// The settings of the allocator: one arena, because memory that one thread frees and another asks for is taken again only where
// both have the same. They are in C because Rust needs unsafe code for them.

// jemalloc's, in static binaries; _RJEM_MALLOC_CONF overrides them. Threads cache sizes up to hyper's 8 KiB buffer, which each
// request allocates. Free memory is released after 50 ms. Huge pages would double the RSS of an empty node.
const char *_rjem_malloc_conf = "narenas:1,dirty_decay_ms:50,muzzy_decay_ms:0,tcache_max:8192,thp:never";

// glibc's, in all other builds; GLIBC_TUNABLES replaces them. By default glibc raises its mmap threshold over time, and then
// retains the buffers of each checkpoint.
#include <stdlib.h>

#ifdef __GLIBC__
#include <malloc.h>

__attribute__((constructor)) static void set_up_allocator(void) {
    if (getenv("GLIBC_TUNABLES") == NULL) {
        mallopt(M_ARENA_MAX, 1);
        mallopt(M_MMAP_THRESHOLD, 256 * 1024);
        mallopt(M_TRIM_THRESHOLD, 1024 * 1024);
    }
}
#endif

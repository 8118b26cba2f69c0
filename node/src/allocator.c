/* jemalloc reads its options from this symbol; the MALLOC_CONF environment variable overrides them.
 *
 * Each step of a large event runs on another thread. One arena lets the next thread reuse what the last one freed, and free
 * pages go back to the system after 100 ms, before the next step has allocated much. Threads cache only small blocks, because
 * an idle thread never empties its cache. In C because exporting a symbol from Rust needs `unsafe`. */
const char *malloc_conf = "narenas:1,dirty_decay_ms:100,background_thread:true,thp:never,tcache_max:4096";

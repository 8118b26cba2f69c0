/* jemalloc's settings. In C because exporting a symbol from Rust, and calling `mallctl`, need `unsafe`. */

#include <stdio.h>
#include <stdlib.h>
#include <sys/types.h>

/* jemalloc reads its options from this symbol; the MALLOC_CONF environment variable overrides them.
 *
 * Each step of a large event runs on another thread. One arena lets the next thread reuse what the last one freed, and free
 * pages go back to the system after 100 ms, before the next step has allocated much. Threads cache only small blocks, because
 * an idle thread never empties its cache. */
const char *malloc_conf = "narenas:1,dirty_decay_ms:100,background_thread:true,thp:never,tcache_max:4096";

/* Weak, so that a program without jemalloc still links. */
__attribute__((weak)) int mallctl(const char *name, void *old, size_t *old_size, void *new, size_t new_size);

/* jemalloc's default `oversize_threshold`: buffers of this size come from a second arena. */
#define LARGE_BUFFER_BYTES (8 << 20)

/* Returns freed large buffers to the system at once. On a fast processor, one commit frees and allocates several within the
 * 100 ms, and they would all stay resident. jemalloc has no option for this while its background thread runs. */
__attribute__((constructor)) static void purge_large_buffers_at_once(void) {
    if (mallctl == NULL) {
        return;
    }

    /* The arena exists only after its first allocation. These pages are never touched. */
    void *buffer = malloc(LARGE_BUFFER_BYTES);
    unsigned arena = 0;
    size_t arena_size = sizeof arena;
    if (buffer != NULL && mallctl("arenas.lookup", &arena, &arena_size, &buffer, sizeof buffer) == 0 && arena != 0) {
        char name[48];
        ssize_t decay_ms = 0;
        snprintf(name, sizeof name, "arena.%u.dirty_decay_ms", arena);
        mallctl(name, NULL, NULL, &decay_ms, sizeof decay_ms);
    }
    free(buffer);
}

/*
 * A disk that can fill up, for LD_PRELOAD: one directory of `cresset` gets a capacity that may change at any moment.
 *
 * FULL_DISK_BELOW     directory
 * FULL_DISK_CAPACITY  file whose first 8 bytes are the capacity in bytes, in native byte order; 0 for a disk with room
 *
 * The free space is the capacity less the blocks of all files, so deleting a file makes room. A write that needs more fails
 * with ENOSPC.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <ucontext.h>
#include <unistd.h>

/* What a disk with room has free: so little that a hub sets its reserve aside at once. */
#define ROOM_BYTES (1536LL << 20)
#define BLOCK_BYTES 512

#if defined(__x86_64__)
#define FIRST_ARGUMENT gregs[REG_RDI]
#define SECOND_ARGUMENT gregs[REG_RSI]
#define RESULT gregs[REG_RAX]
#elif defined(__aarch64__)
#define FIRST_ARGUMENT regs[0]
#define SECOND_ARGUMENT regs[1]
#define RESULT regs[0]
#else
#error "the registers of a system call are known only for x86-64 and AArch64"
#endif

/* Declares `real`, the C library's function of this name. */
#define REAL(name)                 \
    static __typeof__(name) *real; \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

static const char *directory;
static const int64_t unlimited;
static const volatile int64_t *capacity = &unlimited;

static int is_on_disk(int fd) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path);
    ssize_t prefix = strlen(directory);
    return length >= prefix && !memcmp(path, directory, prefix) && (length == prefix || path[prefix] == '/');
}

static int64_t count_used_bytes(int parent, const char *name) {
    struct stat file;
    if (fstatat(parent, name, &file, AT_SYMLINK_NOFOLLOW)) return 0;
    if (!S_ISDIR(file.st_mode)) return file.st_blocks * BLOCK_BYTES;

    DIR *entries = fdopendir(openat(parent, name, O_RDONLY | O_CLOEXEC));
    if (!entries) return 0;
    int64_t used = 0;
    for (struct dirent *entry; (entry = readdir(entries));) {
        if (strcmp(entry->d_name, ".") && strcmp(entry->d_name, "..")) used += count_used_bytes(dirfd(entries), entry->d_name);
    }
    closedir(entries);
    return used;
}

static int64_t count_free_bytes(void) {
    int64_t total = *capacity;
    if (!total) return ROOM_BYTES;
    int64_t used = count_used_bytes(AT_FDCWD, directory);
    return used < total ? total - used : 0;
}

/* Whether there is no room for `length` bytes at this offset, or at the end of the file if it is negative. Sets errno then. */
static int lacks_room(int fd, off_t at, int64_t length) {
    struct stat file;
    if (!*capacity || fstat(fd, &file) || !S_ISREG(file.st_mode)) return 0;

    int64_t needed = (at < 0 ? file.st_size : at) + length - file.st_blocks * BLOCK_BYTES;
    if (needed <= 0 || !is_on_disk(fd) || needed <= count_free_bytes()) return 0;
    errno = ENOSPC;
    return 1;
}

ssize_t write(int fd, const void *bytes, size_t length) {
    REAL(write);
    return lacks_room(fd, -1, length) ? -1 : real(fd, bytes, length);
}

ssize_t pwrite(int fd, const void *bytes, size_t length, off_t at) {
    REAL(pwrite);
    return lacks_room(fd, at, length) ? -1 : real(fd, bytes, length, at);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off_t at) { return pwrite(fd, bytes, length, at); }

int fallocate(int fd, int mode, off_t at, off_t length) {
    REAL(fallocate);
    return !(mode & FALLOC_FL_PUNCH_HOLE) && lacks_room(fd, at, length) ? -1 : real(fd, mode, at, length);
}

/* Returns what the system call would: 0, or a negative error number. */
static long emulate_statfs(const char *path, struct statfs *disk) {
    int fd = open(path, O_PATH | O_CLOEXEC);
    if (fd < 0) return -errno;

    long result = fstatfs(fd, disk) ? -errno : 0;
    if (!result && is_on_disk(fd)) disk->f_bfree = disk->f_bavail = count_free_bytes() / disk->f_frsize;
    close(fd);
    return result;
}

/* The signal comes only from a call of statfs, so the handler may use whatever that caller could. */
static void answer_statfs(int number, siginfo_t *signal, void *context) {
    (void)number;
    (void)signal;
    int saved_errno = errno;
    mcontext_t *registers = &((ucontext_t *)context)->uc_mcontext;
    registers->RESULT = emulate_statfs((const char *)registers->FIRST_ARGUMENT, (struct statfs *)registers->SECOND_ARGUMENT);
    errno = saved_errno;
}

/* The hub calls statfs without the C library, so a filter turns that call into a signal. This needs no privilege. */
static int trap_statfs(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_statfs, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRAP),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
    struct sigaction action = {.sa_sigaction = answer_statfs, .sa_flags = SA_SIGINFO};
    return sigaction(SIGSYS, &action, NULL) || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) ||
           prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter);
}

__attribute__((constructor)) static void begin(void) {
    /* A filter outlives exec and its handler does not, so a program that only starts the hub gets none. */
    const char *path = getenv("FULL_DISK_CAPACITY");
    directory = getenv("FULL_DISK_BELOW");
    if (!path || !directory || strcmp(program_invocation_short_name, "cresset")) return;

    int file = open(path, O_RDONLY | O_CLOEXEC);
    void *page = mmap(NULL, sizeof *capacity, PROT_READ, MAP_SHARED, file, 0);
    if (page == MAP_FAILED || trap_statfs()) {
        perror("cannot limit the disk");
        _exit(1);
    }
    close(file);
    capacity = page;
}
